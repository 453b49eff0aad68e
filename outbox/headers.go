package outbox

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"unicode/utf8"
)

// maxHeadersText is the longest text of the headers column: JSON needs at most six bytes for one byte of a header.
const maxHeadersText = 6 * MaxHeaderBytes

// parseHeaders reads the headers column: a JSON object, or null or [] (PHP's empty map) for none. fault is why the
// event can never be stored, or "". The names are sorted, so that the same row always makes the same message.
func parseHeaders(data []byte) (headers []Header, fault string) {
	if len(data) == 0 || string(data) == "{}" {
		return nil, ""
	}
	if len(data) > maxHeadersText { // parsed headers take seventy times as much memory
		return nil, fmt.Sprintf("its column %q has %d bytes of text, more than any message can have", ColumnHeaders, len(data))
	}
	if !utf8.Valid(data) { // the JSON decoder would replace the bad bytes
		return nil, "its headers are not UTF-8"
	}
	var object map[string]json.RawMessage
	if err := json.Unmarshal(data, &object); err != nil && compact(data) != "[]" {
		return nil, noObjectFault(data)
	}
	headers = make([]Header, 0, len(object))
	for _, name := range slices.Sorted(maps.Keys(object)) {
		if fault := headerNameFault(name); fault != "" {
			return nil, fault
		}
		headers = appendHeader(headers, name, object[name])
	}
	for _, h := range headers {
		if fault := valueFault("", h.Value); fault != "" {
			return nil, fmt.Sprintf("the header %q%s", h.Name, fault)
		}
	}
	return headers, ""
}

// noObjectFault returns the fault for headers that encoding/json does not read as an object. It mentions the limit on
// nesting if the text has enough brackets to exceed it.
func noObjectFault(data []byte) string {
	const maxDepth = 10_000 // of encoding/json, whose error for it has no type
	if bytes.Count(data, []byte("["))+bytes.Count(data, []byte("{")) > maxDepth {
		return fmt.Sprintf("its headers are not a JSON object of at most %d levels", maxDepth)
	}
	return "its headers are not a JSON object"
}

// appendHeader adds the lines for a valid JSON value: none for null, one for each element of an array of strings, and
// else one, with the string or the JSON text.
func appendHeader(headers []Header, name string, value []byte) []Header {
	switch value[0] {
	case 'n': // null
		return headers
	case '"':
		if bytes.IndexByte(value, '\\') < 0 {
			return append(headers, Header{name, string(value[1 : len(value)-1])})
		}
		var text string
		_ = json.Unmarshal(value, &text) // it is valid
		return append(headers, Header{name, text})
	case '[':
		var texts []*string
		if json.Unmarshal(value, &texts) == nil && !slices.Contains(texts, nil) {
			for _, text := range texts {
				headers = append(headers, Header{name, *text})
			}
			return headers
		}
	}
	return append(headers, Header{name, compact(value)})
}

// compact returns JSON without insignificant white space, "" if it is malformed. Numbers keep their digits.
func compact(value []byte) string {
	var b bytes.Buffer
	if json.Compact(&b, value) != nil {
		return ""
	}
	return b.String()
}

// header renders a header template of the layout with the current row (d.cells), and adds the header to ev, unless one
// of its columns is NULL. A value that cannot be sent becomes the event's fault.
func (d *Decoder) header(ev *Event, h headerTemplate) {
	d.scratch = d.scratch[:0]
	for _, p := range h.parts {
		if p.isConstant() {
			d.scratch = append(d.scratch, p.text...)
			continue
		}
		if d.cells[p.field] == nil {
			return
		}
		d.scratch = append(d.scratch, d.cells[p.field]...)
	}
	value := d.text.string(d.scratch)
	if fault := valueFault("", value); fault != "" {
		ev.blame("", `the header "`+h.name+`"`+fault)
	}
	if ev.Headers == nil {
		ev.Headers = d.lines.take(len(d.headers)) // empty, with room for all of the layout's headers
	}
	ev.Headers = append(ev.Headers, Header{Name: h.name, Value: value})
	ev.headerBytes += len(h.name) + len(value) + len(": \r\n")
}

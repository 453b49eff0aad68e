package outbox

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"unicode/utf8"
)

// maxHeadersText is the longest text of the headers column: JSON needs at most six bytes for one byte of a header.
const maxHeadersText = 6 * MaxHeaderBytes

// parseHeaders reads the headers column: a JSON object of strings or arrays of strings. fault is why the event can never be
// stored, or "". The names are sorted, so that the same row always makes the same message.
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
	var object map[string]any
	if err := json.Unmarshal(data, &object); err != nil || object == nil {
		return nil, "its headers are not a JSON object"
	}
	headers = make([]Header, 0, len(object))
	for _, name := range slices.Sorted(maps.Keys(object)) {
		if fault := headerNameFault(name); fault != "" {
			return nil, fault
		}
		values, ok := object[name].([]any)
		if !ok {
			values = []any{object[name]}
		}
		for _, v := range values {
			s, ok := v.(string)
			if !ok {
				return nil, fmt.Sprintf("the header %q is not a string or an array of strings", name)
			}
			if fault := valueFault(fmt.Sprintf("the header %q", name), s); fault != "" {
				return nil, fault
			}
			headers = append(headers, Header{Name: name, Value: s})
		}
	}
	return headers, ""
}

package reference

import (
	"cmp"
	"encoding"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
)

// place is where a page lists the keys of a struct. Each struct has one, to which its other uses refer.
type place struct {
	file          string // "" for the page under construction
	section, path string
}

// from words a reference to the place, for a reader in some section.
func (p place) from(section string) string {
	link := "[" + p.section + "](" + p.file + "#" + strings.NewReplacer(" ", "-", "/", "").Replace(p.section) + ")"
	switch {
	case p.section == section:
		return Code(p.path)
	case p.path == "":
		return link
	}
	return Code(p.path) + " of " + link
}

// Reserve lists a document's keys in its own section, even if an earlier section includes that document.
func (p *Page) Reserve(section string, document any) {
	t, path := reflect.TypeOf(document), ""
	if t.Kind() == reflect.Slice {
		t, path = t.Elem(), "[]"
	}
	p.places[t] = place{section: section, path: path}
}

// Elsewhere refers to another page for the keys of an object, which that page lists in a section, below a path.
func (p *Page) Elsewhere(object any, file, section, path string) {
	p.places[reflect.TypeOf(object)] = place{file, section, path}
}

// Keys adds a section with the JSON keys of a document. The comments of its fields describe a struct, and notes a map.
func (p *Page) Keys(section string, document any, notes map[string]string) {
	p.Text("## " + section)
	p.Table("key", "type", "notes")
	w := walk{p, section}
	if object, ok := document.(map[string]any); ok {
		for _, key := range slices.Sorted(maps.Keys(object)) {
			w.key(key, reflect.TypeOf(object[key]), notes[key], false)
		}
		return
	}
	w.below("", reflect.TypeOf(document))
}

type walk struct {
	*Page
	section string
}

func (w walk) key(path string, t reflect.Type, note string, optional bool) {
	kind := jsonType(t)
	if optional {
		kind += ", optional"
	} else if zero, err := json.Marshal(reflect.Zero(t).Interface()); err == nil && string(zero) == "null" &&
		t.Kind() != reflect.Slice && t.Kind() != reflect.Map {
		kind += " or null"
	}
	w.Row(Code(path), kind, note)
	w.below(path, t)
}

func (w walk) below(path string, t reflect.Type) {
	switch t.Kind() {
	case reflect.Pointer:
		w.below(path, t.Elem())
	case reflect.Slice:
		w.below(path+"[]", t.Elem())
	case reflect.Map:
		w.below(path+".*", t.Elem())
	case reflect.Struct:
		if jsonType(t) == "object" {
			w.object(path, t)
		}
	default:
	}
}

func (w walk) object(path string, t reflect.Type) {
	here := place{section: w.section, path: path}
	if listed, ok := w.places[t]; ok && listed != here {
		w.Row(Code(strings.TrimPrefix(path+".*", ".")), "", "as in "+listed.from(w.section))
		return
	}
	w.places[t] = here
	for field := range t.Fields() {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch {
		case field.Anonymous && name == "":
			w.object(path, field.Type)
		case field.IsExported() && name != "-":
			w.key(strings.TrimPrefix(path+"."+cmp.Or(name, field.Name), "."), field.Type,
				w.comments(t.PkgPath())[t.Name()+"."+field.Name], strings.HasPrefix(options, "omit"))
		}
	}
}

func jsonType(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return jsonType(t.Elem())
	case t == reflect.TypeFor[time.Time]():
		return "time"
	case kind == reflect.String, t == reflect.TypeFor[[]byte](), t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return "string"
	case kind == reflect.Bool:
		return "boolean"
	case kind == reflect.Slice:
		return "array of " + jsonType(t.Elem()) + "s"
	case kind == reflect.Struct, kind == reflect.Map:
		return "object"
	}
	return "number"
}

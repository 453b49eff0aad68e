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

// Keys adds a table of the JSON keys of a document. The comments of its fields describe a struct, and notes a map.
func (p *Page) Keys(document any, notes map[string]string) {
	p.Table("key", "type", "notes")
	w := walk{Page: p, first: map[reflect.Type]string{}}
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
	first map[reflect.Type]string // the path at which a struct was listed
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
		if first, listed := w.first[t]; listed {
			w.Row(Code(path+".*"), "", "as in "+Code(first))
		} else if jsonType(t) == "object" {
			w.first[t] = path
			w.fields(path, t)
		}
	default:
	}
}

func (w walk) fields(path string, t reflect.Type) {
	for field := range t.Fields() {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch {
		case field.Anonymous && name == "":
			w.fields(path, field.Type)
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

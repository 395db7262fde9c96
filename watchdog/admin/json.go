package admin

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"

	"resilver/watchdog/state"
)

// Values go on the wire as the types that they are. A field's tag `tell` says how that differs from
// the way in which it is stored, or sent to other sidecars:
//
//   - always: it is written where it is empty, too: as null, a list as [].
//   - "-": it is left out.
//   - all: everybody may read it. What servers say may quote rows and statements, so that without
//     this only numbers, times and truths are open: a text that is added later is not.
//   - status, history, record: everybody is told in its place where more is said; plain: after
//     the field Plain.
//
// A struct with a Message or Hint method also gets the field "words" or "cure". These are public, so they
// must not quote a server.

// OperatorJSON is a value as operators are told it.
func OperatorJSON(value any) json.Marshaler { return jsonView{value: reflect.ValueOf(value)} }

// PublicJSON is a value as it is told to whoever has not proven who he is.
func PublicJSON(value any) json.Marshaler {
	return jsonView{value: reflect.ValueOf(value), public: true}
}

// placeholders is where the rest is told, in the place of what is left out.
var placeholders = map[string]string{
	"status":  "details are in `resilver status`, or on this page with a password (http.web_config)",
	"history": "details are in `resilver history ID`, or on this page with a password (http.web_config)",
	"record":  "see `resilver history ID`",
}

type jsonView struct {
	value  reflect.Value
	public bool
}

// MarshalJSON implements json.Marshaler.
func (w jsonView) MarshalJSON() ([]byte, error) {
	if !w.value.IsValid() {
		return encode(nil)
	}
	switch v := w.value; v.Interface().(type) {
	case json.Marshaler, encoding.TextMarshaler, []byte:
	default:
		switch {
		case v.Kind() == reflect.Pointer, v.Kind() == reflect.Interface:
			return jsonView{v.Elem(), w.public}.MarshalJSON()
		case v.Kind() == reflect.Struct:
			return w.marshalStruct()
		case v.Kind() == reflect.Slice && !v.IsNil():
			list := make([]jsonView, v.Len())
			for i := range list {
				list[i] = jsonView{v.Index(i), w.public}
			}
			return encode(list)
		}
	}
	return encode(w.value.Interface())
}

// jsonField is one of a JSON object.
type jsonField struct {
	name  string
	value any
}

// marshalStruct writes a struct, its fields in their order.
func (w jsonView) marshalStruct() ([]byte, error) {
	var members []jsonField
	for _, f := range reflect.VisibleFields(w.value.Type()) {
		if m, written := w.encodeField(f); written {
			members = append(members, m)
		}
	}
	if is, has := w.value.Interface().(interface{ Message() string }); has {
		members = append(members, jsonField{"words", orNull(is.Message())})
	}
	if is, has := w.value.Interface().(interface{ Hint() string }); has {
		members = append(members, jsonField{"cure", orNull(is.Hint())})
	}
	var parts [][]byte
	for _, m := range members {
		value, err := encode(m.value)
		if err != nil {
			return nil, err
		}
		parts = append(parts, append([]byte(`"`+m.name+`":`), value...))
	}
	return slices.Concat([]byte("{"), bytes.Join(parts, []byte(",")), []byte("}")), nil
}

// encodeField is one of a struct by its tags.
func (w jsonView) encodeField(f reflect.StructField) (_ jsonField, written bool) {
	name, omits, _ := strings.Cut(f.Tag.Get("json"), ",")
	tell := strings.Split(f.Tag.Get("tell"), ",")
	v, err := w.value.FieldByIndexErr(f.Index)
	if err != nil || f.Anonymous || !f.IsExported() || name == "-" || tell[0] == "-" {
		return jsonField{}, false
	}
	if w.public {
		v = w.redact(v, tell)
	}
	m := jsonField{cmp.Or(name, f.Name), jsonView{v, w.public}}
	empty := v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0
	switch always := slices.Contains(tell, "always"); {
	case !empty:
	case always && v.Kind() == reflect.Slice:
		m.value = []any{}
	case always:
		m.value = nil
	case omits != "":
		return m, false
	}
	return m, true
}

// redact is what everybody is told of a field.
func (w jsonView) redact(v reflect.Value, tell []string) reflect.Value {
	switch v.Interface().(type) {
	case bool, int, int64, uint64, float64, *float64, state.Seconds, state.Stamp:
		return v
	}
	switch how := tell[len(tell)-1]; {
	case how == "all", v.IsZero():
		return v
	case how == "plain":
		plain := w.value.FieldByName("Plain")
		if plain.Len() == v.Len() { // nothing is quoted
			return plain
		}
		return reflect.ValueOf(strings.Join(slices.DeleteFunc([]string{plain.String(), placeholders["status"]}, func(part string) bool { return part == "" }), "; "))
	case placeholders[how] != "":
		return reflect.ValueOf(placeholders[how])
	}
	return reflect.Zero(v.Type())
}

func orNull(text string) any {
	if text == "" {
		return nil
	}
	return text
}

// encode leaves it to whoever writes the answer whether signs of HTML are escaped.
func encode(value any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(value)
	return b.Bytes(), err
}

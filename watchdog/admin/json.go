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

// API responses reuse the types that are stored or sent between sidecars. The options in a field's `api` tag say how
// its encoding in the API differs:
//
//   - always: the field is included even if it is empty, as null, or as [] for a list.
//   - "-": the field is omitted.
//   - public: unauthenticated clients may read the field. Without this option they see only numbers, times and
//     booleans, because text from a server may quote rows and statements. A new string field is thus private.
//   - status, history, record: unauthenticated clients get a placeholder that says where the details are.
//   - plain: unauthenticated clients get the struct's Plain field, followed by the "status" placeholder.
//
// A struct with a Message or Hint method also gets the field "words" or "cure". These are public, so they
// must not quote a server.

// OperatorJSON wraps a value so that it is encoded in full, for authenticated clients.
func OperatorJSON(value any) json.Marshaler { return jsonView{value: reflect.ValueOf(value)} }

// PublicJSON wraps a value so that it is encoded for unauthenticated clients. Struct fields that are not public are
// emptied, or replaced by a text that reveals no data.
func PublicJSON(value any) json.Marshaler {
	return jsonView{value: reflect.ValueOf(value), public: true}
}

// placeholders replace a redacted string, and say where to find it. The key is the option in the field's tag.
var placeholders = map[string]string{
	"status":  "details are in `resilver status`, or on this page with a password (http.web_config)",
	"history": "details are in `resilver history ID`, or on this page with a password (http.web_config)",
	"record":  "see `resilver history ID`",
}

// jsonView encodes a value according to the tag options that are described at the top of this file.
type jsonView struct {
	value  reflect.Value
	public bool // redact the fields that are not public
}

// MarshalJSON encodes view.value as JSON. It descends into pointers, slices and structs, so that the `api` tags of
// struct fields take effect at every depth. Other values, and types with their own marshaler, are encoded as usual.
func (view jsonView) MarshalJSON() ([]byte, error) {
	v := view.value
	if !v.IsValid() {
		return encode(nil)
	}

	switch v.Interface().(type) {
	case json.Marshaler, encoding.TextMarshaler, []byte:
		return encode(v.Interface())
	}

	switch {
	case v.Kind() == reflect.Pointer, v.Kind() == reflect.Interface:
		return jsonView{v.Elem(), view.public}.MarshalJSON()
	case v.Kind() == reflect.Struct:
		return view.marshalStruct()
	case v.Kind() == reflect.Slice && !v.IsNil():
		list := make([]jsonView, v.Len())
		for i := range list {
			list[i] = jsonView{v.Index(i), view.public}
		}
		return encode(list)
	}
	return encode(v.Interface())
}

// jsonField is a member of a JSON object.
type jsonField struct {
	name  string
	value any
}

// marshalStruct encodes the fields in declaration order, followed by the results of the Message and Hint methods if
// the struct has them.
func (view jsonView) marshalStruct() ([]byte, error) {
	var members []jsonField
	for _, field := range reflect.VisibleFields(view.value.Type()) {
		if member, included := view.encodeField(field); included {
			members = append(members, member)
		}
	}
	if described, ok := view.value.Interface().(interface{ Message() string }); ok {
		members = append(members, jsonField{"words", orNull(described.Message())})
	}
	if hinted, ok := view.value.Interface().(interface{ Hint() string }); ok {
		members = append(members, jsonField{"cure", orNull(hinted.Hint())})
	}

	var parts [][]byte
	for _, member := range members {
		value, err := encode(member.value)
		if err != nil {
			return nil, err
		}
		parts = append(parts, append([]byte(`"`+member.name+`":`), value...))
	}
	return slices.Concat([]byte("{"), bytes.Join(parts, []byte(",")), []byte("}")), nil
}

// encodeField returns the JSON name and value of one field of the viewed struct, as the field's `json` and `api` tags
// specify. It returns false if the field is omitted.
func (view jsonView) encodeField(field reflect.StructField) (_ jsonField, included bool) {
	name, omitOption, _ := strings.Cut(field.Tag.Get("json"), ",")
	options := strings.Split(field.Tag.Get("api"), ",")
	v, err := view.value.FieldByIndexErr(field.Index)
	if err != nil || field.Anonymous || !field.IsExported() || name == "-" || options[0] == "-" {
		return jsonField{}, false
	}

	if view.public {
		v = view.redact(v, options)
	}
	member := jsonField{cmp.Or(name, field.Name), jsonView{v, view.public}}

	isCollection := v.Kind() == reflect.Slice || v.Kind() == reflect.Map
	isEmpty := v.IsZero() || isCollection && v.Len() == 0
	if !isEmpty {
		return member, true
	}

	if !slices.Contains(options, "always") {
		return member, omitOption == ""
	}
	member.value = nil
	if v.Kind() == reflect.Slice {
		member.value = []any{}
	}
	return member, true
}

// redact returns the form of the struct field v that unauthenticated clients may see. options are the parts of the
// field's `api` tag. Numbers, times, booleans and fields tagged "public" are returned unchanged. Any other field may
// contain data from the database, such as a row value in an error message. A field tagged "plain" is replaced by the
// struct's Plain field, which is the same text without that data. Other fields are replaced by the placeholder text
// that the tag names, or else by the zero value.
func (view jsonView) redact(v reflect.Value, options []string) reflect.Value {
	switch v.Interface().(type) {
	case bool, int, int64, uint64, float64, *float64, state.Seconds, state.Stamp:
		return v
	}

	visibility := options[len(options)-1]
	switch {
	case visibility == "public", v.IsZero():
		return v

	case visibility == "plain":
		plain := view.value.FieldByName("Plain")
		if plain.Len() == v.Len() { // the field contains no text from a server
			return plain
		}
		if plain.String() == "" {
			return reflect.ValueOf(placeholders["status"])
		}
		return reflect.ValueOf(plain.String() + "; " + placeholders["status"])

	case placeholders[visibility] != "":
		return reflect.ValueOf(placeholders[visibility])
	}
	return reflect.Zero(v.Type())
}

// orNull returns text, or nil if text is empty, so that an empty string is encoded as JSON null.
func orNull(text string) any {
	if text == "" {
		return nil
	}
	return text
}

// encode returns value as JSON. It does not escape HTML characters, because the result is embedded in a response whose
// own encoder decides whether to escape them.
func encode(value any) ([]byte, error) {
	var buf bytes.Buffer
	encoder := json.NewEncoder(&buf)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return buf.Bytes(), err
}

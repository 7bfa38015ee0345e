package corndogs

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"unicode/utf8"
)

var (
	jsonMarshaler = reflect.TypeFor[json.Marshaler]()
	textMarshaler = reflect.TypeFor[encoding.TextMarshaler]()
	// Caches mayHideFields.
	hidingTypes sync.Map
)

// findLoss finds a part of a value that JSON encoding would lose.
func findLoss(value reflect.Value) (path, why string) {
	if !value.IsValid() {
		return "", ""
	}
	if path := findHiddenField(value); path != "" {
		return path, "would be lost, because another field or an embedded type hides it; give each field its own name"
	}
	if isMarshaler(reflect.PointerTo(value.Type())) {
		return "", ""
	}
	switch value.Kind() {
	case reflect.String:
		if !utf8.ValidString(value.String()) {
			return "", "is not valid UTF-8; use []byte for binary data"
		}
	case reflect.Pointer, reflect.Interface:
		return findLoss(value.Elem())
	case reflect.Struct:
		return findLossInFields(value)
	case reflect.Slice, reflect.Array:
		for at := 0; at < value.Len() && value.Type().Elem().Kind() != reflect.Uint8; at++ {
			if path, why := findLoss(value.Index(at)); why != "" {
				return fmt.Sprintf("[%d]%s", at, path), why
			}
		}
	case reflect.Map:
		for key, entry := range value.Seq2() {
			if path, why = findLoss(key); why == "" {
				path, why = findLoss(entry)
			}
			if why != "" {
				return fmt.Sprintf("[%#v]%s", key, path), why
			}
		}
	}
	return "", ""
}

func findLossInFields(value reflect.Value) (path, why string) {
	// Generated protobuf messages keep caches in unexported fields.
	_, isGenerated := reflect.PointerTo(value.Type()).MethodByName("ProtoReflect")
	for at := range value.NumField() {
		switch field := value.Type().Field(at); {
		case field.Tag.Get("json") == "-":
		case field.IsExported() || field.Anonymous:
			if path, why := findLoss(value.Field(at)); why != "" {
				return "." + field.Name + path, why
			}
		case !isGenerated && !value.Field(at).IsZero():
			return "." + field.Name, "is not exported and would be lost; export it, or tag it with `json:\"-\"`"
		}
	}
	return "", ""
}

// mayHideFields reports whether a struct has embedded fields, or several fields with the same JSON name.
func mayHideFields(kind reflect.Type) bool {
	if known, ok := hidingTypes.Load(kind); ok {
		return known.(bool)
	}
	names, may := map[string]bool{}, false
	for at := range kind.NumField() {
		field := kind.Field(at)
		tagged, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		name := cmp.Or(tagged, field.Name)
		may, names[name] = may || field.Anonymous || names[name], true
	}
	hidingTypes.Store(kind, may)
	return may
}

// findHiddenField compares a struct with its decoded copy, and returns the path of a field that did not arrive.
func findHiddenField(value reflect.Value) string {
	if value.Kind() != reflect.Struct || !value.CanInterface() || !mayHideFields(value.Type()) {
		return ""
	}
	sent, arrived := reflect.New(value.Type()), reflect.New(value.Type())
	sent.Elem().Set(value)
	if path := findFieldBesideMarshaler(sent.Elem()); path != "" || isEncodeOnly(value.Type()) {
		return path
	}
	if json.Unmarshal(jsonOf(sent.Interface()), arrived.Interface()) != nil {
		return ""
	}
	return findZeroedField(value, arrived.Elem())
}

// findFieldBesideMarshaler finds a field of an addressable struct that an embedded type's promoted method omits.
func findFieldBesideMarshaler(value reflect.Value) (path string) {
	if value.Kind() != reflect.Struct || !isMarshaler(value.Addr().Type()) {
		return ""
	}
	isPromoted := false
	for at := range value.NumField() {
		field := value.Type().Field(at)
		// Unlike Addr, this gives access to an embedded type that is not exported.
		inner := reflect.NewAt(field.Type, value.Field(at).Addr().UnsafePointer())
		mayPromote := field.Anonymous && (isMarshaler(field.Type) || isMarshaler(inner.Type()))
		if mayPromote && bytes.Equal(jsonOf(inner.Interface()), jsonOf(value.Addr().Interface())) {
			if nested := findFieldBesideMarshaler(reflect.Indirect(inner.Elem())); nested != "" {
				return "." + field.Name + nested
			}
			isPromoted = true
		} else if (field.IsExported() || field.Anonymous) && hasContent(field, inner.Elem()) {
			path = cmp.Or(path, "."+field.Name)
		}
	}
	if !isPromoted {
		return ""
	}
	return path
}

func isMarshaler(kind reflect.Type) bool {
	return kind.Implements(jsonMarshaler) || kind.Implements(textMarshaler)
}

func hasContent(field reflect.StructField, value reflect.Value) bool {
	isEmpty := value.IsZero() || (value.Kind() == reflect.Slice || value.Kind() == reflect.Map) && value.Len() == 0
	return !isEmpty && field.Tag.Get("json") != "-"
}

func findZeroedField(sent, arrived reflect.Value) string {
	for at := range sent.NumField() {
		field, before, after := sent.Type().Field(at), sent.Field(at), arrived.Field(at)
		switch {
		case !hasContent(field, before), isEncodeOnly(field.Type):
		case field.Anonymous && reflect.Indirect(before).Kind() == reflect.Struct:
			if after.IsZero() {
				after = reflect.Zero(reflect.Indirect(before).Type())
			}
			if path := findZeroedField(reflect.Indirect(before), reflect.Indirect(after)); path != "" {
				return "." + field.Name + path
			}
		case !after.IsZero():
		case field.Anonymous, field.IsExported() && !bytes.Equal(jsonOf(before.Interface()), jsonOf(after.Interface())):
			return "." + field.Name
		}
	}
	return ""
}

// isEncodeOnly reports whether a type has a custom encoding that it can't decode, as a result may have.
func isEncodeOnly(kind reflect.Type) bool {
	kind = reflect.PointerTo(kind)
	return kind.Implements(jsonMarshaler) && !kind.Implements(reflect.TypeFor[json.Unmarshaler]())
}

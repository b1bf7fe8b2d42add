package dynamokv

import (
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"unicode/utf8"
)

// encode is json.Marshal, but refuses a value that would not be stored as its author meant it.
func encode(value any) ([]byte, error) {
	body, err := json.Marshal(value)
	if err == nil {
		err = checkLossless(reflect.ValueOf(value))
	}
	if err != nil {
		return nil, invalid("cannot encode the value: %v", err)
	}
	return body, nil
}

// checkLossless visits only what json.Marshal has visited, and so meets no cycle.
func checkLossless(v reflect.Value) (err error) {
	if !v.IsValid() || encodesItself(v) {
		return nil
	}
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			return errors.New("a string is not UTF-8, which JSON requires; use []byte")
		}
	case reflect.Pointer, reflect.Interface:
		return checkLossless(v.Elem())
	case reflect.Slice, reflect.Array:
		for i := 0; err == nil && v.Type().Elem().Kind() != reflect.Uint8 && i < v.Len(); i++ {
			err = checkLossless(v.Index(i))
		}
	case reflect.Map:
		for entry := v.MapRange(); err == nil && entry.Next(); {
			err = cmp.Or(checkLossless(entry.Key()), checkLossless(entry.Value()))
		}
	case reflect.Struct:
		return checkStruct(v)
	}
	return err
}

func checkStruct(v reflect.Value) error {
	// An embedded struct only lends its fields, which are in the list too.
	exported := slices.DeleteFunc(reflect.VisibleFields(v.Type()), func(f reflect.StructField) bool {
		return !f.IsExported() || (f.Anonymous && isStruct(f.Type))
	})
	if len(exported) == 0 && v.Type().Size() > 0 {
		return fmt.Errorf("%v has no exported field, and would become {}; convert it, or tag its field with `json:\"-\"`", v.Type())
	}
	for _, f := range exported {
		if field, err := v.FieldByIndexErr(f.Index); err == nil && !isOmitted(v.Type(), f.Index) {
			if err := checkLossless(field); err != nil {
				return err
			}
		}
	}
	return nil
}

func isStruct(t reflect.Type) bool {
	return t.Kind() == reflect.Struct || (t.Kind() == reflect.Pointer && t.Elem().Kind() == reflect.Struct)
}

// isOmitted reports whether a tag excludes the field, or an embedded struct that contains it.
func isOmitted(t reflect.Type, index []int) bool {
	return len(index) > 0 && (t.FieldByIndex(index).Tag.Get("json") == "-" || isOmitted(t, index[:len(index)-1]))
}

func encodesItself(v reflect.Value) bool {
	t := v.Type()
	if v.CanAddr() && t.Kind() != reflect.Pointer && t.Kind() != reflect.Interface {
		t = reflect.PointerTo(t)
	}
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

package main

import (
	"encoding/json"
	"fmt"
	"reflect"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/wire"
)

func nameOf(value wire.Value) string { return reflect.TypeOf(value).Elem().Name() }

func structNames() (names []string) {
	for _, value := range generated.All() {
		names = append(names, nameOf(value))
	}
	return names
}

func recode(name string, bytes []byte) ([]string, error) {
	for _, value := range generated.All() {
		if nameOf(value) != name {
			continue
		}
		var message wire.Message
		if value.Decode(message.Root(bytes)); message.Err() != nil {
			return nil, message.Err()
		}
		var builder wire.Builder
		value.Encode(&builder, builder.Begin(wire.MessageBytesMax))
		builder.End()
		text, err := json.Marshal(printable(reflect.ValueOf(value)))
		return append(toWords(builder.Bytes), string(text)), err
	}
	return nil, fmt.Errorf("the codec has no struct %s", name)
}

// printable turns the codec's strings, which hold Data, into bytes, which JSON has in Base64.
func printable(value reflect.Value) any {
	switch plain := value.Interface().(type) {
	case string:
		return []byte(plain)
	case []byte:
		return plain
	}
	switch value.Kind() {
	case reflect.Pointer:
		if value.IsNil() {
			return nil
		}
		return printable(value.Elem())
	case reflect.Slice:
		elements := make([]any, value.Len())
		for i := range elements {
			elements[i] = printable(value.Index(i))
		}
		return elements
	case reflect.Struct:
		fields := map[string]any{}
		for i := 0; i < value.NumField(); i++ {
			fields[value.Type().Field(i).Name] = printable(value.Field(i))
		}
		return fields
	}
	return value.Interface()
}

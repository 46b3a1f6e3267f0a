package audit

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// requestBytesMax bounds the description of a request.
const requestBytesMax = 64 << 10

// Describe returns a request as JSON, for Log.Change. A field with the option debug_redact shows only that it was set.
// Unlike in protobuf's JSON, bytes that are UTF-8 appear as text, so that a key prefix can be searched for.
func Describe(request proto.Message) json.RawMessage {
	if request == nil {
		return nil
	}
	size := proto.Size(request)
	if size <= 16*requestBytesMax { // most of it may be redacted
		data, err := json.Marshal(describeMessage(request.ProtoReflect()))
		if err == nil && len(data) <= requestBytesMax {
			return data
		}
	}
	return fmt.Appendf(nil, `{"omitted_bytes":%d}`, size)
}

func describeMessage(m protoreflect.Message) map[string]any {
	fields := make(map[string]any)
	for field, value := range m.Range {
		options, _ := field.Options().(*descriptorpb.FieldOptions)
		switch name := string(field.Name()); {
		case options.GetDebugRedact():
			fields[name] = "[redacted]"
		case field.IsMap():
			entries := make(map[string]any)
			for key, entry := range value.Map().Range {
				entries[key.String()] = describeValue(field.MapValue(), entry)
			}
			fields[name] = entries
		case field.IsList():
			items := make([]any, value.List().Len())
			for i := range items {
				items[i] = describeValue(field, value.List().Get(i))
			}
			fields[name] = items
		default:
			fields[name] = describeValue(field, value)
		}
	}
	return fields
}

func describeValue(field protoreflect.FieldDescriptor, value protoreflect.Value) any {
	switch field.Kind() {
	case protoreflect.MessageKind:
		return describeMessage(value.Message())
	case protoreflect.BytesKind:
		if utf8.Valid(value.Bytes()) {
			return string(value.Bytes())
		}
		return map[string]string{"base64": base64.StdEncoding.EncodeToString(value.Bytes())}
	case protoreflect.EnumKind:
		if known := field.Enum().Values().ByNumber(value.Enum()); known != nil {
			return known.Name()
		}
	}
	return value.Interface()
}

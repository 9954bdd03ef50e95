package protocol_test

import (
	"fmt"
	"math"
	"reflect"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// layout is a struct within a message. Positional messages declare their limits only in code, so a layout finds them by
// encoding the message with oversized fields.
type layout struct {
	message protocol.Message
	value   reflect.Value
}

func layoutOf(k protocol.Kind) layout {
	m := protocol.New(k)
	return layout{m, reflect.ValueOf(m).Elem()}
}

// wireField is one field of a layout.
type wireField struct {
	reflect.StructField
	name     string
	wireType string        // in the notation of PROTOCOL.md
	named    reflect.Value // the field itself, or an element if it is a list or pointer
}

func (f wireField) isStruct() bool {
	return f.named.Kind() == reflect.Struct && f.named.Type() != reflect.TypeFor[time.Time]()
}

func (l layout) fields() []wireField {
	var fields []wireField
	for i := range l.value.NumField() {
		f := wireField{StructField: l.value.Type().Field(i)}
		f.name = wireName(f.StructField)
		if l.message.Kind().Management() {
			f.name = codec.TagName(f.StructField)
		}
		f.wireType, f.named = l.typeOf(l.value.Field(i), f.Tag.Get("max"))
		fields = append(fields, f)
	}
	return fields
}

// typeOf returns the wire type of v and its innermost value. tag is the rest of the field's max tag.
func (l layout) typeOf(v reflect.Value, tag string) (string, reflect.Value) {
	tag, elementTag, _ := strings.Cut(tag, ",")
	switch t := v.Type(); {
	case t.Kind() == reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		return l.typeOf(v.Elem(), tag)
	case t.PkgPath() == "time" && l.message.Kind().Management():
		return strings.ToLower(t.Name()), v
	case t.PkgPath() == "time":
		return l.typeOf(onWire(v), tag)
	case t.Kind() == reflect.Struct:
		return t.Name(), v
	case t.Kind() == reflect.Array:
		return fmt.Sprint("bin = ", v.Len()), v
	case isBytes(t):
		return l.bounded("bin", v, tag), v
	case t.Kind() == reflect.String:
		return l.bounded("str", v, tag), v
	case t.Kind() == reflect.Slice:
		list := l.bounded("list", v, tag)
		v.Set(reflect.MakeSlice(t, 1, 1))
		element, named := l.typeOf(v.Index(0), elementTag)
		return list + " of " + element, named
	case v.CanInt():
		return "i64", v
	case v.CanUint():
		return fmt.Sprint("u", t.Bits()), v
	case v.CanFloat():
		return "f64", v
	}
	return "bool", v
}

// bounded adds the length limit of v, if it has one, to the name of its type.
func (l layout) bounded(name string, v reflect.Value, tag string) string {
	if tag != "" {
		return name + " ≤ " + tag
	}
	if l.message.Kind().Management() {
		return name
	}

	const tooLong = 1 << 15
	defer v.SetZero()
	switch name {
	case "str":
		v.SetString(strings.Repeat("\x7f", tooLong))
	case "bin":
		v.SetBytes(make([]byte, protocol.BrokerFrameBytesMax))
	default:
		v.Set(reflect.MakeSlice(v.Type(), tooLong, tooLong))
	}

	frame, err := protocol.AppendCheckedFrame(nil, l.message, 1, math.MaxInt)
	if err != nil {
		_, limit, _ := strings.Cut(err.Error(), "the limit is ")
		return name + " ≤ " + limit
	}
	if name == "str" { // A sender truncates text instead of refusing it.
		return fmt.Sprint("text ≤ ", strings.Count(string(frame[6:]), "\x7f"))
	}
	return name
}

package group

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/adminjson"
	"github.com/waxwing-mq/waxwing/internal/recordjson"
	"github.com/waxwing-mq/waxwing/protocol"
)

// setting is one setting of a group as a flag and in output. It depends only on the type of the field.
type setting protocol.GroupSetting

func (s setting) Type() string { return "value" }

// Set reads the value of a flag.
func (s setting) Set(text string) (err error) {
	switch v := s.Field.(type) {
	case *string:
		*v = text
	case *[]string:
		*v = append(*v, text)
	case *uint64:
		if *v, err = strconv.ParseUint(text, 0, 64); err != nil {
			return errors.New("give a number from 0")
		}
	case *time.Duration:
		if *v, err = time.ParseDuration(text); err != nil || *v < time.Millisecond {
			return errors.New("give a duration of at least 1ms")
		}
	case *[]time.Duration:
		return addDelays(v, text)
	case *protocol.Order:
		if !slices.Contains(orders, text) {
			return errors.New("use none or key")
		}
		*v = protocol.Order(slices.Index(orders, text))
	case *[]protocol.HeaderFilter:
		h, err := recordjson.ParseHeader(text)
		if err != nil {
			return err
		}
		*v = append(*v, protocol.HeaderFilter{Name: h.Name, Value: h.Value, Nil: h.Value == nil})
	}
	return nil
}

var orders = []string{protocol.OrderNone: "none", protocol.OrderKey: "key"}

func addDelays(to *[]time.Duration, list string) error {
	for text := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		d, err := time.ParseDuration(text)
		if err != nil || d < 0 {
			return errors.New("give durations such as 1s,5s,30s")
		}
		*to = append(*to, d)
	}
	return nil
}

// value is the setting as -o json prints it, or nil if it is not set.
func (s setting) value() any {
	field := reflect.ValueOf(s.Field).Elem()
	if field.IsZero() {
		return nil
	}
	switch v := field.Interface().(type) {
	case time.Duration:
		return v.String()
	case []time.Duration:
		var delays []string
		for _, d := range v {
			delays = append(delays, d.String())
		}
		return delays
	case protocol.Order:
		if int(v) < len(orders) {
			return orders[v]
		}
	case []protocol.HeaderFilter:
		return adminjson.HeadersOf(v)
	}
	return field.Interface()
}

// String is the setting for people, or "" if it is not set.
func (s setting) String() string {
	switch v := s.value().(type) {
	case nil:
		return ""
	case []string:
		return strings.Join(v, " ")
	case []recordjson.Header:
		var list []string
		for _, f := range *s.Field.(*[]protocol.HeaderFilter) {
			value := strconv.Quote(string(f.Value))
			if f.Nil {
				value = "nil"
			}
			list = append(list, strconv.Quote(f.Name)+"="+value)
		}
		return strings.Join(list, " ")
	default:
		return fmt.Sprint(v)
	}
}

package protocol

import (
	"cmp"
	"errors"
	"reflect"
	"regexp"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/guard"
)

// The functions of this file read what clients send, which may be any form that stock msgpack libraries write. Only the
// client port uses them: everywhere else, a value has one encoding.

// PeekRequest is Peek for a frame from a client.
func PeekRequest(body []byte) (kind Kind, id uint64, err error) {
	err = guard.Decode(guard.FrameHeader, func() error {
		kind, id, err = peekRequest(body)
		return err
	})
	return kind, id, err
}

func peekRequest(body []byte) (Kind, uint64, error) {
	kind, id, err := Peek(body)
	if err == nil {
		return kind, id, nil
	}
	if body, err = canonical(kind, body); err != nil {
		return kind, id, err
	}
	return Peek(body)
}

// DecodeRequest decodes a frame from a client into m, which is of its kind. m is empty, or a Publish that is reused as
// in DecodePublish. Errors wrap ErrMalformed. If the frame is sound msgpack, they also wrap a *codec.FieldError.
// After a panic they wrap a *guard.PanicError instead, and m is empty.
func DecodeRequest(body []byte, m Message) error {
	err := guard.Decode(guard.Frame, func() error { return decodeRequest(body, m) })
	if guard.Panicked(err) {
		reflect.ValueOf(m).Elem().SetZero()
		return malformed(m.Kind(), err)
	}
	return err
}

func decodeRequest(body []byte, m Message) error {
	kind := m.Kind()
	fields := fieldsOf(m)

	// Most frames are in the canonical encoding already, and need no copy.
	if _, err := decodeFrame(body, kind, fields); err == nil {
		return nil
	}

	body, err := canonical(kind, body)
	if err != nil {
		return err
	}

	reflect.ValueOf(m).Elem().SetZero() // the failed attempt may have set some fields
	path, err := codec.ReadLenient(body, frameFields(kind, new(uint64), fields))
	if err == nil {
		return nil
	}
	if _, named := errors.AsType[*codec.FieldError](err); !named {
		// Unwrapping drops the byte position, which refers to the rewritten frame and would mislead the client.
		err = &codec.FieldError{Field: fieldName(m, path), Err: cmp.Or(errors.Unwrap(err), err)}
	}
	return malformed(kind, err)
}

// canonical returns a copy of a frame's body in the canonical encoding.
func canonical(kind Kind, body []byte) ([]byte, error) {
	out, rest, err := codec.AppendCanonical(make([]byte, 0, len(body)), body)
	if err == nil && len(rest) > 0 {
		err = codec.ErrTrailing
	}
	if err != nil {
		return nil, malformed(kind, err)
	}
	return out, nil
}

var wordStart = regexp.MustCompile(`([a-z])([A-Z])`)

// fieldName returns the wire name of the field at a path of codec.ReadLenient, or "".
func fieldName(m Message, path []int) (name string) {
	if _, ok := m.(positional); !ok || len(path) == 0 {
		return ""
	}

	path[0] -= 2 // the kind and the request ID come before the struct's fields
	t := reflect.TypeOf(m).Elem()
	for _, index := range path {
		if t.Kind() == reflect.Slice {
			t = t.Elem()
		}
		if t.Kind() != reflect.Struct || index < 0 || index >= t.NumField() {
			break
		}
		name, t = t.Field(index).Name, t.Field(index).Type
	}

	return strings.ToLower(wordStart.ReplaceAllString(name, "${1}_$2"))
}

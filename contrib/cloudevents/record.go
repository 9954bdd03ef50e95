package waxwingcloudevents

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/cloudevents/sdk-go/v2/binding"
	"github.com/cloudevents/sdk-go/v2/binding/format"
	"github.com/cloudevents/sdk-go/v2/binding/spec"
	"github.com/cloudevents/sdk-go/v2/types"

	"github.com/waxwing-mq/waxwing/client"
)

const keyExtension = "partitionkey"

// NewRecord encodes a message; [binding.ToMessage] turns an event into a message. ctx chooses the mode, as for
// [binding.Write]. An event without data gets an empty body, so it is not a tombstone. An invalid event is an error.
func NewRecord(ctx context.Context, m binding.Message, transformers ...binding.Transformer) (client.Record, error) {
	w := &recordWriter{client.Record{Body: []byte{}}}
	_, err := binding.Write(ctx, m, w, w, transformers...)
	if err == nil {
		err = w.setKeyAndTime(ctx)
	}
	if err != nil {
		return client.Record{}, fmt.Errorf("encode event: %w", err)
	}
	return w.Record, nil
}

// recordWriter is a binding.BinaryWriter and a binding.StructuredWriter.
type recordWriter struct{ client.Record }

// setKeyAndTime reads the event back, because a writer sees no attributes in structured mode.
func (w *recordWriter) setKeyAndTime(ctx context.Context) error {
	e, err := binding.ToEvent(ctx, NewMessage(w.Record))
	if err != nil {
		return err
	}

	w.EventTime = e.Time()
	if value, ok := e.Extensions()[keyExtension]; ok {
		key, err := types.Format(value)
		if err != nil {
			return err
		}
		w.Key = []byte(key)
	}
	return e.Validate()
}

func (*recordWriter) Start(context.Context) error { return nil }
func (*recordWriter) End(context.Context) error   { return nil }

func (w *recordWriter) SetStructuredEvent(_ context.Context, f format.Format, event io.Reader) error {
	w.Headers.Set(contentTypeHeader, f.MediaType())
	return w.SetData(event)
}

func (w *recordWriter) SetData(data io.Reader) (err error) {
	w.Body, err = io.ReadAll(data)
	return err
}

func (w *recordWriter) SetAttribute(a spec.Attribute, value any) error {
	return w.setHeader(headerOf(a), value)
}

func (w *recordWriter) SetExtension(name string, value any) error {
	return w.setHeader(headerPrefix+strings.ToLower(name), value)
}

func (w *recordWriter) setHeader(name string, value any) error {
	if value == nil {
		w.Headers.Del(name)
		return nil
	}

	text, err := types.Format(value)
	if err != nil {
		return fmt.Errorf("header %q: %w", name, err)
	}
	w.Headers.Set(name, text)
	return nil
}

package waxwingcloudevents

import (
	"bytes"
	"context"
	"fmt"
	"strings"

	"github.com/cloudevents/sdk-go/v2/binding"
	"github.com/cloudevents/sdk-go/v2/binding/format"
	"github.com/cloudevents/sdk-go/v2/binding/spec"

	"github.com/waxwing-mq/waxwing/client"
)

const (
	headerPrefix      = "ce_"
	contentTypeHeader = "content-type"
)

func headerOf(a spec.Attribute) string {
	if a.Kind() == spec.DataContentType {
		return contentTypeHeader
	}
	return headerPrefix + a.Name()
}

// Message is a record as a [binding.Message]. It can be read many times.
type Message struct {
	record  client.Record
	version spec.Version  // only in binary mode
	format  format.Format // only in structured mode
}

// NewMessage reads a record; [binding.ToEvent] turns the result into an event. If the record is not an event, the
// encoding is unknown. If a header repeats, its first value counts.
func NewMessage(r client.Record) *Message {
	if f := format.Lookup(r.Headers.Get(contentTypeHeader)); f != nil {
		return &Message{record: r, format: f}
	}
	return &Message{record: r, version: spec.VS.Version(r.Headers.Get(headerPrefix + "specversion"))}
}

// ReadEncoding returns the mode of the record.
func (m *Message) ReadEncoding() binding.Encoding {
	switch {
	case m.format != nil:
		return binding.EncodingStructured
	case m.version != nil:
		return binding.EncodingBinary
	}
	return binding.EncodingUnknown
}

// ReadStructured passes a record in structured mode to w.
func (m *Message) ReadStructured(ctx context.Context, w binding.StructuredWriter) error {
	if m.format == nil {
		return binding.ErrNotStructured
	}
	return w.SetStructuredEvent(ctx, m.format, bytes.NewReader(m.record.Body))
}

// ReadBinary passes a record in binary mode to w.
func (m *Message) ReadBinary(_ context.Context, w binding.BinaryWriter) error {
	if m.version == nil {
		return binding.ErrNotBinary
	}

	names := m.record.Headers.Keys()
	if len(names) > attributesMax {
		return fmt.Errorf("the record has %d headers, and an event at most %d attributes", len(names), attributesMax)
	}

	for _, header := range names {
		if err := m.readHeader(header, w); err != nil {
			return fmt.Errorf("header %q: %w", header, err)
		}
	}

	if len(m.record.Body) == 0 {
		return nil
	}
	return w.SetData(bytes.NewReader(m.record.Body))
}

// attributesMax bounds the work for one event, as the broker does on its HTTPS port.
const attributesMax = 1024

func (m *Message) readHeader(header string, w binding.BinaryWriter) error {
	if header == contentTypeHeader {
		return w.SetAttribute(m.GetAttribute(spec.DataContentType))
	}

	// The SDK ignores the case of a name, but a group's filters do not. So only lower-case names count.
	name, ok := strings.CutPrefix(header, headerPrefix)
	if !ok || name != strings.ToLower(name) {
		return nil
	}

	if a := m.version.Attribute(name); a != nil {
		return w.SetAttribute(a, m.header(header))
	}
	return w.SetExtension(name, m.header(header))
}

// GetAttribute returns an attribute of a record in binary mode. The value is a string, or nil.
func (m *Message) GetAttribute(kind spec.Kind) (spec.Attribute, any) {
	if m.version != nil {
		if a := m.version.AttributeFromKind(kind); a != nil {
			return a, m.header(headerOf(a))
		}
	}
	return nil, nil
}

// GetExtension returns an extension of a record in binary mode: a string, or nil.
func (m *Message) GetExtension(name string) any { return m.header(headerPrefix + name) }

func (m *Message) header(name string) any {
	if values := m.record.Headers.Values(name); len(values) > 0 {
		return string(values[0])
	}
	return nil
}

// Finish does nothing. The caller of NewMessage settles the record.
func (*Message) Finish(error) error { return nil }

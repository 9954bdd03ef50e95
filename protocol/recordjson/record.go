package recordjson

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"unicode/utf8"

	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Record is a stored record. Decoder accepts it, so it can be published again.
type Record struct {
	Handle    string `json:"handle,omitempty"` // only with sub --ack manual
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	Offset    int64  `json:"offset"`
	Time      string `json:"time" format:"date-time"`
	Fields
	Publisher string  `json:"publisher"`
	SPKI      string  `json:"publisher_spki"`
	Policy    uint64  `json:"policy_version"`
	Origin    *Origin `json:"origin,omitempty"`
}

// Of returns the JSON form of a record in a stored batch.
func Of(topic string, partition uint32, offset int64, m *batch.Meta, r *batch.Record) *Record {
	return &Record{Topic: topic, Partition: partition, Offset: offset, Time: FormatTime(m.TimeMs), Fields: FieldsOf(r),
		Publisher: m.Publisher, SPKI: hex.EncodeToString(m.SPKI[:]), Policy: m.PolicyVersion, Origin: originOf(m.Origin)}
}

// Origin says where a record was before the broker moved it.
type Origin struct {
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	Offset    int64  `json:"offset"`
	Time      string `json:"time" format:"date-time"`
	Publisher string `json:"publisher"`
	SPKI      string `json:"publisher_spki"`
	Reason    string `json:"reason"`
	Attempts  uint64 `json:"attempts"`
}

func originOf(o *batch.Origin) *Origin {
	if o == nil {
		return nil
	}
	return &Origin{o.Topic, o.Partition, int64(o.Offset), FormatTime(o.TimeMs), o.Publisher,
		hex.EncodeToString(o.SPKI[:]), o.Reason, o.Count}
}

// Fields holds the fields that a publisher sets.
type Fields struct {
	Key        Text      `json:"key,omitzero"`
	KeyBase64  []byte    `json:"key_base64,omitempty"`
	Headers    []Header  `json:"headers,omitempty"`
	Body       Text      `json:"body,omitzero" doc:"null is a tombstone."`
	BodyBase64 []byte    `json:"body_base64,omitempty"`
	TTL        string    `json:"ttl,omitempty"`
	EventTime  EventTime `json:"event_time,omitempty"`
}

// EventTime is a string in RFC 3339, or a number of unix ms.
type EventTime any

// FieldsOf returns the fields of a record. They share no memory with it.
func FieldsOf(r *batch.Record) (fields Fields) {
	if r.Key != nil {
		fields.Key, fields.KeyBase64 = textOrBase64(r.Key)
	}

	for _, h := range r.Headers {
		fields.Headers = append(fields.Headers, HeaderOf(h))
	}

	fields.Body, fields.BodyBase64 = textOrBase64(r.Body)
	if r.TTL > 0 {
		fields.TTL = r.TTL.String()
	}
	if !r.EventTime.IsZero() {
		fields.EventTime = FormatEventTime(r.EventTime)
	}
	return fields
}

// Header is one header of a record.
type Header struct {
	Name        string `json:"name"`
	Value       Text   `json:"value,omitzero"`
	ValueBase64 []byte `json:"value_base64,omitempty"`
}

// HeaderOf returns the JSON form of a header.
func HeaderOf(h batch.Header) Header {
	text, binary := textOrBase64(h.Value)
	return Header{h.Name, text, binary}
}

// Text is a member that is missing, null or a string.
type Text struct {
	present bool
	text    *string
}

// String returns "" if t is missing or null.
func (t Text) String() string {
	if t.text == nil {
		return ""
	}
	return *t.text
}

// MarshalJSON implements json.Marshaler.
func (t Text) MarshalJSON() ([]byte, error) {
	if t.text == nil {
		return []byte("null"), nil
	}
	return AppendString(nil, *t.text), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (t *Text) UnmarshalJSON(b []byte) error {
	t.present = true
	return json.Unmarshal(b, &t.text)
}

// textOrBase64 returns the values of the members NAME and NAME_base64 for b. Only one of them is set.
func textOrBase64(b []byte) (Text, []byte) {
	switch {
	case b == nil:
		return Text{present: true}, nil
	case utf8.Valid(b):
		return Text{true, new(string(b))}, nil
	}
	return Text{}, bytes.Clone(b)
}

// Reply is the answer of a responder.
type Reply struct {
	Fields
	Responder string `json:"responder"`
	SPKI      string `json:"responder_spki"`
	Policy    uint64 `json:"policy_version"`
}

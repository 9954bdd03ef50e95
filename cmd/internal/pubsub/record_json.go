package pubsub

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/waxwing-mq/waxwing/batch"
	"github.com/waxwing-mq/waxwing/client"
)

// FieldsJSON holds the fields that a publisher sets, as all commands print them and pub reads them. Nothing is lost on
// the way. Bytes are text if they are valid UTF-8, and otherwise base64.
type FieldsJSON struct {
	Key        textJSON    `json:"key,omitzero"`
	KeyBase64  []byte      `json:"key_base64,omitempty"`
	Headers    headersJSON `json:"headers,omitempty"`
	Body       textJSON    `json:"body,omitzero"` // null = a tombstone
	BodyBase64 []byte      `json:"body_base64,omitempty"`
	TTL        string      `json:"ttl,omitempty"`
	EventTime  any         `json:"event_time,omitempty"` // RFC 3339, or unix ms
}

// FieldsOf returns the fields of a record.
func FieldsOf(r *client.Record) (j FieldsJSON) {
	if r.Key != nil {
		j.Key, j.KeyBase64 = textOrBase64(r.Key)
	}
	for _, h := range r.Headers {
		j.Headers = append(j.Headers, HeaderOf(h))
	}
	j.Body, j.BodyBase64 = textOrBase64(r.Body)
	if r.TTL > 0 {
		j.TTL = r.TTL.String()
	}
	if !r.EventTime.IsZero() {
		j.EventTime = formatEventTime(r.EventTime)
	}
	return j
}

// record returns r with the fields that j has. The headers are added to those of r.
func (j *FieldsJSON) record(r client.Record) (_ client.Record, err error) {
	if r.Key, err = j.Key.or(j.KeyBase64, r.Key); err != nil {
		return r, fmt.Errorf("key: %w", err)
	}
	r.Headers = slices.Clip(r.Headers)
	for i := range j.Headers {
		h, err := j.Headers[i].header()
		if err != nil {
			return r, err
		}
		r.Headers = append(r.Headers, h)
	}
	if r.Body, err = j.Body.or(j.BodyBase64, []byte{}); err != nil { // a forgotten body deletes no key
		return r, fmt.Errorf("body: %w", err)
	}
	if j.TTL != "" {
		if r.TTL, err = time.ParseDuration(j.TTL); err != nil {
			return r, fmt.Errorf("ttl: %w", err)
		}
	}
	if j.EventTime != nil {
		r.EventTime, err = parseEventTime(fmt.Sprint(j.EventTime))
	}
	return r, err
}

// formatEventTime returns a string, or unix ms if RFC 3339 cannot express the year.
func formatEventTime(t time.Time) any {
	if t = t.UTC(); t.Year() < 0 || t.Year() > 9999 {
		return t.UnixMilli()
	}
	return t.Format("2006-01-02T15:04:05.000Z")
}

func parseEventTime(text string) (time.Time, error) {
	if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
		return batch.EventTime(ms), nil
	}
	t, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return t, fmt.Errorf("event time %q: give a time such as 2026-12-24T18:00:00Z, or Unix milliseconds", text)
	}
	return batch.EventTime(t.UnixMilli()), nil
}

// textJSON is a field that is missing, null or a string.
type textJSON struct {
	present bool
	text    *string
}

func (t textJSON) MarshalJSON() ([]byte, error) {
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	err := e.Encode(t.text)
	return out.Bytes(), err
}

func (t *textJSON) UnmarshalJSON(b []byte) error {
	t.present = true
	return json.Unmarshal(b, &t.text)
}

// textOrBase64 returns b for one of the fields NAME and NAME_base64.
func textOrBase64(b []byte) (textJSON, []byte) {
	switch {
	case b == nil:
		return textJSON{present: true}, nil
	case utf8.Valid(b):
		return textJSON{true, new(string(b))}, nil
	}
	return textJSON{}, b
}

// or reverses textOrBase64. If both fields are missing, it returns missing.
func (t textJSON) or(binary, missing []byte) ([]byte, error) {
	switch {
	case t.text != nil && binary != nil:
		return nil, errors.New("give it as text or as base64, not both")
	case t.text != nil:
		return []byte(*t.text), nil
	case t.present || binary != nil:
		return binary, nil
	}
	return missing, nil
}

// decodeStrictly decodes exactly one value without unknown fields.
func decodeStrictly(text []byte, v any) error {
	if !utf8.Valid(text) { // package json would replace the bytes
		return errors.New("it is not valid UTF-8; give binary data as base64")
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	d.UseNumber()
	if err := d.Decode(v); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("something follows the object; write one object per line")
	}
	return nil
}

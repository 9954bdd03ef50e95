package recordjson

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Line is a record to publish.
type Line struct {
	batch.Record
	Topic     []byte // the topic that the record was read from, or the target of an atomic publish
	Partition int64  // -1 if the line names none
	Expect    int64  // the offset that the record must get, or -1 for any
}

// PartitionIn returns the partition that l names for a topic, or -1. The partition that a record had in another topic
// may not exist in this one, or may not be that of its key.
func (l *Line) PartitionIn(topic string) int64 {
	if len(l.Topic) > 0 && string(l.Topic) != topic {
		return -1
	}
	return l.Partition
}

// Decoder reads records to publish. It refuses unknown members, and ignores those that the broker sets in a Record or
// a dead record.
type Decoder struct {
	Defaults   batch.Record // for members that a line lacks, except the body; a line adds its headers to these
	HeadersMax int          // the most headers of one record; 0 means no limit

	scanner
	line      Line
	key, body bytesMember
}

// bytesMember is the pair of members NAME and NAME_base64.
type bytesMember struct {
	present      bool // NAME is there, even if it is null
	text, binary []byte
}

// IsBlank reports whether a line has only white space. Readers of JSON lines skip such a line, but count it.
func IsBlank(line []byte) bool { return len(bytes.TrimSpace(withoutMarks(line))) == 0 }

// withoutMarks removes the byte order marks that a line begins with where files were joined.
func withoutMarks(line []byte) []byte { return bytes.TrimLeft(line, "\ufeff") }

// Decode reads one object. The result shares memory with text, and is valid until the next call.
func (d *Decoder) Decode(text []byte) (*Line, error) {
	err := guard.Decode(guard.JSON, func() error { return d.decodeLine(text) })
	if guard.Panicked(err) { // the panic may have left the buffers in any state
		*d = Decoder{Defaults: d.Defaults, HeadersMax: d.HeadersMax}
	}
	return &d.line, err
}

func (d *Decoder) decodeLine(text []byte) error {
	d.begin(withoutMarks(text))
	l := &d.line
	headers := append(d.line.Headers[:0], d.Defaults.Headers...)
	*l = Line{Record: d.Defaults, Partition: -1, Expect: -1}
	d.key = bytesMember{}
	d.body = bytesMember{}
	l.Headers = headers

	if d.beginsRecord() {
		d.object(d.member)
	}
	l.Key = d.either("key", &d.key, l.Key)
	l.Body = d.either("body", &d.body, []byte{}) // a missing body is empty; nil would be a tombstone
	return d.end()
}

// member reads the value of one member of a record's object. An error gets the member's name as its prefix.
func (d *Decoder) member(name []byte) {
	switch l := &d.line; string(name) {
	case "key":
		d.key.present, d.key.text = true, d.textOrNull()
	case "key_base64":
		d.key.binary = d.binary()
	case "body":
		d.body.present, d.body.text = true, d.textOrNull()
	case "body_base64":
		d.body.binary = d.binary()
	case "headers":
		d.headers()
		return // addHeader names the header in its errors
	case "ttl":
		parseInto(d, &l.TTL, ParseTTL)
	case "event_time":
		parseInto(d, &l.EventTime, ParseEventTime)
	case "topic":
		l.Topic = d.textOrNull()
	case "partition":
		l.Partition = d.natural(math.MaxInt32)
	case "expect_offset":
		l.Expect = d.natural(math.MaxInt64)
	case "handle", "offset", "time", "publisher", "publisher_spki", "policy_version",
		"attempts", "died", "reason", "dead_letter":
		// These members, gone and origin are in the output of a read. They are skipped, so that it can be published again.
		d.scalar()
	case "gone":
		d.skipBool()
	case "origin":
		if !d.null() {
			d.object(func([]byte) { d.scalar() })
		}
	default:
		d.fail(fmt.Errorf(`unknown field %.64q; a record looks like {"key":"K","body":"TEXT"}`, name))
		return
	}

	if d.err != nil {
		d.err = fmt.Errorf("%s: %w", name, d.err)
	}
}

// scalarBytesMax limits a time or a duration, which the error of its parser may repeat.
const scalarBytesMax = 128

// parseInto parses a scalar, unless it is null or empty.
func parseInto[T any](d *Decoder, v *T, parse func(string) (T, error)) {
	text := d.scalar()
	if len(text) > scalarBytesMax {
		d.fail(fmt.Errorf("it has %d bytes; at most %d are allowed", len(text), scalarBytesMax))
	} else if len(text) > 0 {
		var err error
		*v, err = parse(string(text))
		d.fail(err)
	}
}

// binary reads base64. For null it returns nil.
func (d *Decoder) binary() []byte {
	text := d.textOrNull()
	if text == nil {
		return nil
	}

	start := len(d.buf)
	buf, err := base64.StdEncoding.AppendDecode(d.buf, text)
	d.fail(err)
	d.buf = buf
	if len(buf) == start {
		return []byte{} // not nil, which stands for null
	}
	return buf[start:]
}

// either returns the value of NAME or NAME_base64. It returns nil if NAME is null, and fallback if both are missing.
func (d *Decoder) either(name string, m *bytesMember, fallback []byte) []byte {
	switch {
	case m.text != nil && m.binary != nil:
		d.fail(errors.New(name + ": give it as text or as base64, not both"))
	case m.text != nil:
		return m.text
	case m.present || m.binary != nil:
		return m.binary
	}
	return fallback
}

// headers reads a list of Header, or the shorter {"NAME": "VALUE", ...}.
func (d *Decoder) headers() {
	if d.peek() == '{' {
		d.object(func(name []byte) { d.addHeader(batch.Header{Name: string(name), Value: d.textOrNull()}) })
	} else if !d.null() {
		d.list('[', ']', func() { d.addHeader(d.header()) })
	}
}

func (d *Decoder) addHeader(h batch.Header) {
	if d.err != nil {
		d.err = fmt.Errorf("header %.64q: %w", h.Name, d.err)
	}
	d.line.Headers = append(d.line.Headers, h)
	if n := len(d.line.Headers); d.HeadersMax > 0 && n > d.HeadersMax {
		d.fail(&batch.LimitError{What: "headers", Got: n, Max: d.HeadersMax})
	}
}

func (d *Decoder) header() (h batch.Header) {
	var value bytesMember
	d.object(func(name []byte) {
		switch string(name) {
		case "name":
			h.Name = string(d.textOrNull())
		case "value":
			value.present, value.text = true, d.textOrNull()
		case "value_base64":
			value.binary = d.binary()
		default:
			d.fail(fmt.Errorf(`unknown field %.64q; a header looks like {"name":"N","value":"TEXT"}`, name))
		}
	})

	h.Value = d.either("value", &value, []byte{})
	return h
}

// ParseHeaders reads the value of the member "headers". It refuses more than headersMax headers.
func ParseHeaders(text string, headersMax int) (batch.Headers, error) {
	d := Decoder{HeadersMax: headersMax}
	d.begin([]byte(text))
	d.headers()
	err := d.end()
	return d.line.Headers, err
}

// ParseHeader reads NAME=VALUE, or a Header in JSON.
func ParseHeader(text string) (batch.Header, error) {
	if strings.HasPrefix(text, "{") {
		var d Decoder
		d.begin([]byte(text))
		return d.header(), d.end()
	}
	name, value, ok := strings.Cut(text, "=")
	if !ok || name == "" {
		return batch.Header{}, errors.New(`write NAME=VALUE, or JSON such as {"name":"id","value_base64":"/w=="}`)
	}
	return batch.Header{Name: name, Value: []byte(value)}, nil
}

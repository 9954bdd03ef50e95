package pubsub

import (
	"bytes"
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// FuzzJSONLines checks that pub reads every record as sub prints it.
func FuzzJSONLines(f *testing.F) {
	for _, b := range [][]byte{nil, {}, []byte("<größe>\x00\n\u2028\ufffd"), {0xff, 0}} {
		f.Add(batch.AppendRecord(nil, &batch.Record{Key: b, Body: b, TTL: math.MaxInt64,
			Headers: batch.Headers{{Name: "b", Value: b}, {}, {Name: "b", Value: b}}}))
	}

	for _, ms := range []int64{0, -1, 1_789_000_000_123, time.Time{}.UnixMilli(), math.MinInt64, math.MaxInt64} {
		f.Add(batch.AppendRecord(nil, &batch.Record{EventTime: batch.EventTime(ms)}))
	}

	f.Fuzz(func(t *testing.T, blob []byte) {
		_, _ = jsonItem(1, blob, client.Record{}, &pubOptions{})
		var r batch.Record
		if c := batch.Records(blob); !c.Next(&r) {
			return
		}

		line, err := json.Marshal(MessageJSON(&client.Message{Record: client.Record(r)}))
		if err != nil {
			t.Fatal(err)
		}

		back, err := jsonItem(1, line, client.Record{}, &pubOptions{})
		if err != nil || !bytes.Equal(batch.AppendRecord(nil, &r), batch.AppendRecord(nil, (*batch.Record)(&back.record))) {
			t.Fatalf("%#v is printed as %s and read as %#v, %v", r, line, back, err)
		}
	})
}

// TestHandWrittenLines checks input that sub does not print.
func TestHandWrittenLines(t *testing.T) {
	key, empty := []byte("of the flag"), []byte{}
	for line, want := range map[string]client.Record{
		`{}`: {Key: key, Body: empty},
		`{"key":null,"body":null,"headers":null,"event_time":null}`: {},
		`{"key_base64":"","body":null,"body_base64":""}`:            {Key: empty, Body: empty},
		`{"event_time":"1970-01-01T01:00:00.005+01:00"}`:            {Key: key, Body: empty, EventTime: time.UnixMilli(5)},
		`{"headers":{"b":"","a":null,"b":"2"}}`: {Key: key, Body: empty,
			Headers: client.Headers{{Name: "b", Value: empty}, {Name: "a"}, {Name: "b", Value: []byte("2")}}},
	} {
		got, err := jsonItem(1, []byte(line), client.Record{Key: key}, &pubOptions{})
		if err != nil || !cmp.Equal(got.record, want) {
			t.Errorf("%s: %#v, %v", line, got, err)
		}
	}

	for line, want := range map[string]string{
		`{"body":"a","body_base64":"YQ=="}`:    "not both",
		`{"headers":[{"name":"a","valu":""}]}`: "valu",
		`{"headers":{"a":1}}`:                  `header "a"`,
		`{"event_time":1.5}`:                   "Unix milliseconds",
		"{\"body\":\"\xff\"}":                  "UTF-8",
	} {
		_, err := jsonItem(1, []byte(line), client.Record{}, &pubOptions{})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", line, err, want)
		}
	}
}

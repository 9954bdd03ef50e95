package recordjson_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// FuzzEncoder: Encoder writes what package json makes of a Record, and both package json and Decoder read it back.
func FuzzEncoder(f *testing.F) {
	for c := range 256 {
		f.Add([]byte(strings.Repeat("x", c%19)+string([]byte{byte(c)})+"1234"), int64(c)<<(c%56))
	}

	f.Add([]byte("{\"ä\":\"\u2028😀\ufffd<\\\"}"), int64(-1))
	f.Add([]byte("x"+strings.Repeat("😀", 7_000)), int64(0))
	f.Add(bytes.Repeat([]byte{0x80}, 25_000), int64(0))
	f.Fuzz(func(t *testing.T, b []byte, ms int64) {
		r := batch.Record{Key: b, Body: b, Headers: batch.Headers{{Name: "a\n", Value: b}, {}}, TTL: time.Second,
			EventTime: batch.EventTime(ms)}
		meta := batch.Meta{TimeMs: 5, Publisher: "p", PolicyVersion: 2, Origin: &batch.Origin{Topic: "o"}}
		e := recordjson.Encoder{Drain: bytes.Clone}
		e.Begin("t", 3, &meta)
		got := append(e.Append([]byte("{"), 7, &r), "}\n"...)
		var want bytes.Buffer
		oracle := json.NewEncoder(&want)
		oracle.SetEscapeHTML(false)
		if err := oracle.Encode(recordjson.Of("t", 3, 7, &meta, &r)); err != nil || want.String() != string(got) {
			t.Fatalf("got %swant %s%v", got, &want, err)
		}

		var read recordjson.Record
		if err := json.Unmarshal(got, &read); err != nil || read.Body.String()+string(read.BodyBase64) != string(b) {
			t.Fatalf("package json reads %s as %+v, %v", got, read, err)
		}

		line, err := new(recordjson.Decoder).Decode(got)
		if err != nil || !bytes.Equal(batch.AppendRecord(nil, &line.Record), batch.AppendRecord(nil, &r)) {
			t.Fatalf("%s is read as %+v, %v", got, line, err)
		}
	})
}

// FuzzDecoder: Decoder accepts only JSON, and reads the body as package json does.
func FuzzDecoder(f *testing.F) {
	for _, line := range []string{` { "body" : "\ud83d\ude00\/\u00e4" , "headers":{"a":null} } `, `{"body":"\ud83d"}`,
		`{"body":"a",}`, `{"offset":01}`, "{\"body\":\"\t\"}", `{"body":"\`, `{"body":"\x"}`, `{"body":nul}`, "{}\x00"} {
		f.Add([]byte(line))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		line, err := new(recordjson.Decoder).Decode(text)
		if err != nil {
			return
		}
		var want struct{ Body *string }
		if err := json.Unmarshal(text, &want); err != nil || want.Body != nil && *want.Body != string(line.Body) {
			t.Fatalf("%q has the body %q; %v", text, line.Body, err)
		}
	})
}

func TestDecoderBoundsMemory(t *testing.T) {
	d := recordjson.Decoder{HeadersMax: 2}
	line, err := d.Decode([]byte(`{"headers":[{},{},{},{},{}]}`))
	if _, ok := errors.AsType[*batch.LimitError](err); !ok || len(line.Headers) > 3 {
		t.Errorf("%d headers, %v", len(line.Headers), err)
	}
	text := []byte(`{"key_base64":"/w==","body":"{\"a\":1}"}`)
	if n := testing.AllocsPerRun(10, func() { _, err = d.Decode(text) }); n > 0 || err != nil {
		t.Errorf("%v allocations, %v", n, err)
	}
}

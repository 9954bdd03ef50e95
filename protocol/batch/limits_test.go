package batch_test

import (
	"bytes"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

func small() batch.Limits {
	return batch.Limits{RecordBytes: 100, Records: 4, Bytes: 300}
}

func headers(n, bytesEach int) (hs batch.Headers) {
	for i := range n {
		hs = append(hs, batch.Header{Name: strconv.Itoa(i), Value: []byte(strings.Repeat("v", bytesEach-1))})
	}
	return hs
}

// TestLimits is P-09 for sizes and counts: each limit holds to the byte, for the broker (Scan) and for the client
// (Check), with an error that names it.
func TestLimits(t *testing.T) {
	body := func(n int) batch.Record { return batch.Record{Body: make([]byte, n)} }
	for _, c := range []struct {
		name, what string
		rs         []batch.Record
	}{
		{"key of 94", "", []batch.Record{{Key: make([]byte, 94)}}},
		{"key of 95", "record bytes", []batch.Record{{Key: make([]byte, 95)}}},
		{"18 headers", "", []batch.Record{{Headers: headers(18, 1)}}},
		{"25 headers", "record bytes", []batch.Record{{Headers: headers(25, 1)}}},
		{"record of 100", "", []batch.Record{body(94)}}, // array, nil, nil, bin8 head of 2, body, nil
		{"record of 101", "record bytes", []batch.Record{body(95)}},
		{"4 records", "", []batch.Record{body(1), body(1), body(1), body(1)}},
		{"5 records", "batch records", []batch.Record{body(1), body(1), body(1), body(1), body(1)}},
		{"300 bytes", "", []batch.Record{body(94), body(94), body(94)}},
		{"306 bytes", "batch bytes", []batch.Record{body(94), body(94), body(94), body(0)}},
	} {
		_, err := batch.Scan(blobOf(c.rs...), small())
		checkLimit(t, c.name+", scan", err, c.what)
		if len(c.rs) > 1 {
			continue
		}
		lim := small()
		checkLimit(t, c.name+", check", batch.Check(&c.rs[0], &lim), c.what)
	}
}

func checkLimit(t *testing.T, name string, err error, what string) {
	t.Helper()
	if what == "" {
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		return
	}
	e, ok := errors.AsType[*batch.LimitError](err)
	if !ok || e.What != what || e.Got <= e.Max || !strings.Contains(e.Error(), what) {
		t.Errorf("%s: %v, want the limit of %s", name, err, what)
	}
}

// TestCheckFaults is what a client refuses before it sends.
func TestCheckFaults(t *testing.T) {
	lim := batch.DefaultLimits()
	for _, c := range []struct {
		r    batch.Record
		want error
	}{
		{batch.Record{Headers: batch.Headers{{"a", []byte("\xff")}}}, nil},
		{batch.Record{Headers: batch.Headers{{"\xff", []byte("")}}}, codec.ErrUTF8},
		{batch.Record{Headers: batch.Headers{{"a", []byte("1")}, {"b", []byte("1")}, {"a", []byte("2")}}}, nil},
	} {
		if err := batch.Check(&c.r, &lim); !errors.Is(err, c.want) {
			t.Errorf("%v: %v", c.r.Headers, err)
		}
		if _, err := batch.Scan(blobOf(c.r), lim); !errors.Is(err, c.want) {
			t.Errorf("scan of %v: %v", c.r.Headers, err)
		}
	}
}

// TestLargestRecord checks that the default limits take one record of a whole batch, and no byte more.
func TestLargestRecord(t *testing.T) {
	lim := batch.DefaultLimits()
	for extra, ok := range map[int]bool{0: true, 1: false} {
		r := batch.Record{Body: make([]byte, 8<<20-9+extra)} // array, nil, nil, bin32 head of 5, body, nil
		_, err := batch.Scan(blobOf(r), lim)
		if (err == nil) != ok || (batch.Check(&r, &lim) == nil) != ok {
			t.Errorf("record of %d: %v", len(blobOf(r)), err)
		}
	}
}

// TestRecordLen checks that the bound holds and is tight.
func TestRecordLen(t *testing.T) {
	for _, r := range []batch.Record{{}, {Key: []byte{}}, {Key: []byte("k"), Body: make([]byte, 256)},
		{Headers: headers(20, 300), Body: make([]byte, 70000), TTL: 1 << 62, EventTime: time.Now()}} {
		if got, want := batch.MaxRecordLen(&r), len(blobOf(r)); got < want || got > want+32+10*len(r.Headers) {
			t.Errorf("%d for a record of %d", got, want)
		}
	}
}

// TestTimeToLive checks how a time to live is rounded, and that Scan takes none that a reader cannot hold.
func TestTimeToLive(t *testing.T) {
	const longest = 9223372036854 * time.Millisecond
	for d, want := range map[time.Duration]time.Duration{0: 0, -1: 0, 1: time.Millisecond,
		time.Millisecond: time.Millisecond, 1500 * time.Microsecond: 2 * time.Millisecond, longest: longest,
		1<<63 - 1: longest} {
		c := batch.Records(blobOf(batch.Record{TTL: d}))
		var r batch.Record
		if !c.Next(&r) || r.TTL != want {
			t.Errorf("%v becomes %v, want %v: %v", d, r.TTL, want, c.Err())
		}
	}

	for _, text := range []string{"94c0c0c400cf000008637bd05af7", "94c0c0c400cfffffffffffffffff", "94c0c0c40000"} {
		if _, err := batch.Scan(raw(t, text), batch.DefaultLimits()); !errors.Is(err, codec.ErrRange) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// TestKeyIsAKey checks that an empty key is still a key.
func TestKeyIsAKey(t *testing.T) {
	var r batch.Record
	c := batch.Records(blobOf(batch.Record{Key: []byte{}}, batch.Record{}))
	c.Next(&r)
	if r.Key == nil {
		t.Error("an empty key became none")
	}
	c.Next(&r)
	if r.Key != nil {
		t.Error("no key became an empty one")
	}
}

// TestReusedRecord checks that nothing of a record stays in the next.
func TestReusedRecord(t *testing.T) {
	blob := blobOf(batch.Record{Key: []byte("k"), Headers: batch.Headers{{"a", []byte("1")}, {"b", []byte("2")}},
		Body: []byte("x"), TTL: time.Second, EventTime: time.Now()},
		batch.Record{}, batch.Record{Headers: batch.Headers{{"c", []byte("3")}}})
	c := batch.Records(blob)
	var r batch.Record
	c.Next(&r)
	c.Next(&r)
	if r.Key != nil || len(r.Headers) != 0 || r.Body != nil || r.TTL != 0 || !r.EventTime.IsZero() {
		t.Errorf("%+v", r)
	}

	c.Next(&r)
	if len(r.Headers) != 1 || r.Headers.Get("c") != "3" {
		t.Errorf("%+v", r)
	}
	if !bytes.Equal(r.Body, nil) {
		t.Errorf("%+v", r)
	}
}

package batch_test

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// living makes a stored batch, appended at time 1000, of records with these times to live in ms (0 = none).
func living(base topic.Offset, ttls ...int) []byte {
	var blob []byte
	for _, ttl := range ttls {
		blob = batch.AppendRecord(blob,
			&batch.Record{Body: bytes.Repeat([]byte{byte(base)}, 50), TTL: time.Duration(ttl) * time.Millisecond})
	}
	info, err := batch.Scan(blob, batch.DefaultLimits())
	if err != nil {
		panic(err)
	}
	return batch.Append(nil, &batch.Meta{Flags: info.Flags, Partition: 1, BaseOffset: base, Count: info.Count,
		TimeMs: 1000, MinTTLMs: info.MinTTLMs, Publisher: "p"}, blob)
}

func TestDrop(t *testing.T) {
	forever := living(0, 0, 0)
	brief := living(2, 10, 5)
	mixed := living(4, 10, 0, 5)
	long := living(7, 100)
	join := func(bs ...[]byte) []byte { return bytes.Join(bs, nil) }
	all := join(brief, forever, brief, mixed, long, brief)

	for _, c := range []struct {
		now     int64
		want    []byte
		records uint32
	}{
		{500, all, 12},  // a clock behind the leader's
		{1009, all, 12}, // 5 ms ones have expired, each beside one of 10 ms
		{1010, join(forever, mixed, long), 6},
		{1099, join(forever, mixed, long), 6},
		{1100, join(forever, mixed), 5},
	} {
		got, records, err := batch.RemoveExpired(bytes.Clone(all), c.now)
		if err != nil || !bytes.Equal(got, c.want) || records != c.records {
			t.Errorf("at %d: %d bytes, %d records, %v; want %d, %d", c.now, len(got), records, err, len(c.want),
				c.records)
		}
	}

	if got, records, err := batch.RemoveExpired(bytes.Clone(brief), 1010); err != nil || len(got) != 0 ||
		records != 0 {
		t.Errorf("nothing should be left: %d bytes, %d records, %v", len(got), records, err)
	}
}

// TestDropUnwanted: what was moved from a topic that the reader must not see is left out, whatever else is in it.
func TestDropUnwanted(t *testing.T) {
	records := living(0, 0)
	moved := func(from string) []byte {
		var b batch.Batch
		if _, err := batch.Parse(records, &b); err != nil {
			t.Fatal(err)
		}
		b.Origin = &batch.Origin{Topic: from, Publisher: "q", Reason: "r"}
		return batch.Append(nil, &b.Meta, b.Records)
	}

	secret := func(topic []byte) bool { return string(topic) == "secret" }
	all := bytes.Join([][]byte{moved("secret"), records, moved("open"), moved("secret")}, nil)
	got, gaps, err := batch.RemoveByOrigin(bytes.Clone(all), secret, nil)
	want := bytes.Join([][]byte{records, moved("open")}, nil)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes and %v, want %d bytes", len(got), err, len(want))
	}
	if len(gaps) != 2 || gaps[0].Position != 0 || gaps[1].Position != len(want) || gaps[1].End != 1 {
		t.Errorf("got the gaps %+v, want one record before and one after the remaining %d bytes", gaps, len(want))
	}
	if _, _, err := batch.RemoveByOrigin(all[:len(all)-1], secret, nil); !errors.Is(err, batch.ErrShort) {
		t.Errorf("a cut batch: got %v, want ErrShort", err)
	}
}

// TestDropDamaged: batches are checked before they are dropped; the receiver checks the others.
func TestDropDamaged(t *testing.T) {
	b := living(0, 5)
	b[len(b)-1] ^= 1
	if _, _, err := batch.RemoveExpired(b, 2000); !errors.Is(err, batch.ErrCorrupt) {
		t.Errorf("a damaged batch was left out: %v", err)
	}
	if _, _, err := batch.RemoveExpired(living(0, 5)[:30], 2000); !errors.Is(err, batch.ErrShort) {
		t.Errorf("half a batch: %v", err)
	}
}

func TestDropAllocates(t *testing.T) {
	b := bytes.Join([][]byte{living(0, 0, 0), living(2, 100, 0), living(4, 0)}, nil)
	if n := testing.AllocsPerRun(1000, func() { _, _, _ = batch.RemoveExpired(b, 1050) }); n != 0 {
		t.Errorf("%v allocations, want 0", n)
	}
}

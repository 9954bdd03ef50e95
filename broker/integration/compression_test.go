package integration

import (
	"bytes"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// compressedBlob returns a compressed blob of equal records.
func compressedBlob(records, bodyBytes int) []byte {
	one := batch.AppendRecord(nil, &batch.Record{Body: make([]byte, bodyBytes)})
	blob, _ := new(batch.Compressor).Append(nil, bytes.Repeat(one, records))
	return blob
}

// TestCompressedDelivery: a client with compression gets the blobs as they came. Any other gets them unpacked, in
// frames that do not grow beyond the usual size.
func TestCompressedDelivery(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	plain, zstd := n.Dial(t, "c"), n.Connect(t, n.PKI.Client("c"))
	zstd.Hello(protocol.FeatureZstd)
	if !slices.Contains(zstd.Welcome.Features, protocol.FeatureZstd) {
		t.Errorf("features %q", zstd.Welcome.Features)
	}

	const count = 500 // more than the smallest blob has bytes
	var sent, unpacked [][]byte
	for i, size := range []int{1, 0, 2, 200, 201, 202, 3, 203} {
		blob := compressedBlob(count, size)
		records, _ := batch.Unpack(blob)
		if size > 0 && size < 10 {
			blob = records
		}

		sent, unpacked = append(sent, blob), append(unpacked, records)
		if m := zstd.Request(&protocol.Publish{Batches: []protocol.PublishBatch{{Topic: "t", Sequence: uint64(i * count),
			Count: count, Records: blob}}}); m.Kind() != protocol.KindPublished {
			t.Fatalf("%#v", m)
		}
	}

	for r, want := range map[*brokertest.Raw][][]byte{zstd: sent, plain: unpacked} {
		r.Request(&protocol.Subscribe{Sub: 1, Patterns: []string{"t"}, Start: protocol.StartEarliest,
			CreditBytes: 1 << 30, CreditRecords: 1 << 30})
		for len(want) > 0 {
			part := r.Receive().(*protocol.Deliver).Parts[0]
			var b batch.Batch
			var err error
			for rest := part.Batches; len(rest) > 0; want = want[1:] {
				if rest, err = batch.Parse(rest, &b); err != nil || !bytes.Equal(b.Records, want[0]) {
					t.Fatalf("batch at %d has %d bytes, want %d: %v", b.BaseOffset, len(b.Records), len(want[0]), err)
				}
				part.Records -= b.Count
			}

			if part.Next != int64(b.End()) || part.Records != 0 || len(part.Batches) > 256<<10 {
				t.Fatalf("%d bytes up to %d: next %d, %d records too many", len(part.Batches), b.End(), part.Next, part.Records)
			}
		}
	}
}

// TestCompressionEvadesNoLimit sends small frames that exceed a limit only when they are unpacked.
func TestCompressionEvadesNoLimit(t *testing.T) {
	n := limited(t, func(l *session.Limits) {
		l.RecordBytes = 20_000
		l.BatchBytes = 40_000
		l.WindowBytes = 40_000
		l.InFlightBytes = 1_500_000
	})

	r := n.Dial(t, "c")
	publish := func(atomic bool, batches, records, bodyBytes int) protocol.Message {
		m := &protocol.Publish{Atomic: atomic}
		for i := range batches {
			m.Batches = append(m.Batches, protocol.PublishBatch{Topic: strconv.Itoa(i), Count: uint32(records),
				Records: compressedBlob(records, bodyBytes)})
		}
		return r.Request(m)
	}

	reached(t, n, publish(false, 1, 1, 20_000), protocol.CodeTooLarge, "record_bytes")
	reached(t, n, publish(false, 60, 3, 10_000), protocol.CodeOverloaded, "in_flight_bytes")
	for name, m := range map[string]protocol.Message{"batch": publish(false, 1, 4, 10_000),
		"atomic": publish(true, 2, 3, 10_000), "frame": publish(false, 40, 3, 10_000)} {
		if brokertest.Code(m) != protocol.CodeTooLarge {
			t.Errorf("%s: %#v", name, m)
		}
	}

	one := compressedBlob(1, 100)
	for _, m := range []protocol.Message{
		&protocol.Schedule{Topic: "t", Records: one},
		&protocol.Request{Topic: "t", TimeoutMs: 1000, Record: one},
		&protocol.Publish{Batches: []protocol.PublishBatch{{Topic: "t", Count: 2, Records: one}}},
		&protocol.Publish{Batches: []protocol.PublishBatch{{Topic: "t", Count: 1, Records: one[:len(one)-1]}}},
	} {
		if answer := r.Request(m); brokertest.Code(answer) != protocol.CodeInvalid {
			t.Errorf("%v: %#v", m.Kind(), answer)
		}
	}
}

// TestCompressedStoppedMember: one read finds 7 MiB of records, but a member that does not read gets only as many of
// them as fit its outbox.
func TestCompressedStoppedMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		r, blob := n.Dial(t, "c"), compressedBlob(1, 256<<10)
		for i := range uint64(28) {
			r.Request(&protocol.Publish{Batches: []protocol.PublishBatch{{Topic: "t", Sequence: i, Count: 1, Records: blob}}})
		}

		spec := client.GroupSpec{Topics: []string{"t"}}
		if _, err := dial(t, n, "c").Groups().Create(t.Context(), "g", spec, client.Earliest()); err != nil {
			t.Fatal(err)
		}

		r.Send(&protocol.Consume{Sub: 1, Group: "g", Member: [16]byte{1}, Window: 100})
		time.Sleep(time.Second)
		if sent := counted(t, n, "waxwing_delivered_bytes_total", ""); sent == 0 || sent > 3<<20 {
			t.Errorf("%.0f bytes wait for the member", sent)
		}
	})
}

package topicrestore

import (
	"bytes"
	"compress/gzip"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/batch/kafkacodec"
)

func TestFramerLimitsEachFrameAndAllTogether(t *testing.T) {
	const batches = 400
	b := &batch.Batch{Meta: batch.Meta{Count: 1}, Raw: make([]byte, 64<<10)}

	for _, partitions := range []int{1, 100} {
		waiting := 0
		f := framer{open: make([]frame, partitions)}
		f.send = func(_ uint32, full frame) bool {
			if len(full.batches)*batch.ImportSize(b) > protocol.ImportBytes {
				t.Fatalf("a frame has %d batches, which is too large", len(full.batches))
			}

			waiting -= len(full.batches)
			return true
		}

		for i := range batches {
			waiting++
			err := f.add(uint32(i%partitions), b)
			if err != nil || waiting*len(b.Raw) > gatheredBytesMax {
				t.Fatalf("with %d partitions, %d batches wait in memory: %v", partitions, waiting, err)
			}
		}

		f.flushAll()
		if waiting != 0 {
			t.Errorf("with %d partitions, %d batches were not sent", partitions, waiting)
		}
	}
}

func TestBrokerAcceptsTheBatchOfAKafkaProducer(t *testing.T) {
	body := bytes.Repeat([]byte("x"), 1000)
	want := batch.AppendRecord(nil, &batch.Record{Body: body, EventTime: batch.EventTime(1_700_000_000_000)})

	// The record has a length of 1,007, no key, a value of 1,000 bytes and no headers.
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, _ = w.Write([]byte("\xde\x0f\x00\x00\x00\x01\xd0\x0f" + string(body) + "\x00"))
	_ = w.Close()

	records := batch.KafkaRecords{Codec: kafkacodec.Gzip, BaseTimeMs: 1_700_000_000_000, Compressed: compressed.Bytes()}
	blob, _ := records.Append(nil, len(want))
	stored := batch.Batch{Count: 1, Publisher: "p", Records: blob}
	stored.Raw = batch.Append(nil, &stored.Meta, blob)

	f := framer{open: make([]frame, 1)}
	if err := f.add(0, &stored); err != nil {
		t.Fatal(err)
	}

	var sent batch.Batch
	if _, err := batch.Parse(f.open[0].batches[0], &sent); err != nil {
		t.Fatal(err)
	}
	if _, err := (&batch.Import{From: "t", To: "t", Limits: batch.DefaultLimits()}).Header(&sent); err != nil {
		t.Errorf("the broker refuses it: %v", err)
	}
	if got, err := batch.Unpack(sent.Records); !bytes.Equal(got, want) || !batch.IsCompressed(sent.Records) {
		t.Errorf("got %d bytes for other records: %v", len(sent.Records), err)
	}
}

package batch_test

import (
	"bytes"
	"encoding/hex"
	"errors"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/batch/kafkacodec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// kafkaBlob is a stored blob of codec 2, which every later release must read. It has three records in snappy.
const kafkaBlob = "c102000000ba020000018bcfe5680000000031" +
	"9c011c66000000026150789a010030020268027666000202026250799a01000d341404040263507a9a0100100202680276" +
	""

func kafkaBlobRecords() (blob []byte) {
	for i := range 3 {
		blob = batch.AppendRecord(blob, &batch.Record{
			Key:       []byte{'a' + byte(i)},
			Headers:   batch.Headers{{Name: "h", Value: []byte("v")}},
			Body:      bytes.Repeat([]byte{'x' + byte(i)}, 40),
			EventTime: batch.EventTime(1_700_000_000_000 + int64(i)),
		})
	}
	return blob
}

func TestStoredKafkaBlobUnpacks(t *testing.T) {
	blob, _ := hex.DecodeString(kafkaBlob)
	want := kafkaBlobRecords()
	if got, err := batch.Unpack(blob); !bytes.Equal(got, want) || batch.UnpackedLen(blob) != len(want) {
		t.Errorf("got %x, want %x: %v", got, want, err)
	}

	records, _ := batch.ParseKafka(blob)
	if again, _ := records.Append(nil, len(want)); !bytes.Equal(again, blob) {
		t.Errorf("the blob is now encoded as %x", again)
	}

	for end := range len(blob) {
		if _, err := batch.Unpack(blob[:end]); end > 0 && err == nil {
			t.Errorf("the first %d bytes unpack", end)
		}
	}
}

func TestClientMayNotSendAKafkaBlob(t *testing.T) {
	blob, _ := hex.DecodeString(kafkaBlob)
	_, _, err := batch.ScanLenient(blob, batch.DefaultLimits())
	if _, ok := errors.AsType[*batch.FormatError](err); !ok {
		t.Errorf("a publish gets %v", err)
	}

	convert := batch.Import{From: "a", To: "a", Limits: batch.DefaultLimits()}
	if _, err := convert.Header(&batch.Batch{Count: 3, Records: blob}); err == nil {
		t.Error("an import accepts it")
	}
}

func TestKafkaBlobStaysWithinTheRatio(t *testing.T) {
	records := batch.KafkaRecords{Codec: kafkacodec.Zstd, Compressed: make([]byte, 100)}
	blob, _ := records.Append(nil, 1<<20)
	parsed, _ := batch.ParseKafka(blob)
	if batch.UnpackedLen(blob) != 1<<20 || len(parsed.Compressed) != 100 {
		t.Errorf("a blob of %d bytes has %d compressed and %d unpacked bytes", len(blob), len(parsed.Compressed),
			batch.UnpackedLen(blob))
	}
}

func TestRemovalRewritesAKafkaBlob(t *testing.T) {
	blob, _ := hex.DecodeString(kafkaBlob)
	stored := batch.Append(nil, &batch.Meta{Count: 3, Publisher: "p"}, blob)

	remover := batch.Remover{NextRemoved: func(at topic.Offset) topic.Offset {
		if at <= 1 {
			return 1
		}
		return 3
	}}
	rewritten, err := remover.Append(nil, stored)
	if err != nil || !batch.HasKafka(stored) || batch.HasKafka(rewritten) {
		t.Fatalf("the rewritten batch still has Kafka's encoding: %v", err)
	}

	var b batch.Batch
	if _, err := batch.Parse(rewritten, &b); err != nil {
		t.Fatal(err)
	}

	var keys []string
	err = b.Each(func(_ topic.Offset, r *batch.Record, _ []byte) bool {
		keys = append(keys, string(r.Key))
		return true
	})
	if !slices.Equal(keys, []string{"a", "c"}) {
		t.Errorf("the keys %q are left: %v", keys, err)
	}
}

func FuzzUnpackKafka(f *testing.F) {
	blob, _ := hex.DecodeString(kafkaBlob)
	f.Add(blob[2:])
	f.Fuzz(func(t *testing.T, rest []byte) {
		blob := append([]byte{0xc1, 2}, rest...)
		if plain, err := batch.Unpack(blob); err == nil && len(plain) != batch.UnpackedLen(blob) {
			t.Errorf("it unpacks to %d bytes, but says %d", len(plain), batch.UnpackedLen(blob))
		}
	})
}

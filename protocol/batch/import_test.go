package batch_test

import (
	"bytes"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func importHeader(m batch.Meta, records []byte) (batch.Meta, error) {
	convert := batch.Import{From: "old", To: "new", Limits: batch.DefaultLimits()}
	return convert.Header(&batch.Batch{Meta: m, Records: records})
}

func TestImportMarksEveryOrigin(t *testing.T) {
	restored := batch.Origin{Topic: "new", Publisher: "first", Reason: "restored"}
	dead := func(reason string) *batch.Origin {
		return &batch.Origin{Topic: "jobs", Offset: 7, Publisher: "first", Reason: reason, Count: 3}
	}

	for name, c := range map[string]struct {
		publisher    string
		origin, want *batch.Origin
	}{
		"published":      {"first", nil, &restored},
		"scheduled":      {"first", &batch.Origin{Topic: "old", Publisher: "first", Reason: "scheduled"}, &restored},
		"restored twice": {"importer", &batch.Origin{Topic: "old", Publisher: "first", Reason: "restored"}, &restored},
		"without topic":  {"forger", &batch.Origin{Publisher: "first", Reason: "scheduled"}, &restored},
		"dead":           {"worker", dead("bad"), dead("restored: bad")},
		"dead, twice":    {"importer", dead("restored: bad"), dead("restored: bad")},
		"longest reason": {"worker", dead(strings.Repeat("😀", 256)), dead("restored: " + strings.Repeat("😀", 253))},
	} {
		claimed := batch.Meta{Count: 1, Publisher: c.publisher, Origin: c.origin, Producer: [16]byte{1}, Epoch: 2}

		got, err := importHeader(claimed, batch.AppendRecord(nil, &batch.Record{}))
		if err != nil || !reflect.DeepEqual(got, batch.Meta{Count: 1, Origin: c.want}) {
			t.Errorf("%s: got %+v with %+v, %v; want only the origin %+v", name, got, got.Origin, err, c.want)
		}
	}
}

func TestImportDerivesFlagsFromTheRecords(t *testing.T) {
	record := batch.AppendRecord(nil, &batch.Record{Key: []byte("k"), TTL: time.Second, EventTime: time.UnixMilli(5)})

	for name, c := range map[string]struct{ claimed, want batch.Meta }{
		"lies": {batch.Meta{Count: 1, Flags: batch.KnownFlags, MinTTLMs: 1, MaxEventMs: 1},
			batch.Meta{Count: 1, Flags: batch.HasKeys | batch.HasTTL | batch.HasEventTime, MinTTLMs: 1000, MaxEventMs: 5}},
		"switched off": {batch.Meta{Count: 1}, batch.Meta{Count: 1, Flags: batch.HasKeys}},
	} {
		got, err := importHeader(c.claimed, record)
		got.Origin = nil
		if err != nil || got != c.want {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, c.want)
		}
	}
}

func TestImportRefusesRecordsThatDoNotFitTheirHeader(t *testing.T) {
	one := batch.AppendRecord(nil, &batch.Record{})

	for name, b := range map[string]batch.Batch{
		"too few":         {Meta: batch.Meta{Count: 2}, Records: one},
		"too many":        {Meta: batch.Meta{Count: 2, Removed: "\x00\x01"}, Records: bytes.Repeat(one, 2)},
		"no record":       {Meta: batch.Meta{Count: 1}, Records: []byte("garbage")},
		"record in a gap": {Meta: batch.VoidMeta(1), Records: one},
		"gap too wide":    {Meta: batch.VoidMeta(math.MaxUint32)},
		"batch too wide":  {Meta: batch.Meta{Count: 1<<20 + 1, Removed: batch.VoidMeta(1 << 20).Removed}, Records: one},
	} {
		if _, err := importHeader(b.Meta, b.Records); err == nil {
			t.Errorf("%s: the batch was accepted", name)
		}
	}
}

func TestImportAcceptsWhatCompactionLeaves(t *testing.T) {
	var plain []byte
	for i := range 200 {
		plain = batch.AppendRecord(plain, &batch.Record{Key: []byte{byte(i)}, Body: []byte("the same text again")})
	}
	packed, _ := new(batch.Compressor).Append(nil, plain)

	for compressed, blob := range map[bool][]byte{false: plain, true: packed} {
		remover := batch.Remover{NextRemoved: func(at topic.Offset) topic.Offset { return at | 7 }}
		stored, err := remover.Append(nil, batch.Append(nil, &batch.Meta{Count: 200}, blob))
		if err != nil {
			t.Fatal(err)
		}

		var b batch.Batch
		_, err = batch.Parse(stored, &b)
		if err != nil || batch.IsCompressed(b.Records) != compressed {
			t.Fatalf("compaction has not left a batch with compressed = %v: %v", compressed, err)
		}

		got, err := importHeader(b.Meta, b.Records)
		if err != nil || got.Len() != 175 {
			t.Errorf("compressed %v: got %d records, %v; want 175", compressed, got.Len(), err)
		}
	}
}

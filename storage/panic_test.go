package storage_test

import (
	"math"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// repacked returns a batch that is unpacked for its digest. A client can send records of that form, too.
func repacked(t *testing.T) storage.Batch {
	const count = 10
	var b batch.Batch
	_, err := batch.Parse(stored(1, 0, count, 1, 1).Raw, &b)
	check(t, err)

	var plain []byte
	for range count {
		plain = batch.AppendRecord(plain, &batch.Record{Body: make([]byte, 1000)})
	}
	blob, _ := new(batch.Compressor).Append(nil, plain)

	removeFirst := batch.Remover{NextRemoved: func(at topic.Offset) topic.Offset { return min(at, 1) * math.MaxInt64 }}
	raw, err := removeFirst.Append(nil, batch.Append(nil, &b.Meta, blob))
	check(t, err)
	return storage.Batch{Partition: 1, Count: count, Removed: 1, TimeMs: 1, Raw: raw}
}

// A decoder need not panic every time, so a batch can have one digest when it is written, and another when it is read.
func TestPanicWhileDigestingStopsNoNode(t *testing.T) {
	for _, faulty := range []string{"write", "seal"} {
		t.Run(faulty, func(t *testing.T) {
			l, b := open(t, storage.Options{Dir: t.TempDir(), TailBytes: 1}), repacked(t)
			step := func(name string, do func()) {
				if name == faulty {
					stop := guard.Inject(guard.Zstd)
					defer stop()
				}
				do()
				flush(t, l)
			}

			before := guard.Recovered()
			step("write", func() { check(t, l.Append([]storage.Batch{b})) })
			step("seal", func() { rotate(t, l, 1, 100) })

			if _, sealed := l.Head(); !sealed || guard.Recovered() == before {
				t.Errorf("sealed = %t after %d panics, want a seal despite a panic", sealed, guard.Recovered()-before)
			}
		})
	}
}

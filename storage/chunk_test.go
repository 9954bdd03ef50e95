package storage_test

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/topic"
)

// TestManyPartitionsInChunks: batches of many partitions in any order come back, from Badger and from the tails. The
// tails use their memory and no more, also after a partition was dropped.
func TestManyPartitionsInChunks(t *testing.T) {
	const partitions, tail = 200, 100 << 10
	l := open(t, storage.Options{TailBytes: tail, QueueBytes: 512 << 10})
	random, want := rand.New(rand.NewPCG(1, 2)), map[topic.PartitionID][]byte{}
	for round := range 4 {
		dropped := topic.PartitionID(1000 + round)
		fill(t, l, dropped, 10, 100)
		for range 1000 {
			p := topic.PartitionID(1 + random.IntN(partitions))
			want[p] = append(want[p], fill(t, l, p, 1, 100)[0]...)
		}
		l.DropPartition(dropped)
		if flush(t, l); l.TailBytes() > tail || l.TailBytes() < tail-4<<10 {
			t.Errorf("%d bytes in the tails, the limit is %d", l.TailBytes(), tail)
		}
	}
	for p := range want {
		var got []byte
		var err error
		for next := topic.Offset(0); err == nil && next < l.NextOffset(p); {
			got, next, _, err = l.Read(p, next, 1000, got)
		}
		if err != nil || !bytes.Equal(got, want[p]) {
			t.Fatalf("partition %d: %d bytes, want %d: %v", p, len(got), len(want[p]), err)
		}
	}
}

package storage_test

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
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
		for i := range 1000 {
			p := topic.PartitionID(1 + random.IntN(partitions))
			want[p] = append(want[p], fill(t, l, p, 1, 100)[0]...)
			if i%200 == 0 {
				flush(t, l)
			}
		}

		l.DropPartition(dropped)
		flush(t, l)
		if l.TailBytes() > tail || l.TailBytes() < tail-4<<10 {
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

// TestLargeChunkIsNotCached: the batches of its partitions share allocations, so keeping some would keep them all.
func TestLargeChunkIsNotCached(t *testing.T) {
	l := open(t, storage.Options{TailBytes: 10 << 10})
	var last [][]byte
	for p := range topic.PartitionID(100) {
		last = fill(t, l, p+1, 1, 100)
	}

	flush(t, l)
	if l.TailBytes() != 0 {
		t.Errorf("%d bytes in the tails", l.TailBytes())
	}
	if got, err := readAll(l, 100, 0); err != nil || !bytes.Equal(got, last[0]) {
		t.Errorf("%d bytes, want %d: %v", len(got), len(last[0]), err)
	}
}

// TestQueueOfFewPartitions: their chunks are small, so Append waits at about half of the queue's size.
func TestQueueOfFewPartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, storage.Options{})
		var appendedMiB atomic.Int64
		go func() {
			for b := (storage.Batch{Partition: 1, Count: 1, Raw: make([]byte, 1<<20)}); ; b.Base++ {
				if l.Append([]storage.Batch{b}) != nil { // when the log is closed
					return
				}
				appendedMiB.Add(1)
			}
		}()

		synctest.Wait()
		if appendedMiB.Load() < 60 || appendedMiB.Load() > 64 {
			t.Errorf("Append waits after %d MiB", appendedMiB.Load())
		}
	})
}

// TestDroppedPartitionIsWritten: whether the writer runs before or after a partition is dropped, the segment has the
// same batches. Otherwise replicas would differ.
func TestDroppedPartitionIsWritten(t *testing.T) {
	var contents [2]storage.Contents
	for late := range contents {
		l := open(t, storage.Options{})
		fill(t, l, 1, 3, 100)
		fill(t, l, 2, 3, 100)
		if late == 0 {
			flush(t, l)
		}

		l.DropPartition(2)
		rotate(t, l, 1, 10)
		flush(t, l)
		contents[late] = l.Status()[0].Contents
	}

	if contents[0] != contents[1] || contents[0].Batches != 6 {
		t.Errorf("written before the drop: %+v, after it: %+v", contents[0], contents[1])
	}
}

// TestSmallBatchesShareTheirPublisher: they take less space in a segment, but come back in full, also after a restart,
// and retention counts them in full.
func TestSmallBatchesShareTheirPublisher(t *testing.T) {
	o := storage.Options{Dir: t.TempDir(), TailBytes: 1}
	l := open(t, o)
	var want []byte
	for range 50 {
		want = append(want, slices.Concat(fill(t, l, 1, 20, 10)...)...)
		flush(t, l)
	}

	if _, sizes := l.Values(1); len(sizes) != 50 || sizes[0] > len(want)/50/2 {
		t.Errorf("values of %d bytes for batches of %d bytes", sizes, len(want)/50)
	}

	check := func(when string) {
		if got, err := readAll(l, 1, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %d bytes, want %d: %v", when, len(got), len(want), err)
		}
		if low, err := l.LowOffsetBySize(1, uint64(len(want)/2)); err != nil || low < 960 || low > 1040 {
			t.Errorf("%s: half of the bytes begin at offset %d of 2000: %v", when, low, err)
		}
	}

	check("active")
	rotate(t, l, 1, 10)
	flush(t, l)
	check("sealed")
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}

	l = open(t, o)
	if err := l.RestorePartition(1, 0, 2000); err != nil {
		t.Fatal(err)
	}
	check("after a restart")
}

// TestRetentionWithLongPublishers: the limit holds even if nearly all of each batch is its publisher.
func TestRetentionWithLongPublishers(t *testing.T) {
	const count, keep = 3000, 1 << 20
	l := open(t, storage.Options{TailBytes: 1})
	m := batch.Meta{Partition: 1, Count: 1, Publisher: strings.Repeat("a", 2000)}
	var raw []byte
	for ; m.BaseOffset < count; m.BaseOffset++ {
		raw = batch.Append(nil, &m, batch.AppendRecord(nil, &batch.Record{}))
		if err := l.Append([]storage.Batch{{Partition: 1, Base: m.BaseOffset, Count: 1, Raw: raw}}); err != nil {
			t.Fatal(err)
		}
	}

	flush(t, l)
	low, err := l.LowOffsetBySize(1, keep)
	if kept := int(count-low) * len(raw); err != nil || kept < keep-50<<10 || kept > keep+300<<10 {
		t.Errorf("%d bytes are kept, the limit is %d: %v", kept, keep, err)
	}
}

// TestTailAfterBurst: a partition that had many batches does not get memory for as many again.
func TestTailAfterBurst(t *testing.T) {
	l := open(t, storage.Options{TailBytes: 1})
	fill(t, l, 1, 100, 1)
	flush(t, l)
	fill(t, l, 1, 1, 1)
	if l.TailCapacity(1) > 24 {
		t.Errorf("room for %d batches", l.TailCapacity(1))
	}
}

// A few dozen partitions in bulk get such large values that their segment is not written a second time.
func TestBulkNeedsNoSorting(t *testing.T) {
	const partitions = 60
	l := open(t, storage.Options{TailBytes: 1, GuardBytes: 1})
	for n := range topic.PartitionID(24 * partitions) {
		fill(t, l, 1+n%partitions, 1, 8000)
	}
	rotate(t, l, 1, 1)
	flush(t, l)

	check(t, l.Lead(t.Context(), storage.Keeping(l.PlanSort)))
	if names := sealedNames(l); !slices.Equal(names, []string{"1-1"}) {
		t.Errorf("the segments are %v", names)
	}
}

// Large batches go to Badger as they are, and small ones through a buffer. One write may have both kinds.
func TestLargeAndSmallValues(t *testing.T) {
	l := open(t, storage.Options{TailBytes: 1})
	var want []byte
	for _, body := range []int{10, 140_000, 10, 10, 140_000, 70_000, 70_000, 30_000, 140_000, 10} {
		want = append(want, fill(t, l, 1, 1, body)[0]...)
	}
	rotate(t, l, 1, 1)
	flush(t, l)

	for _, maxBytes := range []int{1, 256 << 10, 500_000} {
		var got []byte
		var err error
		for next := topic.Offset(0); err == nil && next < l.NextOffset(1); {
			got, next, _, err = l.Read(1, next, maxBytes, got)
		}
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("reads of %d bytes: %d bytes, want %d: %v", maxBytes, len(got), len(want), err)
		}
	}
}

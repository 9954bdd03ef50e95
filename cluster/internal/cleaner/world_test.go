package cleaner_test

import (
	"context"
	"errors"
	"slices"
	"time"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/cluster/internal/cleaner"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

const (
	partitionID    = topic.PartitionID(1)
	minAgeMs       = 60_000
	tombstoneAgeMs = 600_000
)

// world is a cleaner, a real state machine, and one partition whose segments are bytes in memory.
type world struct {
	t       rapid.TB
	machine *state.Machine
	cleaner *cleaner.Cleaner
	nowMs   int64

	active  []byte
	sealed  [][]byte
	padding uint64 // bytes of other topics in each segment
	history []published
	merges  int
	refuse  bool // merges fail
}

// published is a record, and when the test first missed it.
type published struct {
	batch.Record
	timeMs, goneMs int64
}

func newWorld(t rapid.TB, keysMax int) *world {
	w := &world{t: t, machine: state.New(apply.Limits{}), nowMs: 1_000_000}
	w.cleaner = &cleaner.Cleaner{Log: w, View: w.machine.View, NowMs: func() int64 { return w.nowMs }, Merge: w.merge,
		Propose: func(_ context.Context, cmd []byte) error { w.apply(cmd); return nil }, KeysMax: keysMax,
		Yield: func() {}, HasManyAborted: w.machine.HasManyAborted}
	w.apply(state.Encode(&state.CreateTopic{Name: "prices", By: "test",
		Spec: protocol.TopicSpec{Compact: true, MinAge: minAgeMs * time.Millisecond,
			TombstoneAge: tombstoneAgeMs * time.Millisecond}}))
	return w
}

func (w *world) try(cmd []byte) (e apply.Effects) {
	entry := state.AppendCommand(state.AppendEntryHeader(nil, w.nowMs), cmd)
	if err := w.machine.Apply(w.machine.View().Applied()+1, entry, &e); err != nil {
		w.t.Fatal(err)
	}
	return e
}

func (w *world) apply(cmd []byte) apply.Effects {
	e := w.try(cmd)
	if e.Results[0].Status != apply.StatusOK {
		w.t.Fatalf("%+v", e.Results[0])
	}
	return e
}

func (w *world) part() topicstate.Partition {
	p, _ := w.machine.View().Partition(partitionID)
	return p
}

func (w *world) publish(records ...batch.Record) {
	b := producerstate.PublishBatch{Partition: partitionID, Sequence: uint64(len(w.history)),
		Info: batch.Info{Count: uint32(len(records))}}
	for _, r := range records {
		b.Records, w.history = batch.AppendRecord(b.Records, &r), append(w.history, published{Record: r, timeMs: w.nowMs})
	}
	e := w.apply(state.AppendPublish(nil, &producerstate.Publish{Principal: "test",
		Batches: []producerstate.PublishBatch{b}}))
	w.active = append(w.active, e.Appends[0].Raw...)
}

func (w *world) rotate() {
	w.apply(state.Encode(&state.RotateSegment{Segment: w.machine.View().Segment()}))
	w.sealed, w.active = append(w.sealed, w.active), nil
}

var errRefused = errors.New("the test refuses merges")

// step runs the cleaner after some time, and checks what it has removed.
func (w *world) step(afterMs int64) {
	w.nowMs += afterMs
	if _, err := w.cleaner.Step(context.Background()); err != nil && !errors.Is(err, errRefused) {
		w.t.Fatal(err)
	}
}

func (w *world) mergeCommand(segment uint64, list plan.Removals, tombstones bool) []byte {
	layout := w.machine.View().Layout()
	return state.Encode(&segmentstate.Merge{Inputs: layout.Segments[segment-1 : segment], Checkpoint: true,
		Output: plan.ID{First: segment, Last: segment, Generation: layout.Generation + 1}, Removals: list,
		Tombstones: tombstones})
}

func (w *world) merge(_ context.Context, segment uint64, list plan.Removals, tombstones bool) error {
	if w.refuse {
		return errRefused
	}

	w.apply(w.mergeCommand(segment, list, tombstones))
	merges := w.machine.View().Layout().Merges
	m := merges[len(merges)-1]
	remover := m.Removals.Of(partitionID).Remover()
	out, err := remover.Append(nil, w.sealed[segment-1])
	w.sealed[segment-1] = remover.Flush(out)
	w.merges++
	w.checkRemoved(m.Tombstones)
	return err
}

func (w *world) batches(segments ...[]byte) (list []batch.Batch) {
	for _, rest := range segments {
		for len(rest) > 0 {
			var b batch.Batch
			var err error
			if rest, err = batch.Parse(rest, &b); err != nil {
				w.t.Fatal(err)
			}
			list = append(list, b)
		}
	}
	return list
}

func (w *world) all() []batch.Batch { return append(w.batches(w.sealed...), w.batches(w.active)...) }

// offsets returns the offsets of the readable records.
func (w *world) offsets() (list []topic.Offset) {
	for _, b := range w.all() {
		offsets := b.Offsets()
		for range b.Len() {
			list = append(list, offsets.Next())
		}
	}
	low := w.part().Low
	return slices.DeleteFunc(list, func(at topic.Offset) bool { return at < low })
}

func (w *world) Read(_ topic.PartitionID, from topic.Offset, _ int, dst []byte) ([]byte, topic.Offset, uint32, error) {
	for _, rest := range w.sealed {
		for len(rest) > 0 {
			base, count, size, err := batch.Peek(rest)
			if end := base + topic.Offset(count); err != nil || base <= from && from < end {
				return append(dst, rest[:size]...), end, count, err
			}
			rest = rest[size:]
		}
	}
	return dst, from, 0, storage.ErrCorrupt
}

func (w *world) LowOffsetByAge(_ topic.PartitionID, beforeMs int64) (topic.Offset, error) {
	for _, b := range w.all() {
		if b.TimeMs >= beforeMs {
			return max(b.BaseOffset, w.part().Low), nil
		}
	}
	return w.part().Next, nil
}

func (w *world) Sealed() (list []storage.Sealed, complete bool) {
	for i, id := range w.machine.View().Layout().Segments {
		s := storage.Sealed{ID: id, Bytes: uint64(len(w.sealed[i])) + w.padding}
		if bs := w.batches(w.sealed[i]); len(bs) > 0 {
			s.Extents = storage.NewExtents(storage.Extent{Partition: partitionID, Base: bs[0].BaseOffset,
				Next:  bs[len(bs)-1].End(),
				Bytes: uint64(len(w.sealed[i])), LastMs: bs[len(bs)-1].TimeMs})
		}
		list = append(list, s)
	}
	return list, true
}

func (w *world) HasMerged(uint64) bool { return true }

func (w *world) SealedBytes(id topic.PartitionID) (bytes uint64) {
	list, _ := w.Sealed()
	for _, s := range list {
		if e, ok := s.Extents.Find(id); ok {
			bytes += plan.Live(int64(e.Base), int64(e.Next), int64(w.part().Low), e.Bytes)
		}
	}
	return bytes
}

package state

import (
	"iter"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// itemFields lists the fields of one item of a checkpoint, for writing and for reading.
type itemFields = func(*codec.Fields)

// put adds an item to the current chunk.
func (w *chunkWriter) put(it itemFields) {
	w.buf = codec.AppendStruct(w.buf, it)
}

// add is put, but starts a new chunk if the current one is full. It returns false if the consumer wants no more.
func (w *chunkWriter) add(it itemFields) bool {
	w.put(it)
	return w.split()
}

// addAll adds an item for each value to chunks of kind k. Without values it begins no chunk.
func addAll[T any](w *chunkWriter, k chunkKind, values iter.Seq[T], item func(T) itemFields) {
	for value := range values {
		if w.kind != k {
			w.begin(k)
		}
		if !w.add(item(value)) {
			return
		}
	}
}

// read reads an item, which must have exactly these fields. If it returns false, c holds the error. Its callers then
// return nil, and restorer.readChunk reports that error.
func read(c *codec.Cursor, it itemFields) bool {
	codec.ReadFields(c, func(f *codec.Fields) { f.Exact(it) })
	return c.Err() == nil
}

// tagOf returns the first field of the next item, without moving the caller's cursor.
func tagOf(c codec.Cursor) uint64 {
	c.Array(codec.FieldsMax)
	return c.Uint()
}

// tag visits the first field of an item in a chunk that has several kinds of items.
func tag(f *codec.Fields, want uint64) {
	got := want
	codec.Uint(f, &got)
	f.Require(got == want, codec.ErrRange)
}

// numbers is an item of unsigned integers.
func numbers(list ...*uint64) itemFields {
	return func(f *codec.Fields) { f.Uints(list...) }
}

// itemCounts says how many items of each kind follow the head.
type itemCounts struct{ topics, parts, revocations, producers, windows, members uint64 }

func (v *View) headItem(n *itemCounts) itemFields {
	return func(f *codec.Fields) {
		codec.Uint(f, &v.applied)
		codec.UintMax(f, &v.timeMs, timeMsMax)
		codec.Uint(f, &v.generation)
		codec.UintMax(f, &v.nextPartition, idMax)
		codec.UintMax(f, &v.nextIncarnation, idMax)
		f.Uints(&v.segment, &v.revVersion, &n.topics, &n.parts, &n.revocations, &n.producers, &n.windows)
		codec.UintMax(f, &n.members, membersMax)
		codec.Str(f, &v.clusterID, clusterIDBytesMax)
		codec.UintMax(f, &v.clusterNumber, ClusterNumberMax)
		codec.Uint(f, &v.clusterVersion)
		codec.Uint(f, &v.chain)
		codec.UintMax(f, &v.epoch, math.MaxInt32)
		f.Require(v.epoch >= FirstEpoch, codec.ErrRange)
		codec.UintMax(f, &v.largestBatch, math.MaxInt32)
		codec.List(f, &v.segmentChains, segmentChainsMax, codec.Uint[Chain])
	}
}

package protocol

import (
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file.
const (
	KindPlainPublish   Kind = 206 // response: KindPlainPublished
	KindPlainPublished Kind = 207
)

var plainPublishKinds = []kindInfo{
	kindOf[PlainPublish]("PLAIN_PUBLISH"),
	kindOf[PlainPublished]("PLAIN_PUBLISHED"),
}

// PlainPublish appends all its batches to one topic, or none. It serves clients that keep no producer ID or sequences,
// such as the HTTPS API. Permissions, limits and `auto_create` are the same as for PUBLISH.
//
// Without a key, a repeated request is stored again. The broker remembers the key of a stored request for ten minutes
// per identity, and rejects new keys with `limit` when it cannot remember more. A repeat fails with `conflict` if the
// topic was removed after the key's first use, unless a restore brought its records back. See
// "Idempotency keys" in PROTOCOL.md.
type PlainPublish struct {
	Topic       string
	Incarnation uint64   // The required topic incarnation. 0 accepts any.
	Key         [16]byte // The idempotency key. All zeros means none.

	// A request with a known key is a repeat if its digest matches. Otherwise it fails with `conflict`.
	Digest [16]byte

	Memo    uint64       // Any value. The broker stores it with the key.
	Batches []PlainBatch // At least one. Several batches may be for the same partition.

	// Optional. A digest without trace headers, which a repeat may match instead of `digest`. If it is all zeros, the
	// broker derives it.
	UntracedDigest [16]byte
}

func (*PlainPublish) Kind() Kind { return KindPlainPublish }
func (m *PlainPublish) fields(f *codec.Fields) {
	codec.Str(f, &m.Topic, topic.MaxBytes)
	codec.Uint(f, &m.Incarnation)
	f.Fixed(m.Key[:])
	f.Fixed(m.Digest[:])
	codec.Uint(f, &m.Memo)
	codec.Structs(f, &m.Batches, FramePartitionsMax, (*PlainBatch).fields)
	if !f.Missing() {
		f.Fixed(m.UntracedDigest[:])
	}
}

// PlainBatch is one batch for one partition.
type PlainBatch struct {
	Partition uint32
	Count     uint32 // The exact number of records in the blob.
	Records   []byte // The blob.
}

func (b *PlainBatch) fields(f *codec.Fields) {
	codec.Uint(f, &b.Partition)
	codec.Uint(f, &b.Count)
	f.BinInPlace(&b.Records, math.MaxInt32)
}

// PlainPublished is the response to PLAIN_PUBLISH.
type PlainPublished struct {
	Applied   uint64
	Duplicate bool  // The request is a repeat, and the following fields describe the original.
	TimeMs    int64 // The append time, in Unix ms.
	Memo      uint64
	Offsets   []int64 // The offset of each batch's first record.
}

func (*PlainPublished) Kind() Kind { return KindPlainPublished }
func (m *PlainPublished) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	f.Bool(&m.Duplicate)
	f.Int(&m.TimeMs)
	codec.Uint(f, &m.Memo)
	codec.List(f, &m.Offsets, FramePartitionsMax, (*codec.Fields).Int)
}

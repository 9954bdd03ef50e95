package state

import (
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/prefetch"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	publishFields      = 6
	publishBatchFields = 10 // plus one for the largest event time, if the batch has event times
)

// Upper bounds for the bytes that AppendPublish adds to the principal and the records: once for the command, and once
// for each batch. The terms are the largest msgpack sizes of the fields.
const (
	PublishOverheadBytes = 2 + 1 + 18 + 3 + 34 + 9 + 1 + 3
	BatchOverheadBytes   = 1 + 8*9 + 5 + 2 + 5
)

// AppendPublish encodes c.
func AppendPublish(dst []byte, c *producerstate.Publish) []byte {
	return appendPublishFields(appendHead(dst, kindPublish, publishFields), c)
}

func appendPublishFields(dst []byte, c *producerstate.Publish) []byte {
	dst = codec.AppendBin(dst, c.Producer[:])
	dst = codec.AppendStr(dst, c.Principal)
	dst = codec.AppendBin(dst, c.SPKI[:])
	dst = codec.AppendUint(dst, c.PolicyVersion)
	dst = codec.AppendBool(dst, c.Atomic)
	dst = codec.AppendArray(dst, len(c.Batches))
	for i := range c.Batches {
		dst = appendBatch(dst, &c.Batches[i])
	}
	return dst
}

func appendBatch(dst []byte, b *producerstate.PublishBatch) []byte {
	dst = codec.AppendArray(dst, batchFieldCount(b))
	dst = codec.AppendUint(dst, uint64(b.Partition))
	dst = codec.AppendUint(dst, uint64(b.Incarnation))
	dst = codec.AppendUint(dst, b.Epoch)
	dst = codec.AppendUint(dst, b.Sequence)
	dst = codec.AppendUint(dst, b.Acked)
	if b.Expects {
		dst = codec.AppendInt(dst, int64(b.Expect))
	} else {
		dst = codec.AppendNil(dst)
	}

	dst = codec.AppendUint(dst, uint64(b.Info.Count))
	dst = codec.AppendUint(dst, uint64(b.Info.Flags))
	dst = codec.AppendUint(dst, b.Info.MinTTLMs)
	if b.Info.Flags&batch.HasEventTime != 0 {
		dst = codec.AppendInt(dst, b.Info.MaxEventMs)
	}
	return codec.AppendBin(dst, b.Records)
}

func batchFieldCount(b *producerstate.PublishBatch) int {
	if b.Info.Flags&batch.HasEventTime != 0 {
		return publishBatchFields + 1
	}
	return publishBatchFields
}

// publishPool lets checkPublish decode without allocating.
var publishPool = sync.Pool{New: func() any { return new(producerstate.Publish) }}

func checkPublish(body []byte) error {
	p := publishPool.Get().(*producerstate.Publish)
	err := readPublish(p, body)
	clear(p.Batches) // The batches point into the command, which the pool must not keep alive.
	publishPool.Put(p)
	return err
}

// readPublish reads a publish without copying its records, which keep pointing into body. It reuses the memory of p.
// The cursor checks every field and remembers the first error, so one check at the end is enough. The records
// themselves are not parsed: the proposing broker has validated them.
func readPublish(p *producerstate.Publish, body []byte) error {
	c := codec.NewCursor(body)
	if c.Array(publishFields) != publishFields {
		c.Fail(codec.ErrCount)
	}

	c.Fixed(p.Producer[:])
	c.StrInto(&p.Principal, field.PrincipalBytesMax)
	c.Fixed(p.SPKI[:])
	p.PolicyVersion = c.Uint()

	batchesMax := protocol.FramePartitionsMax
	p.Atomic = c.Bool()
	if p.Atomic {
		batchesMax = protocol.AtomicBatchesMax
	}

	n := c.Array(batchesMax)
	if n > producerstate.PrefetchBatches {
		// Each batch's position depends on the one before it, so the cache misses would otherwise come one by one.
		prefetch.Bytes(body)
	}

	p.Batches = slices.Grow(p.Batches[:0], n)[:n]
	for i := range p.Batches {
		readBatch(&p.Batches[i], &c)
	}

	switch {
	case c.Err() != nil:
		return fmt.Errorf("%w: publish: %w", ErrMalformed, c.Err())
	case c.More():
		return fmt.Errorf("%w: publish: %d bytes after its fields", ErrMalformed, len(c.Rest()))
	case n == 0 || p.Principal == "":
		return fmt.Errorf("%w: publish of %d batches, by a principal of %d bytes", ErrMalformed, n, len(p.Principal))
	}

	return nil
}

// readBatch decodes one batch. b may hold the values of an earlier command, because readPublish reuses its memory.
func readBatch(b *producerstate.PublishBatch, c *codec.Cursor) {
	fields := c.Array(publishBatchFields + 1)
	b.Partition = topic.PartitionID(c.Uint())
	b.Incarnation = topic.Incarnation(c.Uint())
	b.Epoch = c.Uint()
	b.Sequence = c.Uint()
	b.Acked = c.Uint()

	b.Expects = !c.Nil()
	if b.Expects {
		b.Expect = topic.Offset(c.UintMax(math.MaxInt64))
	}

	b.Info.Count = uint32(c.UintMax(field.CountMax))
	b.Info.Flags = batch.Flags(c.UintMax(uint64(batch.KnownFlags)))
	b.Info.MinTTLMs = c.Uint()
	b.Info.MaxEventMs = 0

	// The flags say whether the optional event time follows. The length of the array must agree with them.
	if fields != batchFieldCount(b) {
		c.Fail(codec.ErrCount)
	} else if fields > publishBatchFields {
		b.Info.MaxEventMs = c.Int()
	}

	// Every record takes at least one byte, so a batch cannot claim more offsets than it has bytes.
	b.Records = c.Bin(math.MaxInt32)
	if b.Info.Count == 0 || int(b.Info.Count) > batch.UnpackedLen(b.Records) {
		c.Fail(codec.ErrRange)
	}
}

// publish applies a Publish.
func (m *Machine) publish(body []byte, e *apply.Effects) (apply.Result, error) {
	defer func() { clear(m.decoded.Batches) }() // The batches point into the entry, which must not be kept.
	if err := readPublish(&m.decoded, body); err != nil {
		return apply.Result{}, err
	}
	return m.producers.Publish(&m.decoded, e), nil
}

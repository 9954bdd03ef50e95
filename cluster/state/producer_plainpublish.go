package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// PlainPublish appends all its batches or none, for a client without a producer id, such as an HTTPS client. It checks
// neither sequences nor expected offsets. Several batches may be for one partition.
//
// The Result has Batches, TimeMs and Memo. For a repeat they are those of the first command.
type PlainPublish struct {
	Key     [16]byte // an idempotency key of the principal; zero if repeats need not be detected
	Digest  [16]byte // a hash of the client's request; a repeat must have the same
	Memo    uint64   // an opaque value that is kept with the key, and returned to a repeat
	Publish Publish

	// UntracedDigest is a hash of the request without its trace headers; a repeat may match it instead. Zero means that
	// it equals Digest. Any other value needs cluster version 2.
	UntracedDigest [16]byte
}

const plainPublishFields = 4

// PlainPublishOverheadBytes is the most that AppendPlainPublish adds to AppendPublish.
const PlainPublishOverheadBytes = 1 + 18 + 18 + 9 + untracedOverheadBytes

// AppendPlainPublish encodes c.
func AppendPlainPublish(dst []byte, c *PlainPublish) []byte {
	dst = appendKeyedHead(dst, kindPlainPublish, kindUntracedPublish, plainPublishFields, c.UntracedDigest)
	dst = codec.AppendBin(codec.AppendBin(dst, c.Key[:]), c.Digest[:])
	return appendPublishFields(codec.AppendArray(codec.AppendUint(dst, c.Memo), publishFields), &c.Publish)
}

// decodePlainPublish reads the fields in place.
func decodePlainPublish(body []byte) (p PlainPublish, err error) {
	c := codec.NewCursor(body)
	if c.Array(plainPublishFields) != plainPublishFields {
		c.Fail(codec.ErrCount)
	}

	c.Fixed(p.Key[:])
	c.Fixed(p.Digest[:])
	p.Memo = c.Uint()
	if c.Err() != nil {
		return p, fmt.Errorf("%w: plain publish: %w", ErrMalformed, c.Err())
	}

	err = p.Publish.decode(c.Rest())
	return p, err
}

// plainPublish applies a PlainPublish.
func (pm *producerMachine) plainPublish(c PlainPublish, e *Effects) Result {
	if c.Key == [16]byte{} {
		return pm.storeAll(&c, e)
	}
	return pm.deduplicate(&c, true, func() Result { return pm.storeAll(&c, e) })
}

// storeAll stores all batches or none: it checks every batch before it stores the first.
func (pm *producerMachine) storeAll(c *PlainPublish, e *Effects) Result {
	m := pm.m
	p := &c.Publish
	for i := range p.Batches {
		if part, refusal := pm.targetOf(&p.Batches[i], nil); refusal != nil {
			return refusal.result(part, i)
		}
	}

	results := pm.newResults(len(p.Batches))
	for i := range p.Batches {
		b := &p.Batches[i]
		results[i].Offset = m.storeBatch(m.parts[b.Partition], p, b, e)
		results[i].TimeMs = m.next.timeMs
	}
	return Result{TimeMs: m.next.timeMs, Memo: c.Memo, Batches: results}
}

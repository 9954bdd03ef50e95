package producerstate

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	pageBytes         = 16 << 10       // No key begins at or after this offset of a page.
	pagePrincipalsMax = pageBytes / 32 // Each key is larger than 32 bytes.

	// pageFullBytes leaves room for a usual key, so that the last one fits into an allocation of pageBytes.
	pageFullBytes = pageBytes - 128
)

// keyPage stores consecutive idempotency keys without pointers, so millions of them cost the garbage collector nothing.
// It is also an item of the checkpoint. A key usually takes 46 bytes:
//
//	+--------+-----------+-----------+------+-------------+------+-------+---------+--------------------+
//	| key 16 | principal | digest 16 | time | incarnation | memo | count | offsets | untraced digest 16 |
//	+--------+-----------+-----------+------+-------------+------+-------+---------+--------------------+
//
// Fields without a size are unsigned varints. principal is an index into the page's list. time and incarnation are the
// differences from those of the page's first key. count is twice the number of offsets, plus 1 if the untraced digest
// is present.
//
// A page only grows, so a copy of the struct stays valid while the original is appended to.
type keyPage struct {
	principals  [][16]byte
	timeMs      int64
	incarnation topic.Incarnation
	data        []byte
}

// newKeyPage returns an empty page that will begin with first. It reuses the memory of buf.
func newKeyPage(first *idempotencyKey, buf []byte) keyPage {
	return keyPage{timeMs: first.timeMs, incarnation: first.nextIncarnation, data: buf[:0]}
}

func (p *keyPage) isFull() bool { return len(p.data) >= pageFullBytes }

func (p *keyPage) appendKey(k *idempotencyKey) {
	principal := slices.Index(p.principals, k.id.principal)
	if principal < 0 {
		principal = len(p.principals)
		p.principals = append(p.principals, k.id.principal)
	}

	count := 2 * len(k.offsets)
	isTraced := k.untracedDigest != [16]byte{}
	if isTraced {
		count++
	}

	b := append(p.data, k.id.key[:]...)
	b = binary.AppendUvarint(b, uint64(principal))
	b = append(b, k.digest[:]...)
	b = binary.AppendUvarint(b, uint64(k.timeMs-p.timeMs))
	b = binary.AppendUvarint(b, uint64(k.nextIncarnation-p.incarnation))
	b = binary.AppendUvarint(b, k.memo)
	b = binary.AppendUvarint(b, uint64(count))
	for _, at := range k.offsets {
		b = binary.AppendUvarint(b, uint64(at))
	}
	if isTraced {
		b = append(b, k.untracedDigest[:]...)
	}
	p.data = b
}

// readKey decodes the key at the start of b into k, and reuses k.offsets. ok is false if the key is malformed.
func (p *keyPage) readKey(b []byte, k *idempotencyKey) (rest []byte, ok bool) {
	r := keyReader{rest: b}
	k.id.key = r.hash()
	principal := r.uvarint(pagePrincipalsMax)
	k.digest = r.hash()
	k.timeMs = p.timeMs + int64(r.uvarint(uint64(field.TimeMsMax-p.timeMs)))
	k.nextIncarnation = p.incarnation + topic.Incarnation(r.uvarint(math.MaxUint64))
	k.memo = r.uvarint(math.MaxUint64)

	count := r.uvarint(2*protocol.FramePartitionsMax + 1)
	k.offsets = k.offsets[:0]
	for range count / 2 {
		k.offsets = append(k.offsets, topic.Offset(r.uvarint(math.MaxInt64)))
	}

	k.untracedDigest = [16]byte{}
	if count%2 == 1 {
		k.untracedDigest = r.hash()
	}

	if r.failed || principal >= uint64(len(p.principals)) {
		return nil, false
	}
	k.id.principal = p.principals[principal]
	return r.rest, true
}

func (p *keyPage) item(f *codec.Fields) {
	codec.List(f, &p.principals, pagePrincipalsMax, func(f *codec.Fields, hash *[16]byte) { f.Fixed(hash[:]) })
	codec.UintMax(f, &p.timeMs, field.TimeMsMax)
	codec.Uint(f, &p.incarnation)
	f.BinInPlace(&p.data, 2*pageBytes)
	f.Require(len(p.data) > 0, codec.ErrCount)
}

// keyReader reads the fields of a key. A malformed field sets failed, and is read as zero.
type keyReader struct {
	rest   []byte
	failed bool
}

func (r *keyReader) hash() [16]byte {
	if len(r.rest) < 16 {
		r.failed = true
		return [16]byte{}
	}

	hash := [16]byte(r.rest)
	r.rest = r.rest[16:]
	return hash
}

func (r *keyReader) uvarint(limit uint64) uint64 {
	value, size := binary.Uvarint(r.rest)
	if size <= 0 || value > limit {
		r.failed = true
		return 0
	}

	r.rest = r.rest[size:]
	return value
}

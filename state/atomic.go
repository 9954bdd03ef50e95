package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/codec"
	"github.com/waxwing-mq/waxwing/topic"
)

// AtomicPartsMax is the most partitions that one Atomic writes to.
const AtomicPartsMax = 128

// AnyOffset as AtomicPart.Expect accepts any offset.
const AnyOffset topic.Offset = -1

// Atomic appends one batch to each of several partitions, or nothing at all. The parts of a repeat are either all known
// or all new. Everything else works as in Publish.
type Atomic struct {
	Producer      [16]byte
	Epoch         uint64
	Principal     string
	SPKI          [32]byte
	PolicyVersion uint64
	Parts         []AtomicPart // of different partitions
}

// AtomicPart is one batch of an Atomic. It uses only those fields of Publish that differ between parts.
type AtomicPart struct {
	Publish
	Expect topic.Offset // the offset that the first record must get, or AnyOffset
}

const (
	atomicFields     = 6
	atomicPartFields = 8
)

// AtomicOverheadBytes is the most that AppendAtomic adds to the principal and the records, besides
// AtomicPartOverheadBytes for each part.
const (
	AtomicOverheadBytes     = 2 + 1 + 18 + 9 + 3 + 34 + 9 + 3
	AtomicPartOverheadBytes = 1 + 7*9 + 5
)

// AppendAtomic encodes c.
func AppendAtomic(dst []byte, c *Atomic) []byte {
	dst = appendHead(dst, kindAtomic, atomicFields)
	dst = codec.AppendBin(dst, c.Producer[:])
	dst = codec.AppendUint(dst, c.Epoch)
	dst = codec.AppendStr(dst, c.Principal)
	dst = codec.AppendBin(dst, c.SPKI[:])
	dst = codec.AppendUint(dst, c.PolicyVersion)
	dst = codec.AppendArray(dst, len(c.Parts))
	for i := range c.Parts {
		p := &c.Parts[i]
		dst = codec.AppendArray(dst, atomicPartFields)
		dst = codec.AppendUint(dst, uint64(p.Partition))
		dst = codec.AppendUint(dst, uint64(p.Incarnation))
		dst = codec.AppendInt(dst, int64(p.Expect))
		dst = codec.AppendUint(dst, p.Sequence)
		dst = codec.AppendUint(dst, uint64(p.Info.Count))
		dst = codec.AppendUint(dst, uint64(p.Info.Flags))
		dst = codec.AppendUint(dst, p.Info.MinTTLMs)
		dst = codec.AppendBin(dst, p.Records)
	}
	return dst
}

// atomicPart is a decoded part.
type atomicPart struct {
	publish
	expect topic.Offset
}

// decodeAtomic reads the parts in place, as publish.decode does.
func decodeAtomic(body []byte) ([]atomicPart, error) {
	c := codec.NewCursor(body)
	if n := c.Array(atomicFields); c.Err() == nil && n != atomicFields {
		return nil, fmt.Errorf("%w: an atomic publish has %d fields, wants %d", ErrMalformed, n, atomicFields)
	}
	var common publish
	c.Fixed(common.producer[:])
	common.epoch = c.Uint()
	common.principal = c.Str(principalBytesMax)
	c.Fixed(common.spki[:])
	common.policyVersion = c.Uint()
	var parts []atomicPart
	for range c.Array(AtomicPartsMax) {
		p := atomicPart{publish: common}
		if n := c.Array(atomicPartFields); n != atomicPartFields {
			c.Fail(codec.ErrCount)
		}
		p.read(&c, len(body))
		if c.Err() != nil {
			break
		}
		parts = append(parts, p)
	}
	if err := c.Err(); err != nil {
		return nil, fmt.Errorf("%w: atomic publish: %w", ErrMalformed, err)
	}
	switch {
	case len(c.Rest()) != 0:
		return nil, fmt.Errorf("%w: atomic publish: %d bytes after its fields", ErrMalformed, len(c.Rest()))
	case len(parts) == 0 || len(common.principal) == 0:
		return nil, fmt.Errorf("%w: atomic publish of %d parts, by a principal of %d bytes", ErrMalformed, len(parts),
			len(common.principal))
	}
	return parts, nil
}

func checkAtomic(body []byte) error {
	_, err := decodeAtomic(body)
	return err
}

func (p *atomicPart) read(c *codec.Cursor, bytes int) {
	p.partition = topic.PartitionID(c.Uint())
	p.incarnation = topic.Incarnation(c.Uint())
	p.expect = topic.Offset(c.Int())
	p.sequence = c.Uint()
	p.info.Count = uint32(c.UintMax(countMax))
	p.readShape(c)
	p.records = c.Bin(bytes)
	if p.expect < AnyOffset || p.info.Count == 0 || int(p.info.Count) > len(p.records) {
		c.Fail(codec.ErrRange)
	}
}

// atomic applies an Atomic. It checks every part before it appends the first one.
func (m *Machine) atomic(body []byte, e *Effects) (Result, error) {
	parts, err := decodeAtomic(body)
	if err != nil {
		return Result{}, err
	}
	homes := make([]*partition, len(parts))
	repeats := Result{Status: StatusDuplicate}
	for i := range parts {
		c := &parts[i]
		part, r, ok := m.targetOf(&c.publish)
		if !ok {
			return r, nil
		}
		if slices.Contains(homes[:i], part) {
			return Result{Status: StatusInvalid,
				Text: fmt.Sprintf("two parts are for partition %d of topic %s; merge them", part.index, part.name)}, nil
		}
		homes[i] = part
		switch r, ok = m.producers.find(c.principal, c.producer).window(part).verdict(&c.publish); {
		case r.Status == StatusDuplicate:
			repeats.TimeMs = r.TimeMs
			repeats.Offsets = append(repeats.Offsets, r.Offset)
		case !ok:
			return r, nil
		}
	}
	switch known := len(repeats.Offsets); {
	case known == len(parts):
		m.producers.touch(m.producers.find(parts[0].principal, parts[0].producer), m.next.timeMs)
		return repeats, nil
	case known > 0:
		return Result{Status: StatusSequence,
			Text: fmt.Sprintf("%d of %d parts are already in the log, from another batch", known, len(parts))}, nil
	}
	for i := range parts {
		if want, part := parts[i].expect, homes[i]; want != AnyOffset && want != part.next {
			return Result{Status: StatusConflict, Version: uint64(i), Offset: part.next,
				Text: fmt.Sprintf("partition %d of topic %s continues at offset %d, not at %d", part.index, part.name,
					part.next, want)}, nil
		}
	}
	return m.appendAll(homes, parts, e), nil
}

// appendAll appends parts that were checked.
func (m *Machine) appendAll(homes []*partition, parts []atomicPart, e *Effects) Result {
	all := Result{Status: StatusOK, Offsets: make([]topic.Offset, 0, len(parts))}
	for i := range parts {
		c := &parts[i].publish
		p := m.producers.use(m.producers.find(c.principal, c.producer), homes[i], c, m.next.timeMs)
		r := m.append(homes[i], p, c, e)
		all.TimeMs = r.TimeMs
		all.Offsets = append(all.Offsets, r.Offset)
	}
	return all
}

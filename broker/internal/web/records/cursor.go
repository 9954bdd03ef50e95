package records

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The payload of a cursor, which is also the id of an event. All numbers but the first are varints.
//
//	+-----------------------+---------------------------------------------------+----
//	| CRC-32 of the pattern | incarnation minus the previous, partition, offset | ...
//	| and the partition     |                                                   |
//	+-----------------------+---------------------------------------------------+----
//
// An incarnation stands for its topic, so that a cursor for thousands of topics fits into a request header.
const (
	cursorKind     = "cursor"
	cursorBytesMax = 44 << 10 // in base64 it still fits the limit of request headers
)

type partitionKey struct {
	incarnation uint64
	partition   uint32
}

// progress is the position of a reader in one partition.
type progress struct {
	partitionKey
	next int64 // the next offset to send
	end  int64 // the end of the partition when the read began

	isFinished bool // the read has reached its parameter until, and next stays before the later records
}

// cursor is the position of a reader in all its partitions.
type cursor struct {
	scope  uint32 // checksum of the query's pattern and partition; a token is valid only for the same ones
	byKey  map[partitionKey]*progress
	sorted []*progress // the values of byKey in the order of a token; nil after a change of byKey
	behind int         // how many partitions have not reached their end
}

func newCursor(q *query) *cursor {
	return &cursor{scope: crc32.ChecksumIEEE(fmt.Appendf(nil, "%s %d", q.pattern, q.partition)),
		byKey: map[partitionKey]*progress{}}
}

func (c *cursor) add(key partitionKey, next, end int64) {
	c.remove(key)
	c.byKey[key] = &progress{partitionKey: key, next: next, end: end}
	c.sorted = nil
	if next < end {
		c.behind++
	}
}

func (c *cursor) remove(key partitionKey) {
	if p := c.byKey[key]; p != nil {
		c.advance(p, p.end) // so that the partition no longer counts as behind
		delete(c.byKey, key)
		c.sorted = nil
	}
}

func (c *cursor) advance(p *progress, next int64) {
	if p.next < p.end && next >= p.end {
		c.behind--
	}
	p.next = max(p.next, next)
}

// finish ends the read in one partition.
func (c *cursor) finish(p *progress) {
	if p.next < p.end {
		c.behind--
	}
	p.end = p.next
	p.isFinished = true
}

// remaining returns how many offsets the read has still to look at, at most.
func (c *cursor) remaining() (offsets int64) {
	for _, p := range c.byKey {
		if p.end != math.MaxInt64 { // That end belongs to a topic that was deleted.
			offsets += max(p.end-p.next, 0)
		}
	}
	return offsets
}

// token encodes all positions, in the format that is drawn above.
func (c *cursor) token(r *api.Request) (string, error) {
	if c.sorted == nil {
		c.sorted = slices.SortedFunc(maps.Values(c.byKey), func(a, b *progress) int {
			return cmp.Or(cmp.Compare(a.incarnation, b.incarnation), cmp.Compare(a.partition, b.partition))
		})
	}

	b := binary.BigEndian.AppendUint32(make([]byte, 0, 64), c.scope)
	previous := uint64(0)
	for _, p := range c.sorted {
		b = binary.AppendUvarint(b, p.incarnation-previous)
		b = binary.AppendUvarint(b, uint64(p.partition))
		b = binary.AppendUvarint(b, uint64(p.next))
		previous = p.incarnation
	}

	if len(b) > cursorBytesMax || len(c.sorted) > protocol.CursorsMax {
		return "", apierror.New(protocol.CodeTooLarge, fmt.Sprintf(
			"%d partitions are too many for a cursor or an event id; use a narrower pattern", len(c.sorted)))
	}
	return r.Token(cursorKind, b), nil
}

// parse returns the positions in a token, without the names of their topics.
func (c *cursor) parse(r *api.Request, token string) (list []protocol.Cursor, err error) {
	b, err := r.ParseToken(cursorKind, token)
	if err != nil {
		return nil, err
	}

	b, ok := bytes.CutPrefix(b, binary.BigEndian.AppendUint32(nil, c.scope))
	if !ok {
		return nil, apierror.Invalid("the cursor or event id is from a read of another topic, pattern or partition")
	}

	// number reads the next varint. If that is malformed or larger than most, it clears ok.
	number := func(most uint64) uint64 {
		v, n := binary.Uvarint(b)
		b = b[max(n, 0):]
		ok = ok && n > 0 && v <= most
		return v
	}

	var last protocol.Cursor
	for len(b) > 0 {
		p := protocol.Cursor{Incarnation: last.Incarnation + number(math.MaxUint64-last.Incarnation),
			Partition: uint32(number(math.MaxUint32)), Offset: int64(number(math.MaxInt64))}

		// A client can forge a token. Demanding a strictly ascending order keeps it from naming a partition twice.
		outOfOrder := p.Incarnation == last.Incarnation && p.Partition <= last.Partition
		if !ok || len(b) > cursorBytesMax || outOfOrder {
			return nil, apierror.Invalid("the cursor or event id is corrupt; send it back unchanged")
		}
		list = append(list, p)
		last = p
	}

	return list, nil
}

// nameTopics fills in the topic name of each position. For a wildcard pattern it drops the topics that are deleted or
// that the caller may not read, so a forged cursor reveals no name.
func nameTopics(c *session.Access, pattern topic.Pattern, list []protocol.Cursor) []protocol.Cursor {
	var names map[uint64]topic.Name
	literal, isLiteral := pattern.Literal()
	if !isLiteral {
		literal, names = "", c.ReadableNames(pattern)
	}
	for i := range list {
		list[i].Topic = string(cmp.Or(literal, names[list[i].Incarnation]))
	}
	return slices.DeleteFunc(list, func(p protocol.Cursor) bool { return p.Topic == "" })
}

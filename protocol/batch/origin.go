package batch

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Gap describes a batch that RemoveByOrigin has removed.
type Gap struct {
	From, End topic.Offset
	Epoch     uint64 // for a dead letter, the ID of the group that wrote it
	Position  int    // how many of the remaining bytes precede the gap
}

// RemoveByOrigin removes from b, in place, the batches whose origin is a topic that unwanted selects. It returns the
// remaining batches, and appends a Gap to gaps for each removed one.
//
// b must hold complete batches. Only their headers are read, and checksums are left to the receiver. A corrupt header
// is an error.
func RemoveByOrigin(b []byte, unwanted func(topic []byte) bool, gaps []Gap) ([]byte, []Gap, error) {
	kept := 0
	for at := 0; at < len(b); {
		size, err := sizeOf(b[at:])
		if err != nil {
			return nil, nil, err
		}

		var m Meta
		c := codec.NewCursor(b[at+headerAt : at+size])
		parseHeaderStart(&c, &m)
		epoch, origin := skipToOrigin(&c)
		if err := headerError(&c); err != nil {
			return nil, nil, err
		}

		switch {
		case len(origin) > 0 && unwanted(origin):
			gaps = append(gaps, Gap{From: m.BaseOffset, End: m.End(), Epoch: epoch, Position: kept})
		case at == kept: // Nothing was removed yet, so nothing moves.
			kept += size
		default:
			kept += copy(b[kept:], b[at:at+size])
		}
		at += size
	}

	return b[:kept], gaps, nil
}

// skipToOrigin continues after parseHeaderStart. origin is the topic of the batch's origin, or nil if it has none.
func skipToOrigin(c *codec.Cursor) (epoch uint64, origin []byte) {
	c.Str(publisherBytesMax) // publisher
	c.Bin(32)                // key hash
	c.Uint()                 // policy version
	c.Bin(16)                // producer ID
	epoch = c.Uint()
	c.Uint() // base sequence
	if c.Nil() {
		return epoch, nil
	}

	c.Array(originFields)
	return epoch, c.Str(topic.MaxBytes)
}

package session

import (
	"bytes"
	"fmt"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// unpack rewrites the batches in buf[start:], which end at offset next, for a client without compression. Like a read,
// it returns at least one batch, more only within most bytes, and the offset at which to continue.
func (s *subscription) unpack(buf []byte, start, most int, next topic.Offset) (_ []byte, _ topic.Offset, err error) {
	var b batch.Batch
	rest, out, inPlace := buf[start:], buf[:start], true
	for len(rest) > 0 {
		if rest, err = batch.Parse(rest, &b); err != nil {
			return out, 0, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
		}
		if inPlace && !batch.IsCompressed(b.Records) {
			out = out[:len(out)+len(b.Raw)]
			continue
		}
		size := len(b.Raw) - len(b.Records) + batch.UnpackedLen(b.Records)
		if len(out) > start && len(out)-start+size > most {
			return out, b.BaseOffset, nil
		}
		if err := s.c.Node.unpacked.Unpack(&b); err != nil {
			return out, 0, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
		}
		if inPlace { // out is about to overwrite the rest
			rest, inPlace = bytes.Clone(rest), false
		}
		out = batch.AppendVersion(out, b.Version(), &b.Meta, b.Records)
	}
	return out, next, nil
}

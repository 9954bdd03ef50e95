package tier

import (
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// sourceBytes is the size of the largest value in a segment. A smaller read would decrypt such a value several times.
const sourceBytes = 256 << 10

// Source appends stored batches to dst, starting with the one that contains the offset from. It appends about maxBytes,
// and at least one batch.
type Source func(from topic.Offset, maxBytes int, dst []byte) ([]byte, error)

// bufferedSource serves consecutive small reads from larger ones.
type bufferedSource struct {
	src    Source
	buf    []byte
	unread []byte // the end of buf
}

// read is a Source. Each call must continue after the last batch that the previous one has returned.
func (s *bufferedSource) read(from topic.Offset, maxBytes int, dst []byte) ([]byte, error) {
	if len(s.unread) == 0 {
		buf, err := s.src(from, sourceBytes, s.buf[:0])
		if err != nil {
			return dst, err
		}
		s.buf = buf
		s.unread = buf
	}

	taken := 0
	for taken < len(s.unread) {
		_, _, size, err := batch.Peek(s.unread[taken:])
		if err != nil {
			size = len(s.unread) - taken // The caller parses each batch, and reports the corruption.
		}
		if taken > 0 && taken+size > maxBytes {
			break
		}
		taken += size
	}

	dst = append(dst, s.unread[:taken]...)
	s.unread = s.unread[taken:]
	return dst, nil
}

package storage

import (
	"context"

	"github.com/waxwing-mq/waxwing/internal/pagecache"
)

// Once readers have read 1/readAheadDivisor of a segment, the whole segment is read ahead. Reading all of it in
// sequence takes about as long as reading this fraction in random pieces.
const readAheadDivisor = 32

// disableReadAhead prepares the value logs of a sealed segment for reads in random order.
func (s *segment) disableReadAhead(summary *Summary) error {
	for _, path := range summary.valueLogs(s.dir) {
		if err := readNothingAhead(path); err != nil {
			return err
		}
	}
	return nil
}

// noteRead counts the bytes that were read from a sealed segment. After 1/readAheadDivisor of its size, it reads the
// whole segment ahead. It does so again after as many bytes as the segment has, because the page cache may have evicted
// the segment by then.
func (l *Log) noteRead(s *segment, n int) {
	summary := s.summary.Load()
	if summary == nil {
		return
	}

	size := int64(summary.Contents.Bytes)
	if s.bytesRead.Add(int64(n)) < size/readAheadDivisor {
		return
	}

	// If another segment is being read ahead, a later read asks again.
	select {
	case l.ahead <- s:
		s.bytesRead.Store(-size)
	default:
	}
}

// readAheadLoop reads the segments that noteRead asks for, so that their readers need not wait, until ctx ends.
func (l *Log) readAheadLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case s := <-l.ahead:
			s.readWhole(ctx)
		}
	}
}

// readWhole reads the values of a sealed segment ahead. It ignores errors, because whoever needs a value meets them.
func (s *segment) readWhole(ctx context.Context) {
	_ = warm(s.dir, s.summary.Load(), func(int) error { return ctx.Err() })
}

// warm reads the value logs of a segment in sequence into the page cache. Reading them from the disk in the order of
// their keys would be slow.
func warm(dir string, summary *Summary, pace pacer) error {
	for _, path := range summary.valueLogs(dir) {
		for bytes, err := range pagecache.Load(path) {
			if err != nil {
				return asDamage(err)
			}
			if pace == nil {
				continue
			}
			if err := pace(bytes); err != nil {
				return err
			}
		}
	}
	return nil
}

package storage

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
func (s *segment) noteRead(n int) {
	summary := s.summary.Load()
	if summary == nil {
		return
	}

	size := int64(summary.Contents.Bytes)
	if s.bytesRead.Add(int64(n)) < size/readAheadDivisor {
		return
	}

	s.bytesRead.Store(-size)
	s.readWhole(summary)
}

// readWhole reads the values of a sealed segment ahead.
func (s *segment) readWhole(summary *Summary) {
	for _, path := range summary.valueLogs(s.dir) {
		readFileAhead(path)
	}
}

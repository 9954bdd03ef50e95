package storage

// wantedPart is the fraction of a segment (1/wantedPart) after whose reading the whole segment is read ahead: reading
// all of it in sequence takes about as long as reading this fraction in pieces.
const wantedPart = 32

// opened prepares a sealed segment's files for reads in random order.
func (s *segment) opened(m *Summary) error {
	for _, path := range m.valueLogs(s.dir) {
		if err := readNothingAhead(path); err != nil {
			return err
		}
	}
	return nil
}

// readSome counts the bytes that were read from a sealed segment. After 1/wantedPart of its size, it reads the whole
// segment ahead. It does so again after as many bytes as the segment has, because the page cache may have lost it.
func (s *segment) readSome(n int) {
	m := s.summary.Load()
	if m == nil {
		return
	}
	size := int64(m.Contents.Bytes)
	if s.pieces.Add(int64(n)) < size/wantedPart {
		return
	}
	s.pieces.Store(-size)
	s.readWhole(m)
}

// readWhole reads the values of a sealed segment ahead.
func (s *segment) readWhole(m *Summary) {
	for _, path := range m.valueLogs(s.dir) {
		readFileAhead(path)
	}
}

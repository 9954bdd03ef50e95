package plan

// LogWindow is how many entries below the sealed point stay in the raft log in any case: more than any tail that was
// never committed.
const LogWindow = 1024

// KeepLog returns the first raft entry to keep after sealing a segment with the entries from..point. The segment's
// entries and the one before them stay, so that it can be rebuilt. So do window entries below point, and point itself,
// because raft compares with it (docs/internals/storage.md, rule 4).
func KeepLog(from, point, window uint64) uint64 {
	keep := max(from, 1) - 1
	if point < keep+window {
		keep = point - min(window, point)
	}
	return max(keep, 1)
}

// Fit says whether a raft log matches the newest sealed segment.
type Fit uint8

// Values of Fit. A node may start only with the first.
const (
	Fits       Fit = iota
	NoSegment      // the log begins after entry 1, and no segment has the earlier entries
	EndsEarly      // the log ends before the sealed point: acknowledged entries are lost
	BeginsLate     // the log begins after the sealed point
	OtherTerm      // the log's entry at the sealed point has another term
)

// FitLog checks a raft log with the entries first..last against the sealed point: the index and term at which the
// newest sealed segment ends. first and last are 0 for an empty log, and index is 0 if nothing is sealed. termAt
// returns the term of the log's entry at index, and is called only if the log has that entry.
func FitLog(first, last, index, term uint64, termAt func() (uint64, error)) (Fit, error) {
	switch {
	case index == 0 && first > 1:
		return NoSegment, nil
	case index == 0:
		return Fits, nil
	case last < index:
		return EndsEarly, nil
	case first > index:
		return BeginsLate, nil
	}

	at, err := termAt()
	if err == nil && at != term {
		return OtherTerm, nil
	}
	return Fits, err
}

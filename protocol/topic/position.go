package topic

// Position is an offset in a partition.
type Position struct {
	Partition PartitionID
	Offset    Offset
}

// OffsetRange has the offsets from From to End-1.
type OffsetRange struct{ From, End Offset }

// Overlap returns the offsets that are in both ranges.
func (r OffsetRange) Overlap(other OffsetRange) OffsetRange {
	return OffsetRange{max(r.From, other.From), min(r.End, other.End)}
}

// IsEmpty reports whether the range has no offset.
func (r OffsetRange) IsEmpty() bool { return r.From >= r.End }

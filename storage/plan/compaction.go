package plan

// Rules for merging. They keep the disk below twice the live data, not counting the two newest segments, and the number
// of segments small.
const (
	newestKept       = 2  // segments that a start needs
	mergeLivePercent = 60 // a segment with less than this readable is worth writing again
	mergeSmallRun    = 8  // this many neighbours are merged if they fit into one segment
)

// Old returns the number of the last segment that may be deleted or lose its checkpoint, if head is the newest.
func Old(head uint64) uint64 { return head - min(head, newestKept) }

// Live returns how many bytes of the records base..next-1 are readable from the offset low on. For a part of the range,
// it estimates this from the number of records. It is 0 only if nothing is readable.
func Live(base, next, low int64, bytes uint64) uint64 {
	switch {
	case low >= next:
		return 0
	case low <= base:
		return bytes
	}
	return max(uint64(float64(bytes)*float64(next-low)/float64(next-base)), 1)
}

// Usage has the size of a segment's batches, and how much of that is still readable. A fixed segment must not be
// merged.
type Usage struct {
	Bytes, Live uint64
	Fixed       bool
}

func (u Usage) isMostlyDead() bool { return !u.Fixed && u.Live*100 < u.Bytes*mergeLivePercent }

// Run finds adjacent old segments, from..to-1, that are worth rewriting and whose live bytes fit into segmentBytes. It
// prefers the first run that is mostly dead, then a run of small segments. The range is empty if there is none.
func Run(old []Usage, segmentBytes int64) (from, to int) {
	for from := range old {
		to, live := from, uint64(0)
		for ; to < len(old) && old[to].isMostlyDead() && live+old[to].Live <= uint64(segmentBytes); to++ {
			live += old[to].Live
		}
		if to > from {
			return from, to
		}
	}
	return small(old, uint64(segmentBytes))
}

// small finds at least mergeSmallRun neighbours that fit into one segment, none larger than half of the result. So a
// merged segment is rewritten only when its size can double.
func small(old []Usage, segmentBytes uint64) (from, to int) {
	for from := range old {
		sum := uint64(0)
		largest := uint64(0)
		end := 0
		for i := from; i < len(old) && !old[i].Fixed && sum+old[i].Live <= segmentBytes; i++ {
			sum += old[i].Live
			largest = max(largest, old[i].Live)
			if i-from+1 >= mergeSmallRun && 2*largest <= sum {
				end = i + 1
			}
		}

		if end > 0 {
			return from, end
		}
	}
	return 0, 0
}

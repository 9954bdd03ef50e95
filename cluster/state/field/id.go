package field

// The ids of partitions, incarnations, groups and scheduled records start at the number of the cluster times 2^40:
//
//	63        52 51            40 39                   0
//	+-----------+----------------+----------------------+
//	|     0     | cluster number | counter              |
//	+-----------+----------------+----------------------+
//
// So a topic can later move to another cluster with its ids (docs/internals/design.md). Ids do not tell which of two
// things is newer.
const (
	ClusterNumberMax = 1<<12 - 1
	IDCounterBits    = 40
	IDMax            = 1<<53 - 1 // the highest integer that is safe for JSON readers that use doubles
)

// IsFutureID reports whether a counter whose next value is next has yet to assign id. That is false for the ids of
// other clusters.
func IsFutureID[ID ~uint64 | ~int64](id, next ID) bool {
	return id >= next && id>>IDCounterBits == next>>IDCounterBits
}

// ValidID reports whether this cluster or another one can have given out id.
func ValidID[ID ~uint64](id, next ID) bool { return id != 0 && id <= IDMax && !IsFutureID(id, next) }

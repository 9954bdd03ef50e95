package topic

// Limits of the grammar (docs/design.md section 3).
const (
	MaxBytes    = 255 // bytes in a name or pattern
	MaxSegments = 16  // segments in a name or pattern
)

// Name is a validated topic or group name: one to MaxSegments segments of
// [A-Za-z0-9_-], joined by '.', at most MaxBytes bytes. Make one with ParseName.
type Name string

// Offset is the position of a record in its partition. Offsets are dense and
// start at 0.
type Offset int64

// PartitionID identifies one partition of one incarnation of a topic. Ids are never reused.
type PartitionID uint64

// Incarnation tells topics of the same name apart: each creation gets a new one.
type Incarnation uint64

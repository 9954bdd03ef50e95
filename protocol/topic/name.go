package topic

// MaxBytes is the most bytes in a name or pattern.
const MaxBytes = 255

// Name is a validated topic or group name: segments, which may be empty, of
// [A-Za-z0-9_-], joined by '.', at most MaxBytes bytes. Make one with ParseName. Where Kafka
// clients choose the name, it is any text that ParseID accepts.
type Name string

// Offset is the position of a record in its partition. Offsets are dense and
// start at 0.
type Offset int64

// PartitionID identifies one partition of one incarnation of a topic. Ids are never reused.
type PartitionID uint64

// Incarnation tells topics of the same name apart: each creation gets a new one.
type Incarnation uint64

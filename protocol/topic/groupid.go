package topic

// GroupID identifies one creation of a group; ids are never reused.
type GroupID uint64

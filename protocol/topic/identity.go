package topic

// Limits of names that are not topics. All packages use the same limits, so that none fails on a name that another has
// accepted.
const (
	PrincipalBytesMax = 2_048 // the identity of a client or node: as long as a SPIFFE ID may be
	NodeBytesMax      = 128   // the id of a node
)

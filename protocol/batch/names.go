package batch

import "strings"

// Names allocates header names from a shared buffer, which saves an allocation for each. One name keeps the whole
// buffer alive, so it is for readers that do not keep the names. The zero value is ready.
type Names struct{ shared strings.Builder }

// Set sets *name to a copy of to, unless the two are equal already.
func (n *Names) Set(name *string, to []byte) {
	const sharedBytes = 16 << 10
	if *name == string(to) {
		return
	}
	start := n.shared.Len()
	n.shared.Write(to)
	*name = n.shared.String()[start:]
	if n.shared.Len() > sharedBytes {
		n.shared.Reset() // starts a new buffer, so earlier names stay valid
	}
}

// Records is the function Records, with header names from n.
func (n *Names) Records(blob []byte) Cursor {
	c := Records(blob)
	c.names = n
	return c
}

package batch

import "strings"

// Names makes header names that share their memory, so that not each one is an allocation. It is for readers that do
// not keep the names. The zero value is ready.
type Names struct{ shared strings.Builder }

// Set sets a name, unless it is equal.
func (n *Names) Set(name *string, to []byte) {
	const sharedBytes = 16 << 10
	if *name == string(to) {
		return
	}
	start := n.shared.Len()
	n.shared.Write(to)
	*name = n.shared.String()[start:]
	if n.shared.Len() > sharedBytes {
		n.shared.Reset()
	}
}

// Records is the function Records, with header names from n.
func (n *Names) Records(blob []byte) Cursor {
	c := Records(blob)
	c.names = n
	return c
}

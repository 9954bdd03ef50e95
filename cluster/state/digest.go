package state

import "crypto/sha256"

// Digest is the SHA-256 of the machine's checkpoint. Equal logs give equal digests on every node. It is for tests and
// comparisons. Call it from the goroutine that calls Apply.
func (m *Machine) Digest() [32]byte {
	h := sha256.New()
	for chunk := range m.capture().Chunks() {
		h.Write(chunk)
	}
	return [32]byte(h.Sum(nil))
}

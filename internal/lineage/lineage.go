package lineage

import (
	"crypto/rand"
	"math/big"
	"strings"
)

const (
	mark        = "wxl1"
	markHex     = "77786c31"
	idBytes     = 12
	serialBytes = 20 // the most that RFC 5280 allows
)

// NextSerial returns a serial number in the lineage of previous. If that is nil or of another CA, it begins a new one.
func NextSerial(previous *big.Int) *big.Int {
	b := make([]byte, serialBytes)
	rand.Read(b[copy(b, mark):])
	if previous != nil && Marked(previous.Text(16)) {
		copy(b[:idBytes], previous.Bytes())
	}
	return new(big.Int).SetBytes(b)
}

// Marked reports whether a serial number, in lower-case hex, has the form above.
func Marked(serial string) bool {
	return len(serial) == 2*serialBytes && strings.HasPrefix(serial, markHex)
}

// ID returns what all serial numbers of a lineage begin with. Compare these to decide about a revocation.
func ID(serial string) string {
	if Marked(serial) {
		return serial[:2*idBytes]
	}
	return serial
}

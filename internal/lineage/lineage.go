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

// Issuer returns the issuer that counts in a revocation of a serial number. It is "" for the form above, because a
// lineage continues under the next CA.
func Issuer(issuer, serial string) string {
	if Marked(serial) {
		return ""
	}
	return issuer
}

// Same reports whether two certificates, each named by its issuer and serial number, are revoked together.
func Same(issuer, serial, otherIssuer, otherSerial string) bool {
	return ID(serial) == ID(otherSerial) && Issuer(issuer, serial) == Issuer(otherIssuer, otherSerial)
}

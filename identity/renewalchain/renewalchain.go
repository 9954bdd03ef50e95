package renewalchain

import (
	"crypto/rand"
	"math/big"
	"strings"
)

const (
	prefix      = "wxl1"
	prefixHex   = "77786c31"
	idBytes     = 12 // the prefix and the random bytes that a renewal chain shares
	serialBytes = 20 // the most that RFC 5280 allows
)

// NextSerial returns a new serial number in the renewal chain of previous. If previous is nil or not from Waxwing's CA,
// the number begins a new renewal chain.
func NextSerial(previous *big.Int) *big.Int {
	b := make([]byte, serialBytes)
	copy(b, prefix)
	rand.Read(b[len(prefix):])
	if previous != nil && IsWaxwingSerial(previous.Text(16)) {
		copy(b[:idBytes], previous.Bytes())
	}
	return new(big.Int).SetBytes(b)
}

// IsWaxwingSerial reports whether a serial number, in lower-case hex, has the form that Waxwing's CA issues.
func IsWaxwingSerial(serial string) bool {
	return len(serial) == 2*serialBytes && strings.HasPrefix(serial, prefixHex)
}

// ID returns what all serial numbers of a renewal chain begin with. Compare these to decide about a revocation.
func ID(serial string) string {
	if IsWaxwingSerial(serial) {
		return serial[:2*idBytes]
	}
	return serial
}

// Issuer returns the issuer under which a serial number is revoked. For a serial number from Waxwing's CA it is "",
// which means any issuer, because a renewal chain continues under the next CA.
func Issuer(issuer, serial string) string {
	if IsWaxwingSerial(serial) {
		return ""
	}
	return issuer
}

// Same reports whether two certificates, each named by its issuer and serial number, are revoked together.
func Same(issuer, serial, otherIssuer, otherSerial string) bool {
	return ID(serial) == ID(otherSerial) && Issuer(issuer, serial) == Issuer(otherIssuer, otherSerial)
}

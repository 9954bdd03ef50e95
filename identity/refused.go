package identity

import "fmt"

// Reason is a stable word for why a certificate was refused. Logs and metrics use it.
type Reason string

// Reasons.
const (
	ReasonNoIdentity  Reason = "no_identity"  // no URI SAN and no rule maps it
	ReasonManyURIs    Reason = "many_uris"    // more than one URI SAN
	ReasonBadIdentity Reason = "bad_identity" // the URI SAN is not a SPIFFE ID of the trust domain
	ReasonAmbiguous   Reason = "ambiguous"    // the rules map it to more than one principal
	ReasonRole        Reason = "role"         // a node on the client port, a client on the peer port
	ReasonRevoked     Reason = "revoked"
	ReasonIssuer      Reason = "issuer"      // its issuers may not certify the identity
	ReasonOldCRL      Reason = "crl_expired" // a revocation list is out of date, and Options.RefuseExpiredCRLs is set
	ReasonExpired     Reason = "expired"     // or not yet valid
	ReasonUntrusted   Reason = "untrusted"
	ReasonUsage       Reason = "usage" // extended key usage, or a CA certificate
	ReasonWeakKey     Reason = "weak_key"
	ReasonALPN        Reason = "alpn"
	ReasonNone        Reason = "no_certificate"
)

// RefusedError says why a certificate was refused.
type RefusedError struct {
	Reason   Reason
	Identity string // from the certificate; "" if it has none
	Detail   string // what is wrong, and what to do
	Err      error
}

func (e *RefusedError) Error() string {
	if e.Identity == "" {
		return fmt.Sprintf("certificate refused (%s): %s", e.Reason, e.Detail)
	}
	return fmt.Sprintf("certificate of %s refused (%s): %s", e.Identity, e.Reason, e.Detail)
}

func (e *RefusedError) Unwrap() error { return e.Err }

// isChainError reports whether the chain was refused, as opposed to the identity or its rights. That ends the handshake
// on every port.
func (e *RefusedError) isChainError() bool {
	switch e.Reason {
	case ReasonExpired, ReasonUntrusted, ReasonUsage, ReasonWeakKey, ReasonALPN, ReasonNone:
		return true
	}
	return false
}

package identity

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
)

// TicketSecret is the source of the client port's ticket keys. Whoever has one can forge TLS sessions, so it exists
// only in memory, and no log or format shows it.
type TicketSecret [32]byte

// NewTicketSecret generates a secret.
func NewTicketSecret() TicketSecret {
	var s TicketSecret
	rand.Read(s[:])
	return s
}

const hiddenSecret = "(ticket secret)"

// Format hides the secret from all verbs of package fmt.
func (TicketSecret) Format(f fmt.State, _ rune) { io.WriteString(f, hiddenSecret) }

// MarshalText hides the secret from logs and JSON.
func (TicketSecret) MarshalText() ([]byte, error) { return []byte(hiddenSecret), nil }

// ticketPurpose separates ticket keys from other keys that may be derived from a secret in future.
const ticketPurpose = "waxwing/1 compressed session tickets"

// ticketKeys derives one ticket key from each secret and from the settings by which clients are verified. A change of
// the revocations, the roots or the identity rules changes the keys, so earlier tickets need a full handshake. Nodes
// with the same secrets and settings resume each other's sessions.
func (s *snapshot) ticketKeys(o *Options, secrets []TicketSecret) [][32]byte {
	text := fmt.Appendf(nil, "%s\n%s\n%x\n%d\n", ticketPurpose, o.TrustDomain, s.trustHash, s.revoked.Version)
	for _, r := range o.Rules {
		text = fmt.Appendf(text, "%q %q %q\n", r.From, r.Match, r.Node)
	}
	text = fmt.Appendf(text, "%x %t\n", s.issuers, o.RefuseExpiredCRLs)

	keys := make([][32]byte, len(secrets))
	for i, secret := range secrets {
		h := hmac.New(sha256.New, secret[:])
		h.Write(text)
		h.Sum(keys[i][:0])
	}
	return keys
}

// ownSecretsMax is how many secrets of its own a node keeps: the current one and the previous one.
const ownSecretsMax = 2

// SetTicketSecrets sets the cluster's secrets; the first one is for new tickets. Without any, the node uses its own
// secrets, which no other node knows.
func (s *Source) SetTicketSecrets(secrets []TicketSecret) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clusterSecrets = slices.Clone(secrets)
	next := *s.current.Load()
	s.installLocked(&next)
}

// rotateTickets replaces the node's own secret. Tickets of the previous one can still be resumed.
func (s *Source) rotateTickets() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ownSecrets = append([]TicketSecret{NewTicketSecret()}, s.ownSecrets[:min(len(s.ownSecrets), ownSecretsMax-1)]...)
	next := *s.current.Load()
	s.installLocked(&next)
}

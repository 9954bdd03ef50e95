package identity

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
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
// with the same secrets and settings resume each other's sessions. The lists of CAs are left out, because each node has
// its own; verify applies them to a resumed session too.
func (s *snapshot) ticketKeys(o *Options, secrets []TicketSecret) [][32]byte {
	text := fmt.Appendf(nil, "%s\n%s\n%x\n%d\n", ticketPurpose, o.TrustDomain, s.files.rootsHash(), s.revoked.Version)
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

// SharedSecret is a ticket secret of the cluster.
type SharedSecret struct {
	Secret TicketSecret
	Nodes  []string // the nodes that have got a copy
}

// SetTicketSecrets sets the cluster's secrets, the newest first. The node uses a secret only while it trusts all nodes
// that have a copy; see NodeTrusted. Without such a secret, it uses its own, which no other node knows.
func (s *Source) SetTicketSecrets(secrets []SharedSecret) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// A new secret usually joins the previous one. It replaces that only if a node that knows it is left out.
	if len(s.shared) > 0 && indexOfSecret(secrets, s.shared[0].Secret) < 0 {
		defer s.distrustSessionsLocked()
	}

	s.shared = slices.Clone(secrets)
	s.leaked = slices.DeleteFunc(s.leaked, func(secret TicketSecret) bool { return indexOfSecret(secrets, secret) < 0 })

	next := *s.current.Load()
	s.installLocked(&next)
}

func indexOfSecret(secrets []SharedSecret, secret TicketSecret) int {
	return slices.IndexFunc(secrets, func(shared SharedSecret) bool { return shared.Secret == secret })
}

// usableSecretsLocked returns the secrets for tickets, and whether one has just turned out to be leaked. A leaked
// secret stays so, even if its node gets a new certificate.
func (s *Source) usableSecretsLocked(snap *snapshot) (usable []TicketSecret, newLeak bool) {
	isUntrusted := func(node string) bool { return !snap.nodeTrusted(node) }

	for _, shared := range s.shared {
		switch {
		case slices.Contains(s.leaked, shared.Secret):
		case slices.ContainsFunc(shared.Nodes, snap.nodeRevoked):
			s.leaked = append(s.leaked, shared.Secret)
			newLeak = true
		case slices.ContainsFunc(shared.Nodes, isUntrusted): // The secret is usable once that node has opened a link.
		default:
			usable = append(usable, shared.Secret)
		}
	}

	if len(usable) == 0 {
		usable = s.ownSecrets
	}
	return usable, newLeak
}

// ErrResumed is the error of Recheck for a connection that may have resumed a forged session. The client can connect
// again at once.
var ErrResumed = errors.New("this connection has resumed a TLS session, and a node that knows the keys of session " +
	"tickets was revoked or removed since; connect again")

// TicketEpoch counts how often the node has stopped trusting the sessions that were resumed until then; see
// Peer.TicketEpoch.
func (s *Source) TicketEpoch() uint64 { return s.ticketEpoch.Load() }

// distrustSessionsLocked has the resumed connections ended. The secrets that could have forged them must be out of use
// already, or a handshake could begin in the new epoch with one of them.
func (s *Source) distrustSessionsLocked() {
	s.ticketEpoch.Add(1)
	s.notifyLocked()
}

// rotateTickets replaces the node's own secret. Tickets of the previous one can still be resumed.
func (s *Source) rotateTickets() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ownSecrets = append([]TicketSecret{NewTicketSecret()}, s.ownSecrets[:min(len(s.ownSecrets), ownSecretsMax-1)]...)
	next := *s.current.Load()
	s.installLocked(&next)
}

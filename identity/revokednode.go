package identity

import (
	"crypto/x509"
	"errors"
)

// NodeRevoked reports whether a node is revoked: by its identity, or by the certificate of its last link with this
// node. Without such a link since the start, a revoked serial number, key or list of a CA does not count.
func (s *Source) NodeRevoked(node string) bool { return s.current.Load().nodeRevoked(node) }

func (s *snapshot) nodeRevoked(node string) bool {
	return s.revokedCerts[node] || s.revoked.has(identityTarget(Principal(BrokerID(s.trust.domain, node))))
}

// NoteNode remembers the certificate with which a member of the cluster has opened a link.
func (s *Source) NoteNode(p *Peer) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.nodeCerts[p.Node] = p.presented

	// The node may have a new certificate, or this one may have been revoked during the handshake.
	snap := s.current.Load()
	if snap.revokedCerts[p.Node] != snap.certRevoked(p.Node, p.presented) {
		next := *snap
		s.installLocked(&next)
	}
}

// revokedCertsLocked returns the nodes whose last certificate is revoked.
func (s *Source) revokedCertsLocked(snap *snapshot) map[string]bool {
	revoked := map[string]bool{}
	for node, presented := range s.nodeCerts {
		revoked[node] = snap.certRevoked(node, presented)
	}
	return revoked
}

func (s *snapshot) certRevoked(node string, presented []*x509.Certificate) bool {
	id := ID{Principal: Principal(BrokerID(s.trust.domain, node)), Role: RoleBroker, Node: node}
	_, err := s.checkChain(PeerPort, id, presented)

	refused, ok := errors.AsType[*RefusedError](err)
	return ok && refused.Reason == ReasonRevoked
}

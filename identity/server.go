package identity

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// The extended key usages that a leaf must have, by role. The rest of the chain must allow only the first one.
var (
	clientUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	peerUsages   = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}
)

// ServerConfig returns the config of one port. Reloads and revocations apply to it without further calls.
func (s *Source) ServerConfig(port Port) *tls.Config {
	outer := s.current.Load().configs[port].Clone()
	outer.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		// A node that does not issue takes renewals, too, so that it can name the voters. It is never sent a token.
		if alpn := hello.SupportedProtos; port == ClientPort && len(alpn) == 1 {
			if alpn[0] == ALPNRenew || alpn[0] == ALPNEnroll && s.options.Issues {
				return s.current.Load().requestConfig(alpn[0]), nil
			}
		}
		return s.current.Load().configs[port], nil
	}
	return outer
}

// newConfig builds the config of a port for one snapshot.
func (s *Source) newConfig(snap *snapshot, port Port, ticketKeys [][32]byte) *tls.Config {
	c := &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{snap.certificate()},
		ClientAuth:             tls.RequireAndVerifyClientCert,
		ClientCAs:              snap.trust.roots,
		NextProtos:             port.protocols(),
		SessionTicketsDisabled: port != ClientPort,
		VerifyConnection:       func(cs tls.ConnectionState) error { return s.verify(port, cs) },
	}

	// crypto/tls knows only the intermediates that a client sends. So it may also end a chain at one that the node has.
	// That only lets the client reach verify, which completes the chain and requires a root.
	if port != PeerPort {
		c.ClientCAs = CertPool(slices.Concat(snap.trust.issuers, snap.files.signers)...)
	}

	if port != PeerPort && snap.files.server != nil {
		c.Certificates[0] = *snap.files.server
	}

	if port == ClientPort {
		tickets := newTicketCodec(ticketKeys, snap.files.cas)
		c.WrapSession = tickets.wrap
		c.UnwrapSession = tickets.unwrap
	}
	return c
}

// verify is the VerifyConnection callback of a port. On the client port it lets the handshake succeed if only the
// identity is refused, because a TLS alert could not tell the client why.
func (s *Source) verify(port Port, cs tls.ConnectionState) error {
	err := s.checkConnection(port, cs)
	if refused, ok := errors.AsType[*RefusedError](err); ok {
		s.options.Metrics.Refused(port, refused.Reason)
		if port == ClientPort && !refused.isChainError() {
			return nil // Peer returns the same error, and the broker sends it in a frame
		}
	}
	return err
}

// checkConnection applies every rule of a port to a connection.
func (s *Source) checkConnection(port Port, cs tls.ConnectionState) error {
	if !port.speaks(cs.NegotiatedProtocol) {
		return &RefusedError{Reason: ReasonALPN,
			Detail: fmt.Sprintf("the client did not offer a supported protocol (ALPN %q); this port speaks %v",
				cs.NegotiatedProtocol,
				port.protocols())}
	}
	_, err := s.examine(port, cs.PeerCertificates)
	return err
}

// Peer identifies the other end after a handshake. It applies every rule again. If the error is a *RefusedError, tell
// the peer and close the connection.
func (s *Source) Peer(cs tls.ConnectionState) (Peer, error) {
	port, ok := portOf(cs.NegotiatedProtocol)
	if !ok {
		return Peer{}, &RefusedError{Reason: ReasonALPN,
			Detail: fmt.Sprintf("no port speaks the protocol %q (ALPN)", cs.NegotiatedProtocol)}
	}
	return s.PeerAt(port, cs)
}

// PeerAt is like Peer, for a port that cannot be recognised by its ALPN protocol, such as Kafka's.
func (s *Source) PeerAt(port Port, cs tls.ConnectionState) (Peer, error) {
	p, err := s.examine(port, cs.PeerCertificates)
	p.describe(&cs)
	p.TicketEpoch = s.TicketEpoch()
	return p, err
}

// Recheck applies every rule to a live connection: its certificate may have expired or been revoked, or its issuer may
// no longer be trusted. The error is a *RefusedError, or ErrResumed.
func (s *Source) Recheck(p *Peer) error {
	if _, err := s.examine(p.port, p.presented); err != nil {
		return err
	}

	if p.Resumed && p.TicketEpoch != s.TicketEpoch() {
		return ErrResumed
	}
	return nil
}

// examine applies the rules of chain, identity, role and revocation. Even with an error, the Peer has what the
// certificate claims.
func (s *Source) examine(port Port, presented []*x509.Certificate) (Peer, error) {
	snap := s.current.Load()
	if len(presented) == 0 {
		return Peer{}, &RefusedError{Reason: ReasonNone, Detail: "no certificate was presented"}
	}

	if port != PeerPort {
		presented = snap.files.complete(presented)
	}

	leaf := presented[0]
	p := Peer{Leaf: leaf, presented: presented, port: port}
	id, identityErr := identify(leaf, s.options.TrustDomain, s.options.Rules)
	p.Principal = id.Principal
	p.Role = id.Role
	p.Node = id.Node

	// An error of the chain takes precedence over identityErr, because only it ends the handshake on every port.
	until, err := snap.checkChain(port, id, presented)
	if err != nil {
		return p, withIdentity(err, id)
	}

	p.NotAfter = until
	if identityErr != nil {
		return p, identityErr
	}
	return p, snap.checkIdentity(port, id)
}

// checkChain verifies a chain for the usages of the role, applies refuseChain, and returns when the chain expires.
func (s *snapshot) checkChain(port Port, id ID, presented []*x509.Certificate) (time.Time, error) {
	refuse := func(chain *validChain) error { return s.refuseChain(id, chain) }
	if port == PeerPort || id.Role == RoleBroker {
		return verifyChain(s.brokers, presented, s.trust, peerUsages, refuse)
	}
	return verifyChain(s.clients, presented, s.trust, clientUsages, refuse)
}

// refuseChain returns why a verified chain is refused for an identity: a revoked certificate, an outdated revocation
// list, or an issuer that may not certify the identity. It returns nil if the chain is accepted.
func (s *snapshot) refuseChain(id ID, chain *validChain) error {
	for i, c := range chain.certs {
		how := s.revoked.whyRevoked(c)
		if how == "" {
			continue
		}
		if i > 0 {
			return &RefusedError{Reason: ReasonRevoked, Detail: "the certificate of its issuer is revoked: " + how +
				"; get a new certificate from another issuer"}
		}
		return &RefusedError{Reason: ReasonRevoked, Detail: how + "; get a new certificate, or ask an admin"}
	}

	// Nodes are not refused, because the cluster must work to get a new list. To refuse a node, remove it.
	if s.refuseExpired && id.Role != RoleBroker && !chain.listsEnd.IsZero() && time.Now().After(chain.listsEnd) {
		return &RefusedError{Reason: ReasonOldCRL,
			Detail: "the revocation list of its issuer is out of date since " +
				chain.listsEnd.UTC().Format(time.RFC3339) + "; install a new list on the broker (tls.crl or tls.crl_urls)"}
	}
	return s.issuers.check(id, chain)
}

// checkIdentity returns an error if an identity has the wrong role for a port, or is revoked.
func (s *snapshot) checkIdentity(port Port, id ID) error {
	if (port == ClientPort || port == KafkaPort) && id.Role != RoleClient {
		return &RefusedError{Reason: ReasonRole, Identity: string(id.Principal),
			Detail: "the certificate of a node has no client permissions; use a client certificate"}
	}
	if port == PeerPort && id.Role != RoleBroker {
		return &RefusedError{Reason: ReasonRole, Identity: string(id.Principal),
			Detail: "this port is for nodes (spiffe://TRUST-DOMAIN/broker/NODE); clients connect to the client port"}
	}
	if s.revoked.has(identityTarget(id.Principal)) {
		return &RefusedError{Reason: ReasonRevoked, Identity: string(id.Principal),
			Detail: "the identity is revoked; ask an admin"}
	}
	return nil
}

// withIdentity adds the identity to a *RefusedError that has none. It returns other errors unchanged.
func withIdentity(err error, id ID) error {
	if refused, ok := errors.AsType[*RefusedError](err); ok && refused.Identity == "" {
		with := *refused
		with.Identity = string(id.Principal)
		return &with
	}
	return err
}

// DialConfig returns the config of a link to another node. The certificate's identity decides, not the host name: the
// other end must be that node, by SPIFFE ID or by a rule (Options.Rules), and satisfy every rule of the peer port. Ask
// for a new config for each link, so that it follows reloads.
func (s *Source) DialConfig(node string) *tls.Config {
	snap := s.current.Load()
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		NextProtos:           PeerPort.protocols(),
		InsecureSkipVerify:   true, // no host name is checked; verifyNode verifies the chain and the identity
		VerifyConnection:     func(cs tls.ConnectionState) error { return s.verifyNode(cs, node) },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return snap.files.cert, nil },
	}
}

// verifyNode is VerifyConnection of a link that this node dials.
func (s *Source) verifyNode(cs tls.ConnectionState, node string) error {
	if err := s.checkConnection(PeerPort, cs); err != nil {
		return err
	}

	id, err := identify(cs.PeerCertificates[0], s.options.TrustDomain, s.options.Rules)
	if err != nil {
		return err
	}
	if id.Node != node {
		return &RefusedError{Reason: ReasonRole, Identity: string(id.Principal),
			Detail: fmt.Sprintf("node %q was dialed; check its address", node)}
	}
	return nil
}

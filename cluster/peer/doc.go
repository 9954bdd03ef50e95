// Package peer makes links between nodes: mutual TLS on the peer port, then PEER_HELLO, and only then the first byte of
// the link's own protocol. docs/internals/links.md has the frames, and docs/internals/identity.md the rules.
//
// Invariants:
//
//   - Both ends check: TLS verifies chain, usage, trust domain, role, revocation and ALPN; PEER_HELLO names both
//     nodes, and the sender's name must match its certificate.
//   - A handler gets a connection only after that. Only members reach a handler.
//   - Every link is known: it ends when its certificate does, when it is revoked, when Suspend or Shutdown is called.
//     hashicorp/raft's NetworkTransport does not close what it accepted; this package does.
//
// It does not know what is sent over a link, nor who is a member: its owner says so.
//
// This package is not part of the stable API, and may change in any release.
package peer

// Package identity turns a verified certificate chain into a Principal. No other package builds a tls.Config or parses
// certificates and keys. docs/internals/identity.md is normative.
//
// Every rule runs in tls.Config.VerifyConnection, which Go also calls for resumed connections (it does not call
// VerifyPeerCertificate for them), and again in Source.Peer, so that no path skips a check. Errors of the chain
// (untrusted, expired, wrong usage, weak key, no ALPN) end the handshake on every port. Errors of identity or rights
// (SAN, role, issuer, revocation) end it on the peer and HTTPS ports. On the client port the handshake succeeds, and
// Source.Peer returns the *RefusedError that the broker sends as a typed frame, because a TLS alert cannot say why.
//
// Package policy decides what a principal may do.
//
// This package is not part of the stable API, and may change in any release, except for the types and constants
// that client and waxwingtest expose.
package identity

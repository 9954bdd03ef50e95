// Package issuer issues certificates on a node that has the issuing key: for a token (enrolment), or for the previous
// certificate (renewal). Each has its own ALPN protocol on the client port, with one request and one answer.
//
// A certificate is in the log before its holder gets it. The state machine uses up the token and checks revocations,
// so two nodes cannot accept one token, and a renewal cannot overtake a revocation.
//
// There is one exception. Nodes with expired certificates cannot form a quorum. So without a quorum, a node's
// certificate is renewed if nothing on this node's disk revokes it, and is recorded later. Clients must wait.
//
// A certificate for an OIDC token (an exchange) comes over the protocol of enrolment, too. It is never in the log.
//
// A node whose clock disagrees with the majority signs nothing.
//
// A node without the issuing key answers a renewal with the addresses of the voters; see Referrer.
package issuer

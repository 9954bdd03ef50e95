// Package ticketkey shares the keys of TLS session tickets among the nodes of a cluster, so that a client can resume
// its session on any of them (docs/internals/identity.md, rule 6).
//
// The leader makes a secret and proposes a copy for each node, encrypted with that node's key. Each node decrypts its
// copy and derives its ticket keys from it. So the secret exists only in the memory of nodes. A node that can decrypt
// none uses secrets of its own, and clients that come from another node do a full handshake.
package ticketkey

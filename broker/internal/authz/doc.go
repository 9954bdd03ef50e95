// Package authz holds the policy and the revocation list that are in force on a node, and knows whether they are
// recent enough to serve clients.
// It also decides whether the work that a client has left behind stays in force; see Authority.CheckCredential.
//
// A node's copies are old if it was stopped, paused or partitioned, or if it lags. So it regularly confirms their
// versions with the leader, and serves clients only while the last confirmation is recent (docs/internals/identity.md).
// A starting node cannot apply its log without a majority. Until then it only reports its status, and authorises that
// by the policy and the revocations on its disk.
package authz

// Package membership decides which nodes belong to the cluster.
//
// A member is a name and a disk. The certificate holds the name, and raft's configuration names both. A node with an
// empty disk is a new member, whatever its name has promised before (docs/internals/raft.md).
//
// An admin's change is a command in the log first: the replicated state says which nodes are members (Changer). The
// leader then makes raft's configuration follow (Reconciler). If the leader fails in between, the next one continues.
//
// The other parts: empty nodes begin a cluster together (Bootstrapper); a node decides which nodes may open links to it
// (Directory) and finds members when it has no leader (Discovery); the leader publishes the nodes' descriptions of
// themselves (Registrar); a node notices that it was removed or has lost data (Removal).
package membership

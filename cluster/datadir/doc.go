// Package datadir owns the data folder of a node: it locks the folder, knows its owner, and notices when a part of it
// is missing, older than the rest, or another node's. A node that has lost votes or acknowledged entries must not vote,
// so such a folder is refused.
//
// A folder has:
//
//	LOCK        locked while a process uses the folder
//	node.json   the node's id, and the random ID of the folder
//	seal.key    the node's private encryption key (one of several nodes only)
//	skip.json   entries of the log that this node skips (rare)
//	policy-reset.json  a policy that the next start proposes (rare)
//	FAILOVER    a standby without a leader stops while a recovery locks this file
//	raft/       package cluster/internal/raftlog
//	storage/    package storage
//	REMOVED, OUTDATED, DIVERGED, RESTORING   why no node may start here
//
// This package is not part of the stable API, and may change in any release.
package datadir

package failpoint

import "slices"

// points lists the persistent steps. A test compares the list with the code. Other tests inject each of Failures at
// each point, and fail if a point is never reached.
var points = []string{
	"node.write", "node.rename", "node.syncdir", "part.write", "sealkey.write", // the folder's owner and parts
	// the raft log
	"meta.write", "meta.rename", "meta.syncdir", "raft.set", "raft.append", "raft.delete", "raft.compact",
	"fsm.apply",
	"storage.empty", "segment.open", "storage.write", "segment.rotate", "segment.turn", // the active segment
	"seal.checkpoint", "seal.close", "seal.room", "seal.sync", "seal.verify", "seal.summary", "seal.rename",
	"seal.syncdir", "seal.table",
	"manifest.write", "manifest.rename", "manifest.syncdir", "segment.unseal", "segment.delete", "file.sync",
	"install.begin", "install.write", "install.sync", "install.seal", // a segment from another node
	"segment.move", "raft.wipe", // putting it in place
	// a backup
	"snapshot.create", "export.read", "snapshot.write", "snapshot.sync", "snapshot.prove", "snapshot.rename",
	"snapshot.syncdir",
	// a restore
	"restore.mkdir", "restore.mark", "restore.segments", "restore.log", "restore.node", "restore.unmark",
	"restore.syncdir",
	"policyreset.remove",
	"tier.marker", "tier.data", "tier.probe", "tier.mark", "tier.propose", "tier.claim", "tier.delete", // the bucket
}

// Points lists every persistent step of the program.
func Points() []string { return slices.Clone(points) }

// Package cluster makes commands durable and applies them in the same order on every node. It collects the commands of
// many connections into raft entries (group commit), runs the state machine on the committed entries, and hands the
// batches to storage.
//
// Invariants: a command is answered OK only after a majority has fsynced its entry; answers come in log order, after
// the change is visible; a fault of the log or of the state machine ends the process (Options.OnFatal), and nothing is
// acknowledged after it.
//
// Replica connects the parts. These packages in cluster/internal replicate commands:
//
//	propose      queues commands, and forwards them to the leader
//	raftnode     runs hashicorp/raft on this node
//	raftlog      stores the raft log on disk
//	transport    carries raft's requests between nodes
//	readindex    makes reads linearizable
//	logtime      keeps the clock that stamps entries
//
// These manage the nodes:
//
//	membership   bootstraps a cluster, and adds, replaces and removes nodes
//	leadership   transfers leadership, and replaces a leader that cannot work
//	divergence   detects nodes that have applied different entries
//	ticketkey    shares the keys of TLS session tickets
//	control      carries single requests between nodes
//
// These manage the stored records:
//
//	retention    rotates and merges segments, enforces the limits of topics, and trims the raft log
//	cleaner      finds the records that compacted topics no longer need
//	segmentsync  copies sealed segments between nodes, to catch up or to repair
//	archiver     uploads entries and segments to the bucket, for restores
//	offloader    moves old records of tiered topics to the bucket
//	cloneguard   stops deletions in the bucket while they may be unsafe
//
// The direct subpackages are also used outside cluster:
//
//	state        is the replicated state machine
//	archive      defines the objects of the archive, and reads them
//	tier         reads a partition from the disk or the bucket
//	leader       says which node leads, and announces changes
//	peer         opens authenticated links between nodes
//	datadir      locks and checks the data folder
//	recovery     checks, recovers and restores stopped nodes
//
// Only this package and those below it see types of hashicorp/raft.
//
// This package is not part of the stable API, and may change in any release.
package cluster

// Package cluster makes commands durable and applies them in the same order on every node. It collects the commands of
// many connections into raft entries (group commit), runs the state machine on the committed entries, and hands the
// batches to storage.
//
// Invariants: a command is answered OK only after a majority has fsynced its entry; answers come in log order, after
// the change is visible; a fault of the log or of the state machine ends the process (Options.OnFatal), and nothing is
// acknowledged after it.
//
// Replica connects the parts. Most of them are packages below this one:
//
//	raftnode    hashicorp/raft on this node: its servers, how far the log is committed
//	leader      who leads: a value that announces its changes
//	raftlog     the raft log on disk
//	transport   raft's requests between nodes
//	propose     the queue of commands, and the way to the leader
//	membership  joins, removals, the configuration of raft
//	leadership  transfers, and leaders that cannot do their work
//	readindex   linearizable reads
//	segment     copying sealed segments: snapshots, installs, repairs
//	retention   new segments, limits of topics, trimming the raft log
//	logtime     the time that stamps entries
//	ticketkey   keys of TLS session tickets
//	control     single requests between nodes
//	peer        links between nodes
//	datadir     the data folder
//	recovery    work on stopped nodes
//
// Only this package and those below it see types of hashicorp/raft.
package cluster

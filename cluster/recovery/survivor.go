package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// Survivor is the locked folder of a stopped node whose cluster has lost its majority for good. Recover turns that node
// into a single-node cluster (docs/internals/recovery.md).
//
// OpenSurvivor has checked every batch of every sealed segment (except on a standby), every entry of the raft log, the
// resulting state, and that no record is missing. A Survivor is not safe for concurrent use.
type Survivor struct {
	Report SurvivorReport

	dir     *datadir.Dir
	keys    *keyring.Ring
	head    storage.Head // the newest sealed segment; zero if there is none
	machine *state.Machine
	skipped datadir.SkippedEntries
	members raftnode.Members                   // raft's newest configuration
	servers []raft.Server                      // the servers of that configuration
	term    uint64                             // the current term in raft's stable store
	tails   map[topic.PartitionID]topic.Offset // per partition, the first offset that is only in the raft log
}

// RecoveryState says what a survivor needs.
type RecoveryState int

// Recovery states.
const (
	MajorityLost       RecoveryState = iota // the node needs other nodes for a majority
	RecoveryUnfinished                      // an earlier recovery was interrupted; Recover completes it
	RecoveryNotNeeded                       // this node is a majority by itself

	// LogShortened means that the node is a majority by itself, but refuses to start because it has lost the end of its
	// log. Recover makes a new cluster of it, too.
	LogShortened
)

// SurvivorReport describes a survivor.
type SurvivorReport struct {
	State   RecoveryState
	Node    string
	Standby bool   // it is a standby, or was one until an unfinished recovery; its sealed batches were not read
	Cluster string // the cluster's id; the new one once a recovery was decided
	Members []SurvivorMember
	Removed []string // sorted ids of the nodes that have a tombstone, or get one by a recovery

	Missing     string // describes the entries lost from the end of the log; "" = none
	First, Last uint64 // entries of the raft log; Last is the sealed point if there is none after it
	LastTerm    uint64 // term of entry Last; the survivor with the highest (LastTerm, Last) is the most up to date
	Segment     uint64 // newest sealed segment; 0 = none
	Sealed      uint64 // last sealed entry
	Partitions  []SurvivorPartition

	Descendant *Descendant // only after a recovery
}

// SurvivorMember is a node of raft's newest configuration.
type SurvivorMember struct {
	Node  string
	Peer  string
	Voter bool
}

// SurvivorPartition describes a partition in which the node has the records First to Next-1.
type SurvivorPartition struct {
	Topic       string
	Partition   uint32
	First, Next int64
	Tiered      int64 // number of records, from First on, that are only in the bucket
}

// OpenSurvivor locks and checks the folder of a stopped node. Nothing in it is changed; report is called with each
// segment that was read. It returns an error if something is damaged, or if the node was never one of several.
func OpenSurvivor(ctx context.Context, path string, keys *keyring.Ring,
	report func(storage.SegmentStatus)) (*Survivor, error) {
	if err := cluster.CheckLayout(path, keys); err != nil {
		return nil, err
	}
	if err := cluster.CheckKeys(path, keys); err != nil {
		return nil, err
	}

	dir, err := datadir.LockForRecovery(ctx, path)
	if err != nil {
		return nil, err
	}

	s := &Survivor{dir: dir, keys: keys, tails: map[topic.PartitionID]topic.Offset{}}
	err = s.load()
	if err == nil {
		err = s.check(ctx, report)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Close unlocks the folder.
func (s *Survivor) Close() error { return s.dir.Close() }

// sealed returns the newest sealed segment, if there is one.
func (s *Survivor) sealed() (storage.Head, bool) { return s.head, s.head.Number > 0 }

// load reads the node's id and its skipped entries. It refuses a removed node and an unfinished restore.
func (s *Survivor) load() error {
	if err := errors.Join(s.dir.CheckRestored(), s.dir.CheckRemoved()); err != nil {
		return err
	}
	err := s.dir.Load()
	s.Report.Node = s.dir.Node()
	if err == nil {
		s.skipped, err = s.dir.SkippedEntries()
	}
	return err
}

// check rebuilds the state in memory, decides what the node needs, and verifies its records, which takes longest.
func (s *Survivor) check(ctx context.Context, report func(storage.SegmentStatus)) (err error) {
	s.head, _, err = storage.ReadHead(s.dir.Store(), s.keys)
	if err == nil {
		err = s.restore()
	}
	if err == nil {
		err = s.replay(ctx)
	}
	if err == nil {
		err = s.classify()
	}
	if err == nil {
		err = s.verify(ctx, report)
	}

	if err != nil {
		return fmt.Errorf("data directory %s: %w", s.dir.Path(), err)
	}
	return nil
}

// restore loads the state machine and raft's configuration from the newest sealed segment.
func (s *Survivor) restore() (err error) {
	h := &s.head
	if _, has := s.sealed(); !has {
		s.machine = state.New(apply.Limits{})
		return nil
	}
	if s.machine, err = cluster.RestoreState(apply.Limits{}, storage.ReadCheckpoint(s.dir.Store(), s.keys),
		h.Point.Index, h.Number); err != nil {
		return err
	}

	var c raft.Configuration
	s.members, c, err = raftnode.ParseMembers(h.Point.Meta)
	s.servers = c.Servers
	s.Report.Segment = h.Number
	s.Report.Sealed = h.Point.Index
	return err
}

// replay applies the entries after the last sealed one to the state in memory. All of them count as committed, because
// the nodes that could say otherwise are lost.
func (s *Survivor) replay(ctx context.Context) error {
	log, err := raftlog.OpenReadOnly(s.dir.Raft(), s.keys, s.sealed)
	if err != nil {
		return err
	}
	defer log.Close()

	report := &s.Report
	err = log.Check()
	if errors.Is(err, raftlog.ErrIncomplete) {
		// The log has lost its last entries. That stops a start, but a recovery reports the loss and accepts it.
		report.Missing = err.Error()
		err = nil
	}
	if err != nil {
		return err
	}
	if report.First, report.Last, err = log.Bounds(); err != nil {
		return err
	}

	if s.term, err = log.GetUint64([]byte(raftnode.TermKey)); err != nil {
		return err
	}

	// Refuse a folder in which an install of another node's segments was interrupted: its log does not continue them.
	if err := s.checkInstalled(log); err != nil {
		return err
	}

	// If the log has no entry after the last sealed one, that one is the node's last entry.
	report.Last = max(report.Last, report.Sealed)
	report.LastTerm = s.head.Point.Term
	for i := report.Sealed + 1; i <= report.Last; i++ {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		var l raft.Log
		if err := log.GetLog(i, &l); err != nil {
			return err
		}
		if err := s.apply(&l); err != nil {
			return fmt.Errorf("entry %d: %w", i, err)
		}
		report.LastTerm = l.Term
	}

	pending, err := cluster.RecoveryPending(log)
	if pending {
		report.State = RecoveryUnfinished
	}
	return err
}

// checkInstalled refuses the folder if installing segments from another node was interrupted. The log then does not
// continue the installed segments, and the next start would empty it.
func (s *Survivor) checkInstalled(log *raftlog.Log) error {
	if !s.head.Installed || s.Report.Last == 0 {
		return nil
	}

	// If the log ends before the installed entry, the term stays 0 and does not match.
	var entry raft.Log
	if s.Report.Last >= s.head.Point.Index {
		if err := log.GetLog(s.head.Point.Index, &entry); err != nil {
			return err
		}
	}

	if entry.Term != s.head.Point.Term {
		return errors.New("the node stopped while it installed data from another node: start the node once, which " +
			"completes it without the other nodes, and stop it again")
	}
	return nil
}

// apply does what the state machine of a running node does with an entry, without keeping its records.
func (s *Survivor) apply(l *raft.Log) (err error) {
	switch l.Type {
	case raft.LogConfiguration:
		s.members = raftnode.Members{Index: l.Index, Encoded: l.Data}
		c, err := raftnode.DecodeConfiguration(l.Data)
		s.servers = c.Servers
		return err
	case raft.LogCommand:
		var e apply.Effects
		if state.IsRecovery(l.Data) {
			// Note whether the node was a standby before this entry makes it a voter.
			s.Report.Standby = s.machine.View().IsStandby(s.Report.Node)
		}

		err = cluster.ApplyEntry(s.machine, &s.skipped, l, &e, slog.New(slog.DiscardHandler))
		for _, a := range e.Appends {
			if _, there := s.tails[a.Partition]; !there {
				s.tails[a.Partition] = a.Base
			}
		}
	}
	return err
}

// classify decides whether the node needs a recovery, and completes the report. It returns an error if the node cannot
// be recovered, for example because it is not a member of a cluster.
func (s *Survivor) classify() error {
	report := &s.Report
	view := s.machine.View()
	report.Cluster = view.ClusterID()

	// The leader moves a nonvoter by taking it out of raft's configuration, and adding it again. The log may end between
	// these two entries, and then only the state lists the node.
	member, _ := view.Member(report.Node)
	_, configured := raftnode.Find(s.servers, report.Node)
	if !configured && member.Peer != "" && member.Disk == s.dir.Disk() {
		s.servers = append(s.servers, raft.Server{ID: raft.ServerID(member.Node), Suffrage: raft.Nonvoter,
			Address: raftnode.DiskAddress(member.Node, member.Disk, member.Peer)})
	}

	ownIndex := -1
	otherVoters := 0
	for i, server := range s.servers {
		// A node that runs alone has no peer address. It needs a recovery only if it has lost the end of its log, or to
		// complete an earlier recovery.
		node, address, err := raftnode.SplitAddress(server.Address)
		if err != nil && report.Missing == "" && report.State != RecoveryUnfinished {
			return fmt.Errorf("node %s runs alone and is not part of a cluster: there is nothing to recover",
				report.Node)
		}
		if err != nil {
			node = string(server.ID)
		}

		voter := server.Suffrage == raft.Voter
		report.Members = append(report.Members, SurvivorMember{node, address, voter})

		// A member with this node's name but another disk is not this folder.
		if disk := raftnode.Disk(server.Address); node == report.Node && (disk == "" || disk == s.dir.Disk()) {
			ownIndex = i
		} else if voter {
			otherVoters++
		}
	}

	wasStandby := report.Standby && report.State == RecoveryUnfinished // see apply
	report.Standby = member.Standby || wasStandby

	// State is MajorityLost, its zero value, unless replay has found an unfinished recovery.
	switch {
	case member.Removed:
		return datadir.ErrRemoved
	case ownIndex < 0 && len(s.servers) == 0:
		return fmt.Errorf("node %s has no log: it never got anything from a cluster", report.Node)
	case ownIndex < 0:
		return fmt.Errorf("the log of node %s is incomplete and does not list it as a member of the cluster: recover "+
			"on a member", report.Node)
	case report.Cluster == "":
		return fmt.Errorf("the cluster of node %s never got its id, so nothing was ever acknowledged: start over with "+
			"empty data directories", report.Node)
	case report.State == MajorityLost && otherVoters == 0 && report.Missing != "":
		report.State = LogShortened
	case report.State == MajorityLost && otherVoters == 0:
		report.State = RecoveryNotNeeded
	}

	report.Removed = s.removed(view)
	s.reportPartitions(view)
	return nil
}

// removed lists the nodes that have a tombstone, or get one by the recovery.
func (s *Survivor) removed(view *state.View) (list []string) {
	undecided := s.Report.State == MajorityLost || s.Report.State == LogShortened
	for _, m := range view.Members() {
		if m.Node != s.Report.Node && (m.Removed || undecided) {
			list = append(list, m.Node)
		}
	}

	// Raft's configuration may have nodes that the state machine does not know.
	for _, m := range s.Report.Members {
		if m.Node != s.Report.Node && undecided && !slices.Contains(list, m.Node) {
			list = append(list, m.Node)
		}
	}

	slices.Sort(list)
	return list
}

func (s *Survivor) reportPartitions(view *state.View) {
	for p := range view.Partitions() {
		s.Report.Partitions = append(s.Report.Partitions, SurvivorPartition{string(p.Topic), p.Index, int64(p.Low),
			int64(p.Next), int64(p.Local() - p.Low)})
	}
}

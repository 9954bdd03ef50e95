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
	"github.com/waxwing-mq/waxwing/internal/keyring"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// Survivor is the locked folder of a stopped node whose cluster has lost its majority for good. Everything in it was
// checked: each batch of each sealed segment, each entry of the raft log, the state that they result in, and that no
// record is missing. Only the batches of a standby are not read. Recover makes a cluster of that node alone
// (docs/decisions/0104). It is for one goroutine.
type Survivor struct {
	Report SurvivorReport

	dir     *datadir.Dir
	keys    *keyring.Ring
	head    storage.Head // zero: nothing is sealed
	machine *state.Machine
	skipped datadir.SkippedEntries
	members raftnode.Members                   // raft's newest configuration
	servers []raft.Server                      // in it
	term    uint64                             // the highest that the node knows of
	tails   map[topic.PartitionID]topic.Offset // first records that only the log has
}

// RecoveryState says what a survivor needs.
type RecoveryState int

// Recovery states.
const (
	MajorityLost       RecoveryState = iota // the node needs other nodes for a majority
	RecoveryUnfinished                      // an earlier recovery was interrupted; Recover completes it
	RecoveryNotNeeded                       // this node is a majority by itself
	// the same, but it does not start because it lost the end of its log; Recover makes a new cluster of it, too
	LogShortened
)

// SurvivorReport describes a survivor.
type SurvivorReport struct {
	State   RecoveryState
	Node    string
	Standby bool   // it is a standby, or was one until an unfinished recovery; its sealed batches were not read
	Cluster string // its id; that of the new cluster if a recovery was decided
	Members []SurvivorMember
	Removed []string // nodes that have a tombstone, or get one by a recovery; by id

	Missing     string // what is known to be lost of the log's end; "" = nothing
	First, Last uint64 // entries of the raft log; Last is the sealed point if there is none after it
	LastTerm    uint64 // of entry Last. Of several survivors the one with the higher (LastTerm, Last) has more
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

// SurvivorPartition is a partition of which the node has records First to Next-1.
type SurvivorPartition struct {
	Topic       string
	Partition   uint32
	First, Next int64
	Tiered      int64 // so many of the first ones are only in the bucket
}

// OpenSurvivor locks and checks the folder of a stopped node. Nothing in it is changed; report is called with each
// segment that was read. It returns an error if something is damaged, or if the node was never one of several.
func OpenSurvivor(ctx context.Context, path string, keys *keyring.Ring,
	report func(storage.SegmentStatus)) (*Survivor, error) {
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

// load finds out whose folder it is.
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

// check reads everything.
func (s *Survivor) check(ctx context.Context, report func(storage.SegmentStatus)) (err error) {
	if s.head, _, err = storage.ReadHead(s.dir.Store(), s.keys); err == nil {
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
		return fmt.Errorf("data folder %s: %w", s.dir.Path(), err)
	}
	return nil
}

// restore takes the state as of the newest sealed segment.
func (s *Survivor) restore() (err error) {
	h := &s.head
	if _, has := s.sealed(); !has {
		s.machine = state.New(state.Limits{})
		return nil
	}
	if s.machine, err = cluster.RestoreState(state.Limits{}, storage.ReadCheckpoint(s.dir.Store(), s.keys),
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

// replay applies the log after the sealed point. All of it counts as committed, since the nodes that could tell are
// lost.
func (s *Survivor) replay(ctx context.Context) error {
	log, err := raftlog.OpenReadOnly(s.dir.Raft(), s.keys, s.sealed)
	if err != nil {
		return err
	}
	defer log.Close()

	f := &s.Report
	err = log.Check()
	if errors.Is(err, raftlog.ErrIncomplete) {
		f.Missing, err = err.Error(), nil
	}
	if err != nil {
		return err
	}
	if f.First, f.Last, err = log.Bounds(); err != nil {
		return err
	}

	if s.term, err = log.GetUint64([]byte(raftnode.TermKey)); err != nil {
		return err
	}
	if err := s.checkInstalled(log); err != nil {
		return err
	}

	f.Last = max(f.Last, f.Sealed)
	f.LastTerm = s.head.Point.Term
	for i := f.Sealed + 1; i <= f.Last; i++ {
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
		f.LastTerm = l.Term
	}

	pending, err := cluster.RecoveryPending(log)
	if pending {
		f.State = RecoveryUnfinished
	}
	return err
}

// checkInstalled refuses a log that the next start would empty, because an install has replaced its entries.
func (s *Survivor) checkInstalled(log *raftlog.Log) error {
	if !s.head.Installed || s.Report.Last == 0 {
		return nil
	}

	var at raft.Log
	if s.Report.Last >= s.head.Point.Index {
		if err := log.GetLog(s.head.Point.Index, &at); err != nil {
			return err
		}
	}

	if at.Term != s.head.Point.Term {
		return errors.New("an install from another node has not ended: start the node once, which ends it without the " +
			"others, and stop it again")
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
		var e state.Effects
		if state.IsRecovery(l.Data) {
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

// classify decides whether this is a node of a cluster, and whether it needs a recovery.
func (s *Survivor) classify() error {
	f, view := &s.Report, s.machine.View()
	f.Cluster = view.ClusterID()
	own, others := -1, 0
	for i, server := range s.servers {
		node, address, err := raftnode.SplitAddress(server.Address)
		if err != nil && f.Missing == "" && f.State != RecoveryUnfinished {
			return fmt.Errorf("it is of node %s alone, which is no node of a cluster: there is nothing to recover",
				f.Node)
		}
		if err != nil {
			node = string(server.ID)
		}

		voter := server.Suffrage == raft.Voter
		f.Members = append(f.Members, SurvivorMember{node, address, voter})
		if disk := raftnode.Disk(server.Address); node == f.Node && (disk == "" || disk == s.dir.Disk()) {
			own = i
		} else if voter {
			others++
		}
	}

	m, _ := view.Member(f.Node)
	f.Standby = m.Standby || f.Standby && f.State == RecoveryUnfinished
	switch {
	case m.Removed:
		return datadir.ErrRemoved
	case own < 0 && len(s.servers) == 0:
		return fmt.Errorf("node %s has no log: it never got anything from a cluster", f.Node)
	case own < 0:
		return fmt.Errorf("node %s is no member of the cluster by its own log, and has not all of it: recover on a "+
			"node that is", f.Node)
	case f.Cluster == "":
		return fmt.Errorf("the cluster of node %s never got its id, so nothing was ever acknowledged: begin anew with "+
			"empty folders", f.Node)
	case f.State == MajorityLost && others == 0 && f.Missing != "":
		f.State = LogShortened
	case f.State == MajorityLost && others == 0:
		f.State = RecoveryNotNeeded
	}

	f.Removed = s.removed(view)
	s.partitions(view)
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

	for _, m := range s.Report.Members {
		if m.Node != s.Report.Node && undecided && !slices.Contains(list, m.Node) {
			list = append(list, m.Node)
		}
	}

	slices.Sort(list)
	return list
}

func (s *Survivor) partitions(view *state.View) {
	for p := range view.Partitions() {
		s.Report.Partitions = append(s.Report.Partitions, SurvivorPartition{string(p.Topic), p.Index, int64(p.Low),
			int64(p.Next), int64(p.Local() - p.Low)})
	}
}

package recovery

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/storage"
)

// If the majority of a cluster is lost for good, one survivor becomes a new cluster (docs/decisions/0104):
//
//	1 term       a term above all that the node knows
//	2 decision   two entries in one append: raft's configuration with this node alone, and a Recover with a Rotate
//	3 seal       the replica runs alone, without any port: it applies the log, and seals the segment that ends there
//	4 trim       the raft log up to there is deleted, so that no node ever gets the entries of the old cluster
//
// The append is atomic: before it the folder belongs to the old cluster, after it to the new one. Between 2 and 4 no
// node starts on the folder (cluster.RecoveryPending), and another Recover continues where this one stopped. After step
// 3 the state from which every start begins has the new cluster id and the tombstones, so the node never talks to the
// old cluster.

// RecoverOptions of Survivor.Recover. Zero values mean defaults.
type RecoverOptions struct {
	SegmentBytes int64  // as the node has it
	GuardBytes   uint64 // the same
	MinEpoch     state.Epoch
	Logger       *slog.Logger

	// OnFatal should end the process. It is called if the disk fails while raft runs, because raft panics if it cannot
	// store its term. It may be nil.
	OnFatal func(error)
}

// Recover makes a cluster of this node alone, with a new id, or completes an interrupted recovery. If the node is a
// majority by itself and has all of its log, nothing changes. Everything in the node's log counts as committed from now
// on. After an error of the disk, repeat it with a new Survivor: the decision may have been written or not.
func (s *Survivor) Recover(ctx context.Context, o RecoverOptions) error {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	switch s.Report.State {
	case RecoveryNotNeeded:
		return nil
	case MajorityLost, LogShortened:
		if err := s.decide(o); err != nil {
			return fmt.Errorf("recover: %w", err)
		}
		s.Report.State = RecoveryUnfinished
	}

	if s.Report.Missing != "" { // a crash came after the decision, and before the log had noted its new end
		if err := s.write(o, func(log *raftlog.Log) error { return log.ExpectLast(s.Report.Last) }); err != nil {
			return fmt.Errorf("recover: accept the loss: %w", err)
		}
	}

	if err := s.seal(ctx, o); err != nil {
		return fmt.Errorf("recover: seal the recovered segment: %w; run it again", err)
	}
	if err := s.trimLog(o); err != nil {
		return fmt.Errorf("recover: drop the log of the old cluster: %w; run it again", err)
	}

	s.Report.State, s.Report.Descendant = RecoveryNotNeeded, descendantOf(s.machine.View())
	return nil
}

// decide appends the two entries, if the state machine accepts the command.
func (s *Survivor) decide(o RecoverOptions) error {
	f := &s.Report
	id, at := rand.Text(), f.Last+1
	command := recoveryEntry(s.machine.View(),
		state.Recover{Cluster: id, Node: f.Node, Lost: f.Removed, Epoch: o.MinEpoch})
	if _, err := applyRecovery(s.machine, at+1, command); err != nil {
		return err
	}

	term := max(s.term, f.LastTerm) + 1
	own := raft.Configuration{Servers: s.own()}
	err := s.write(o, func(log *raftlog.Log) error {
		if err := log.SetUint64([]byte(raftnode.TermKey), term); err != nil {
			return err
		}
		return log.StoreLogs([]*raft.Log{
			{Index: at, Term: term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(own)},
			{Index: at + 1, Term: term, Type: raft.LogCommand, Data: command},
		})
	})
	if err == nil {
		f.Cluster = id
		f.Last = at + 1
		f.LastTerm = term
		s.members.Index = at
	}
	return err
}

// own is raft's entry of this node, with a vote.
func (s *Survivor) own() (list []raft.Server) {
	for _, server := range s.servers {
		if string(server.ID) == s.Report.Node {
			server.Suffrage = raft.Voter
			list = append(list, server)
		}
	}
	return list
}

// write opens the raft log of the folder, as a start does, for one change.
func (s *Survivor) write(o RecoverOptions, change func(*raftlog.Log) error) error {
	dir := s.dir.Raft()
	var failed error
	log, err := raftlog.Open(raftlog.Options{Dir: dir, FileBytes: logFileBytes, Keys: s.keys,
		Sealed: s.sealed, Logger: o.Logger, OnFatal: func(err error) { failed = err }})
	if err != nil {
		return err
	}
	if s.Report.Missing != "" {
		err = log.AcceptLoss()
	}

	if err == nil {
		err = errors.Join(log.Check(), raftlog.SyncFiles(dir))
	}
	if err == nil {
		err = change(log)
	}
	if err == nil {
		s.Report.Missing = ""
	}
	return errors.Join(err, log.Close(), failed)
}

// seal runs the replica alone until the recovered records are sealed.
func (s *Survivor) seal(ctx context.Context, o RecoverOptions) (err error) {
	var mu sync.Mutex
	var failed error
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	fail := func(err error) {
		mu.Lock()
		defer mu.Unlock()
		if o.OnFatal != nil {
			o.OnFatal(err)
		}
		failed = errors.Join(failed, err)
		cancel(err)
	}

	log, err := storage.Open(storage.Options{Dir: s.dir.Store(), SegmentBytes: o.SegmentBytes, GuardBytes: o.GuardBytes,
		Replicated: true, Keys: s.keys, Logger: o.Logger, OnFatal: fail})
	if err != nil {
		return err
	}

	replica, err := cluster.Open(ctx, cluster.Options{Dir: s.dir.Path(), NodeID: s.Report.Node, Lock: s.dir, Log: log,
		Logger: o.Logger, OnFatal: fail, Recovering: true})
	if err != nil {
		return errors.Join(err, log.Close())
	}

	background, end := context.WithCancel(context.WithoutCancel(ctx))
	var work sync.WaitGroup
	work.Go(func() { _ = replica.Run(background) })
	work.Go(func() { _ = log.Run(background) })
	if err = replica.WaitReady(ctx); err == nil {
		err = log.WaitSealed(ctx, replica.View().Segment()-1)
	}

	err = errors.Join(err, replica.Shutdown(context.Background()))
	end()
	work.Wait()
	err = errors.Join(err, log.Close())
	s.head, _ = log.Head()

	mu.Lock()
	defer mu.Unlock()
	return errors.Join(err, failed)
}

// trimLog deletes the log before the sealed point. The entry at that point, with the command, stays. Then nodes can
// start on the folder.
func (s *Survivor) trimLog(o RecoverOptions) error {
	if s.head.Point.Index <= s.members.Index {
		return fmt.Errorf("%w: it is sealed up to entry %d, the recovery is behind", raftlog.ErrCorrupt,
			s.head.Point.Index)
	}
	if err := s.dir.AcceptOutdated(); err != nil {
		return err
	}

	return s.write(o, func(log *raftlog.Log) error {
		if err := log.Set([]byte(transport.PromisesKey), nil); err != nil { // they were made to the old cluster
			return err
		}
		return log.DeleteBefore(s.head.Point.Index)
	})
}

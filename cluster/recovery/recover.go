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
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/storage"
)

// If the majority of a cluster is lost for good, one survivor becomes a new cluster (docs/internals/recovery.md):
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
	SegmentBytes int64  // the same value as in the node's configuration
	GuardBytes   uint64 // the same value as in the node's configuration
	MinEpoch     timeline.Epoch
	Logger       *slog.Logger

	// OnFatal should end the process. It is called if the disk fails while raft runs, because raft panics if it cannot
	// store its term. It may be nil.
	OnFatal func(error)
}

// Recover makes this node a single-node cluster with a new id, or completes an interrupted recovery. Everything in the
// node's log counts as committed from now on. If the node is a majority by itself and has all of its log, nothing
// changes.
//
// After a disk error, repeat the call on a new Survivor, because the decision may or may not have been written.
func (s *Survivor) Recover(ctx context.Context, o RecoverOptions) error {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	switch s.Report.State {
	case RecoveryNotNeeded:
		return nil
	case MajorityLost, LogShortened:
		if err := s.decide(o); err != nil {
			return fmt.Errorf("recover: %w; fix the cause, and run it again", err)
		}
		s.Report.State = RecoveryUnfinished
	}

	// decide clears Missing. If it is still set, an earlier recovery crashed after its decision, but before the raft log
	// had recorded its new expected end.
	if s.Report.Missing != "" {
		if err := s.changeLog(o, func(log *raftlog.Log) error { return log.ExpectLast(s.Report.Last) }); err != nil {
			return fmt.Errorf("recover: record that the end of the Raft log is lost: %w; check the disk, and run it again", err)
		}
	}

	if err := s.seal(ctx, o); err != nil {
		return fmt.Errorf("recover: seal the recovered segment: %w; run it again", err)
	}
	if err := s.trimLog(o); err != nil {
		return fmt.Errorf("recover: drop the log of the old cluster: %w; run it again", err)
	}

	s.Report.State = RecoveryNotNeeded
	s.Report.Descendant = descendantOf(s.machine.View())
	return nil
}

// decide performs steps 1 and 2: it raises the term, and appends the two entries that begin the new cluster.
func (s *Survivor) decide(o RecoverOptions) error {
	report := &s.Report
	id := rand.Text()
	configIndex := report.Last + 1

	// After the decision, no node can start on the folder until a segment has been sealed.
	if err := storage.RoomFor(s.dir.Path(), 2*uint64(logFileBytes)); err != nil {
		return err
	}

	// Try the command in memory first. Once it is in the log, it cannot be taken back.
	command := recoveryEntry(s.machine.View(),
		state.Recover{Cluster: id, Node: report.Node, Lost: report.Removed, Epoch: o.MinEpoch})
	if _, err := applyRecovery(s.machine, configIndex+1, command); err != nil {
		return err
	}

	term := max(s.term, report.LastTerm) + 1
	config := raft.Configuration{Servers: s.selfAsVoter()}
	err := s.changeLog(o, func(log *raftlog.Log) error {
		if err := log.SetUint64([]byte(raftnode.TermKey), term); err != nil {
			return err
		}

		// One append is atomic, so the folder always belongs to exactly one cluster.
		return log.StoreLogs([]*raft.Log{
			{Index: configIndex, Term: term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(config)},
			{Index: configIndex + 1, Term: term, Type: raft.LogCommand, Data: command},
		})
	})
	if err != nil {
		return err
	}

	report.Cluster = id
	report.Last = configIndex + 1
	report.LastTerm = term
	s.members.Index = configIndex
	return nil
}

// selfAsVoter returns raft's server list reduced to this node, as a voter even if it had no vote before.
func (s *Survivor) selfAsVoter() (list []raft.Server) {
	for _, server := range s.servers {
		if string(server.ID) == s.Report.Node {
			server.Suffrage = raft.Voter
			list = append(list, server)
		}
	}
	return list
}

// changeLog opens and checks the raft log as a starting node does, calls change, and closes the log. Unlike a starting
// node, it accepts a log that has lost its last entries.
func (s *Survivor) changeLog(o RecoverOptions, change func(*raftlog.Log) error) error {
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

// seal performs step 3 of the list at the top of this file. It runs an ordinary replica, without any port, which
// commits and applies the whole log. It returns once the segment that ends with the recovery entry is sealed.
func (s *Survivor) seal(ctx context.Context, o RecoverOptions) (err error) {
	var mu sync.Mutex
	var failed error // Guarded by mu.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// Storage and replica report fatal errors from their own goroutines. Cancelling ctx ends the waits below.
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
		Replicated: true, Keys: s.keys, Logger: o.Logger, OnFatal: fail, FailIfFull: true})
	if err != nil {
		return err
	}

	replica, err := cluster.Open(ctx, cluster.Options{Dir: s.dir.Path(), NodeID: s.Report.Node, Lock: s.dir, Log: log,
		Logger: o.Logger, OnFatal: fail, Recovering: true})
	if err != nil {
		return errors.Join(err, log.Close())
	}

	// The two loops must outlive ctx, so that the replica can shut down in order after a cancellation, too.
	background, stopLoops := context.WithCancel(context.WithoutCancel(ctx))
	var work sync.WaitGroup
	work.Go(func() { _ = replica.Run(background) })
	work.Go(func() { _ = log.Run(background) })

	if err = replica.WaitReady(ctx); err == nil {
		// The recovery entry has rotated, so it ends the segment before the active one.
		err = log.WaitSealed(ctx, replica.View().Segment()-1)
	}

	err = errors.Join(err, replica.Shutdown(context.Background()))
	stopLoops()
	work.Wait()
	err = errors.Join(err, log.Close())
	s.head, _ = log.Head()

	mu.Lock()
	defer mu.Unlock()
	return errors.Join(err, failed)
}

// trimLog performs step 4: it deletes the raft log before the last sealed entry, which is the recovery entry and stays.
// After that, a node can start on the folder.
func (s *Survivor) trimLog(o RecoverOptions) error {
	if s.head.Point.Index <= s.members.Index {
		return fmt.Errorf("%w: it is sealed only up to entry %d, which is before the recovery", raftlog.ErrCorrupt,
			s.head.Point.Index)
	}

	// Even if the old cluster found this folder outdated or diverged, its data now defines the new cluster.
	if err := s.dir.AcceptOutdated(); err != nil {
		return err
	}

	return s.changeLog(o, func(log *raftlog.Log) error {
		// The promises say what the other nodes of the old cluster must still have, so they no longer apply.
		if err := log.Set([]byte(transport.PromisesKey), nil); err != nil {
			return err
		}
		return log.DeleteBefore(s.head.Point.Index)
	})
}

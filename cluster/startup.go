package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/membership"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/readindex"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// startupInterval is how often a starting node checks how far it has applied the log.
const startupInterval = 50 * time.Millisecond

// ErrFirstVersion describes a node that waits for its leader to raise the cluster version. A leader with release 0.2.0
// or 0.3.0 does not do that by itself.
var ErrFirstVersion = errors.New("this node serves no clients at cluster version 1, and waits for the leader to " +
	"raise it; if the leader runs an older release, run: " + format.FirstServed.FinalizeCommand())

// startup brings a node from the start of raft to the first client.
type startup struct {
	options   *Options
	single    bool // single node
	node      *raftnode.Node
	fsm       *fsm
	propose   func(ctx context.Context, cmd []byte) (apply.Result, uint64, error)
	reads     *readindex.Finder
	timeSync  *logtime.Synchronizer
	directory *membership.Directory // nil on a single node
	canRepair bool                  // other nodes have the records that are missing here
	opened    time.Time
	failed    chan error // cap 1: why a single node cannot replay its log

	resetRevocations, resetPolicy func(context.Context) (done bool, err error)

	goal uint64 // the entry that a follower must apply: the first read index that it has learned

	awaitsVersion *atomic.Bool // set once the node waits for a leader to raise the cluster version
}

// run waits until there is a leader, everything that was committed before is applied, and the cluster has an ID, which
// the leader gives it. It returns ctx.Err if ctx ends first.
func (s *startup) run(ctx context.Context) error {
	tick := time.NewTicker(startupInterval)
	defer tick.Stop()

	// The steps run in order. Each is repeated until it is done, at every tick and every change of the leader.
	steps := []func(context.Context) (bool, error){s.isReplayed, s.checkCoverage, s.ensureClusterID, s.learnLogTime,
		s.ensureServedVersion, s.resetRevocations, s.resetPolicy}
	for _, step := range steps {
		for {
			_, changed := s.node.Leader().Watch() // before the step, so that no change is missed
			done, err := step(ctx)
			if err != nil {
				return err
			}
			if done {
				break
			}

			select {
			case err := <-s.failed:
				return fmt.Errorf("replay the log: %w", err)
			case <-changed:
			case <-tick.C:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}

	return nil
}

// onBarrierError ends the start of a single node: waiting cannot help there.
func (s *startup) onBarrierError(err error) {
	if s.single && len(s.failed) == 0 {
		s.failed <- err
	}
}

// isReplayed says whether everything that was committed before is applied.
func (s *startup) isReplayed(ctx context.Context) (bool, error) {
	l := s.node.Leader().Get()
	if l.Self {
		return l.Ready, nil
	}

	// The goal is fixed once. Under load, a follower might never reach a commit index that keeps growing.
	if s.goal == 0 && l.ID != "" {
		s.goal = s.findGoal(ctx)
	}
	return s.goal > 0 && s.fsm.applied() >= s.goal, nil
}

// findGoal asks the leader how far the log is committed, and returns 0 if it gets no answer. raft's commit index on
// this node would not do, because it ends at the last entry that has arrived.
func (s *startup) findGoal(ctx context.Context) uint64 {
	if s.options.Peers == nil { // Only tests connect several nodes without links.
		return s.node.LastApplicable(s.node.CommitIndex())
	}

	point, err := s.reads.Get(ctx)
	if err != nil {
		return 0
	}
	return point.Index
}

// checkCoverage checks that the message store has every record that the state names.
func (s *startup) checkCoverage(context.Context) (bool, error) {
	s.fsm.applying.Lock() // the state and the store must be compared at the same entry
	defer s.fsm.applying.Unlock()

	view := s.fsm.machine.View()
	if s.options.Log.Repairer.FindMissingRanges() {
		if err := s.reportMissing(view); err != nil {
			return false, err
		}
	}

	h, _ := s.options.Log.Head()
	s.options.Logger.Info("log replayed", "entries", s.fsm.applied()-h.Point.Index, "bytes", s.fsm.replayed.Load(),
		"behind", h.Point.Index, "took", time.Since(s.opened).Round(time.Millisecond), "topics", view.TopicCount())
	return true, nil
}

// reportMissing names the first topic that lacks records. That is an error unless other nodes can provide them.
func (s *startup) reportMissing(view *state.View) error {
	for p := range view.Partitions() {
		if err := s.options.Log.CheckCoverage(p.ID, p.Local(), p.Next); err != nil {
			if !s.canRepair {
				return fmt.Errorf("topic %s, %w; restore the data directory from a backup", p.Topic, err)
			}
			s.options.Logger.Error("records are missing: their readers get an error until this node has fetched them from "+
				"another one, which it does by itself; keep the other nodes running", "topic", p.Topic, "error", err)
			break
		}
	}
	return nil
}

// ensureClusterID reports whether the cluster has an ID. If it has none and this node leads, it proposes one.
func (s *startup) ensureClusterID(ctx context.Context) (bool, error) {
	if s.fsm.machine.View().ClusterID() != "" {
		return true, nil
	}
	if !s.node.Leader().Get().Ready {
		return false, nil
	}

	// The first entry needs log time. If too few voters have answered, the step is repeated.
	if err := s.timeSync.Begin(ctx); err != nil {
		return false, nil
	}

	cmd := state.Init{ClusterID: rand.Text(), Number: 1 + mathrand.N[uint16](field.ClusterNumberMax),
		Version: s.directory.FirstVersion()}
	_, _, err := s.propose(ctx, state.Encode(&cmd))
	if err != nil && s.single {
		return false, fmt.Errorf("name the cluster: %w", err)
	}
	return err == nil, nil
}

// learnLogTime asks the leader for a read index, which brings log time with it. The last entry may be hours old.
func (s *startup) learnLogTime(ctx context.Context) (bool, error) {
	if s.options.Peers == nil || s.node.IsLeader() {
		return true, nil
	}

	_, err := s.reads.Get(ctx)
	return err == nil, nil
}

// ensureServedVersion reports whether the cluster version allows serving clients. If it does not and this node leads,
// it raises the version. Unlike finalize-upgrade, it does not wait for every member, because a cluster with a dead node
// would never serve. That is safe because no node with an older program gets a link.
func (s *startup) ensureServedVersion(ctx context.Context) (bool, error) {
	// A recovery must remain the last command in the log, so the next ordinary start raises the version.
	version := s.fsm.machine.View().ClusterVersion()
	if version >= format.FirstServed || s.options.Recovering {
		return true, nil
	}

	if !s.node.Leader().Get().Ready {
		logged := s.awaitsVersion.Swap(true)
		if !logged {
			s.options.Logger.Info(ErrFirstVersion.Error())
		}
		return false, nil
	}

	result, _, err := s.propose(ctx, state.Encode(&state.FinalizeUpgrade{Version: format.FirstServed}))
	if err != nil && s.single {
		return false, fmt.Errorf("raise the cluster version to %d: %w", format.FirstServed, err)
	}
	if err == nil && result.Status.Done() {
		s.options.Logger.Warn("the cluster version was raised; release 0.1.0 can no longer open this data",
			"from", version, "to", format.FirstServed)
	}

	// In a cluster, a failed proposal is repeated by this leader or the next one.
	return s.fsm.machine.View().ClusterVersion() >= format.FirstServed, nil
}

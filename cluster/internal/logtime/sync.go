package logtime

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	syncInterval = 30 * time.Second       // between two comparisons with the wall clocks
	catchUpRetry = 250 * time.Millisecond // between two attempts of CatchUp to reach a majority

	// Log time runs faster or slower to remove a difference of up to stepMin. If the wall clocks are further ahead, the
	// cluster was stopped or its machines slept. Then log time is set, by up to StepMax at once; an admin can allow
	// more.
	stepMin = 2 * time.Second
	StepMax = 7 * 24 * time.Hour

	warnAbove = 5 * time.Second // a node logs a warning if its wall clock is further from log time
)

// Options of a Synchronizer and of a Comparer.
type Options struct {
	Clock     *Clock
	Node      *raftnode.Node
	WallClock func() time.Time

	// AheadMs asks another node how far its wall clock is ahead of log time; nil on a single node.
	AheadMs func(ctx context.Context, of raft.ServerAddress) (int64, error)

	// ClockOf asks another node for its wall clock; nil on a single node.
	ClockOf func(ctx context.Context, node raft.ServerAddress) (time.Time, error)

	Propose func(ctx context.Context, cmd []byte) (apply.Result, uint64, error)
	Logger  *slog.Logger
}

// Synchronizer keeps log time near the wall clocks of the voters, while this node leads.
type Synchronizer struct {
	options Options

	mu         sync.Mutex
	wrongSince time.Time // Guarded by mu. When the wall clock of this node was first seen wrong; zero = it is right.
	warned     bool      // Guarded by mu. A warning about the wall clock was logged.
}

// NewSynchronizer makes a synchronizer.
func NewSynchronizer(o Options) *Synchronizer { return &Synchronizer{options: o} }

// Run synchronizes until ctx ends: in each term once at its beginning, and then at intervals.
func (s *Synchronizer) Run(ctx context.Context) {
	logged := ""
	s.options.Node.Leader().Lead(ctx, func(ctx context.Context) {
		for pause := time.Second; tick.Pause(ctx, pause); pause = syncInterval {
			err := s.synchronize(ctx)
			if err != nil && ctx.Err() == nil && err.Error() != logged {
				s.options.Logger.Warn("log time (the cluster's own clock) keeps running, but was not adjusted to the clocks of "+
					"the nodes; the leader tries again", "error", err)
			}
			logged = fmt.Sprint(err)
		}
	})
}

// CatchUp makes the jump that is due after a stop of the cluster. A new leader calls it before it takes writes, which
// would otherwise begin their delays and times to live in the past. It asks the voters only if the node is starting, or
// if its clock differs from log time, so an ordinary election does not wait. ctx must end with the node's leadership.
func (s *Synchronizer) CatchUp(ctx context.Context, starting bool, commit func(context.Context, []byte) error) error {
	isCurrent := !starting && duration(s.OwnAheadMs()).Abs() <= stepMin
	if isCurrent || s.options.Clock.NowMs() == 0 {
		return nil
	}

	// A node that has kept running has kept log time too. If its clock is wrong, it may be unable to ask anybody.
	aheadMs, err := s.majorityAheadMs(ctx, lastAnswerWait)
	for err != nil && starting {
		if !tick.Pause(ctx, catchUpRetry) {
			return err
		}
		aheadMs, err = s.majorityAheadMs(ctx, lastAnswerWait)
	}

	if ahead := duration(aheadMs); ahead <= stepMin || ahead > StepMax {
		return nil
	}
	return s.step(ctx, aheadMs, commit)
}

// synchronize moves log time towards the wall clocks of a majority of the voters. It jumps only forward; otherwise it
// lets log time run faster or slower.
func (s *Synchronizer) synchronize(ctx context.Context) error {
	aheadMs, err := s.majorityAheadMs(ctx, syncInterval)
	if err != nil {
		return err
	}

	s.checkWallClock()
	switch ahead := duration(aheadMs); {
	case ahead > StepMax:
		s.options.Clock.slew(0, syncInterval)
		return fmt.Errorf("the clocks are %v ahead of log time (the cluster's own clock), and may be wrong: check them, "+
			"then run: waxwing cluster accept-clock", ahead.Round(time.Second))
	case ahead > stepMin:
		_, err = s.proposeStep(ctx, aheadMs)
		return err
	case ahead < -StepMax: // running slower for years would not help
		aheadMs = 0
	}

	s.options.Clock.slew(aheadMs, syncInterval)
	return nil
}

// step sets log time forward, on all nodes.
func (s *Synchronizer) step(ctx context.Context, byMs int64, commit func(context.Context, []byte) error) error {
	from := s.options.Clock.NowMs()
	err := commit(ctx, state.Encode(&state.AdvanceTime{ToMs: from + byMs}))
	if err == nil {
		s.options.Logger.Info("log time jumped forward to match the clocks of the nodes", "from",
			time.UnixMilli(from).UTC(), "by", time.Duration(byMs)*time.Millisecond)
	}
	return err
}

// proposeStep is step for a leader that takes writes. It returns the index of the entry.
func (s *Synchronizer) proposeStep(ctx context.Context, byMs int64) (index uint64, err error) {
	err = s.step(ctx, byMs, func(ctx context.Context, cmd []byte) (err error) {
		_, index, err = s.options.Propose(ctx, cmd)
		return err
	})
	return index, err
}

// AcceptClocks sets log time to the wall clocks however far they are ahead: an admin says that they are right. It
// returns the index of the entry. Errors of the proposal are *propose.OutcomeError; after others nothing was proposed.
func (s *Synchronizer) AcceptClocks(ctx context.Context) (uint64, error) {
	ahead, err := s.majorityAheadMs(ctx, lastAnswerWait)
	if err != nil {
		return 0, fmt.Errorf("log time stays as it is: %w", err)
	}
	if ahead <= 0 {
		return 0, errors.New("the clocks are not ahead of log time, which never goes back; compare them: waxwing " +
			"cluster status")
	}
	return s.proposeStep(ctx, ahead)
}

// Begin lets log time begin in a new cluster, at the time that a majority of the voters' clocks have reached.
func (s *Synchronizer) Begin(ctx context.Context) error {
	if s.options.Clock.NowMs() > 0 {
		return nil
	}

	// Log time is still 0, so the distance of the clocks from it is their Unix time.
	ms, err := s.majorityAheadMs(ctx, syncInterval)
	if err == nil {
		s.options.Clock.Set(ms)
	}
	return err
}

// majorityAheadMs returns how far a majority of the voters' clocks is ahead of log time. The result is negative if a
// majority is behind, and 0 if neither side has a majority. So a minority of wrong clocks cannot move log time.
// Once a majority has answered, the other nodes get at most grace.
func (s *Synchronizer) majorityAheadMs(ctx context.Context, grace time.Duration) (int64, error) {
	if s.options.AheadMs == nil {
		return s.OwnAheadMs(), nil
	}

	var mu sync.Mutex
	var answers []int64
	voters := len(s.options.Node.Voters())

	// Nodes without a vote are asked too, because the request tells them log time.
	askEach(ctx, s.options.Node.Servers(), grace, func(ctx context.Context, server raft.Server) bool {
		ahead, err := s.aheadMs(ctx, server)

		mu.Lock()
		defer mu.Unlock()
		if server.Suffrage == raft.Voter && err == nil {
			answers = append(answers, ahead)
		}
		return len(answers) > voters/2
	})

	if len(answers) <= voters/2 {
		return 0, fmt.Errorf("%d of %d voters reported their time", len(answers), voters)
	}
	return majorityOffset(answers, voters), nil
}

// aheadMs returns how far the clock of a node is ahead of log time.
func (s *Synchronizer) aheadMs(ctx context.Context, server raft.Server) (int64, error) {
	if string(server.ID) == s.options.Node.ID() {
		return s.OwnAheadMs(), nil
	}
	return s.options.AheadMs(ctx, server.Address)
}

// OwnAheadMs returns how far the wall clock of this node is ahead of log time.
func (s *Synchronizer) OwnAheadMs() int64 {
	return s.options.WallClock().UnixMilli() - s.options.Clock.NowMs()
}

// majorityOffset returns the largest offset that the clocks of a majority of the voters reach in the same direction, or
// 0 if neither direction has a majority.
func majorityOffset(ahead []int64, voters int) int64 {
	slices.Sort(ahead)
	majority := voters/2 + 1
	if least := ahead[len(ahead)-majority]; least > 0 {
		return least
	}
	return min(ahead[majority-1], 0)
}

// OnLeaderTime sets the clock to the log time that another node sent, if that node leads.
func (s *Synchronizer) OnLeaderTime(from string, ms int64) {
	if ms > 0 && from == s.options.Node.Leader().Get().Remote().ID {
		s.options.Clock.Set(ms)
		s.checkWallClock()
	}
}

// checkWallClock logs once that the wall clock of this node is wrong, and once that it is right again.
func (s *Synchronizer) checkWallClock() {
	ahead := duration(s.OwnAheadMs())
	wrong, changed := s.noteWallClock(ahead.Abs() > warnAbove)
	if !changed {
		return
	}

	if wrong && ahead > StepMax {
		s.options.Logger.Warn("log time is far behind the clock of this node; if the cluster was stopped for that long, "+
			"run: waxwing cluster accept-clock; otherwise set the clock", "ahead", ahead)
	} else if wrong {
		s.options.Logger.Warn("the clock of this node is not near log time, which a majority of the nodes agrees on; set "+
			"it if it is wrong, and see docs/runbooks/clocks.md", "ahead", ahead)
	} else {
		s.options.Logger.Info("the clock of this node is near log time again", "ahead", ahead)
	}
}

// noteWallClock records whether the wall clock differs from log time. The clock counts as wrong only if the difference
// outlasts the leader's next comparison: after a stop of the whole cluster, log time is the one that is wrong. changed
// says whether the verdict is new.
func (s *Synchronizer) noteWallClock(differs bool) (wrong, changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !differs {
		s.wrongSince = time.Time{}
	} else if s.wrongSince.IsZero() {
		s.wrongSince = time.Now()
	}

	wrong = differs && time.Since(s.wrongSince) > 3*syncInterval/2
	changed = wrong != s.warned
	s.warned = wrong
	return wrong, changed
}

// duration converts a difference of clocks. It caps the result at 34 years, so that it cannot overflow.
func duration(ms int64) time.Duration {
	return time.Duration(min(max(ms, -1<<40), 1<<40)) * time.Millisecond
}

package group

import (
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// A loss is shown for lossShownFor. If the group has finished no job since, perhaps nobody has looked at it yet, and
	// the loss is shown for unseenLossShownFor.
	lossShownFor       = time.Hour
	unseenLossShownFor = 24 * time.Hour

	// A group is failing from failingFrom excess failures on. The excess is capped, so that a few successes end it.
	failingFrom       = 3
	excessFailuresMax = 5

	// newFor is how long a group counts as new.
	newFor = time.Minute
)

// Any is a native group or a Kafka group. One of the fields is nil.
type Any struct {
	Native *state.Group
	Kafka  *state.KafkaGroup
}

// Name returns the name of the group.
func (g Any) Name() topic.Name {
	if g.Native != nil {
		return g.Native.Name
	}
	return g.Kafka.Name
}

// historyKey tells a group from an earlier one with the same name.
type historyKey struct {
	name      topic.Name
	id        state.GroupID // of a native group
	createdMs int64         // of a Kafka group
}

func (g Any) historyKey() historyKey {
	if g.Native != nil {
		return historyKey{name: g.Native.Name, id: g.Native.ID}
	}
	return historyKey{name: g.Kafka.Name, createdMs: g.Kafka.CreatedMs}
}

// history is what a node has seen of a group since it started. The replicated state has counters, but does not say
// when they last rose. Every node keeps its own history, so that an election loses none.
type history struct {
	last       Lag    // the previous sample
	lastLosses Losses // of the same sample

	lostTotal   uint64    // all lost jobs
	lostJobs    uint64    // the jobs of the loss that is shown
	lostAt      time.Time // when the last of them was lost
	hasFinished bool      // whether the group has finished a job since

	excessFailures uint64 // by how much recent failures outnumber the finished jobs
	failedAt       time.Time

	waitingSince time.Time // since when jobs have waited without any progress; zero if none waits

	ranks []rankHistory // as in Sample.Ranks; read-only, because readers share it
}

// rankHistory is the history of one rank of a group.
type rankHistory struct {
	pattern      string // as in protocol.RankLag
	last         Lag
	waitingSince time.Time
}

// Sample is the lag of a group in all its partitions, as the cluster sees it.
type Sample struct {
	Group    Any
	Lag      Lag
	Ranks    []Lag // the lag of each rank, the highest first; nil unless the group has ranks
	Losses   Losses
	Complete bool // An incomplete sample is ignored.
}

// Losses keeps the figures about deleted records apart by partition. In a sum, the unreadable records of one partition
// would excuse the lost jobs of another.
type Losses map[topic.PartitionID]loss

// loss has the fields of Lag with the same names.
type loss struct{ lost, lostLately, skippable uint64 }

// Add notes the lag in one partition. Most partitions have nothing to note.
func (l *Losses) Add(id topic.PartitionID, lag Lag) {
	if lag.Lost == 0 && lag.Skippable == 0 {
		return
	}

	if *l == nil {
		*l = Losses{}
	}
	(*l)[id] = loss{lost: lag.Lost, lostLately: lag.LostLately, skippable: lag.Skippable}
}

// since returns how many jobs were lost after an earlier sample. The state also counts expired and filtered records as
// lost, if retention deletes them before they are skipped.
func (l Losses) since(earlier Losses) (jobs uint64) {
	for id, now := range l {
		jobs += minus(now.lost, earlier[id].lost+earlier[id].skippable)
	}
	return jobs
}

// Observe adds samples of all groups to their histories, and forgets the other groups. One goroutine calls it every few
// seconds, unless nothing has changed.
func (c *Coordinators) Observe(samples []Sample) {
	now := time.Now()
	before := *c.histories.Load()
	after := make(map[historyKey]history, len(samples))

	for i := range samples {
		s := &samples[i]
		key := s.Group.historyKey()
		h, known := before[key]

		switch {
		case s.Complete && known:
			h.observe(now, s)
		case s.Complete:
			h = c.baseline(s)
			h.observe(now, s)
		case !known:
			continue
		}
		after[key] = h
	}

	c.histories.Store(&after)
}

// baseline returns what the first sample of a group is compared with. All that a new group has counted is recent. Of an
// older one, as after a restart, only the loss since its last settlement is known to be news.
func (c *Coordinators) baseline(first *Sample) history {
	g := first.Group.Native
	if g != nil && c.options.Replica.LogTimeMs()-g.CreatedMs < newFor.Milliseconds() {
		return history{}
	}

	before := Losses{}
	for id, l := range first.Losses {
		before[id] = loss{lost: l.lost - l.lostLately}
	}
	return history{last: first.Lag, lastLosses: before}
}

func (c *Coordinators) historyOf(g Any) history { return (*c.histories.Load())[g.historyKey()] }

// observe compares a sample with the previous one. The sums can also fall, as when the group leaves a topic.
func (h *history) observe(now time.Time, s *Sample) {
	lag := &s.Lag
	finished := minus(lag.Finished, h.last.Finished)
	failed := minus(lag.Failed, h.last.Failed)

	lost := s.Losses.since(h.lastLosses)
	if lost > 0 {
		h.lostTotal += lost
		h.lostJobs = h.shownLoss(now) + lost
		h.lostAt = now
		h.hasFinished = false
	}
	h.hasFinished = h.hasFinished || finished > 0

	// Failures from long ago say nothing about new ones, or about a job that is postponed now.
	if now.Sub(h.failedAt) > failureShownFor && h.last.Retries == 0 {
		h.excessFailures = 0
	}
	if failed > 0 {
		h.failedAt = now
	}
	h.excessFailures = min(minus(h.excessFailures+failed, finished), excessFailuresMax)

	h.waitingSince = s.Group.waitingSince(now, h.waitingSince, &h.last, lag)
	h.ranks = observeRanks(now, h.ranks, s)
	h.last = *lag
	h.lastLosses = s.Losses
}

// observeRanks returns the histories of a group's ranks after a sample. A rank that has changed begins anew.
func observeRanks(now time.Time, before []rankHistory, s *Sample) (after []rankHistory) {
	for rank, lag := range s.Ranks {
		h := rankHistory{pattern: RankPattern(&s.Group.Native.Spec, rank)}
		if rank < len(before) && before[rank].pattern == h.pattern {
			h = before[rank]
		}

		h.waitingSince = s.Group.waitingSince(now, h.waitingSince, &h.last, &lag)
		h.last = lag
		after = append(after, h)
	}
	return after
}

// waitingSince returns since when jobs have waited without any progress, or zero if none waits. since and last are from
// the previous sample.
func (g Any) waitingSince(now, since time.Time, last, lag *Lag) time.Time {
	hasProgress := lag.Finished != last.Finished || lag.Failed > last.Failed || lag.Retries != last.Retries
	switch {
	case lag.Records <= lag.Retries || !g.mayProgress():
		return time.Time{}
	case hasProgress || since.IsZero():
		return now
	}
	return since
}

// mayProgress is false if the replicated state shows why a group stands still.
func (g Any) mayProgress() bool {
	if g.Native != nil {
		return !g.Native.Paused
	}
	return len(g.Kafka.Members) > 0 || g.Kafka.Generation == 0
}

// shownLoss returns the number of jobs that were lost recently.
func (h *history) shownLoss(now time.Time) uint64 {
	shownFor := unseenLossShownFor
	if h.hasFinished {
		shownFor = lossShownFor
	}

	if now.Sub(h.lostAt) > shownFor {
		return 0
	}
	return h.lostJobs
}

// minus subtracts, but not below zero.
func minus(a, b uint64) uint64 { return a - min(a, b) }

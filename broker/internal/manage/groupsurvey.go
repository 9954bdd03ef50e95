package manage

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/activity"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// commitAttendsFor is how long a commit shows that a Kafka group without members has a worker. Consumers that assign
// partitions to themselves never join their group.
const commitAttendsFor = 5 * time.Minute

// GroupSummary counts the jobs of a group, in the topics that the caller may use. Each record of the lag is waiting,
// running or retrying. Of a Kafka group the broker knows only the commits, so all its lag is waiting.
type GroupSummary struct {
	Name topic.Name
	Lag  activity.Lag

	Waiting, Retrying, Dead uint64
	Members, Running        uint64 // of the whole group, as in protocol.GroupMembers
	AgeMs                   int64  // the age of the oldest record of the lag; 0 if there is none, or if it was not read

	Kafka, Paused     bool
	MembersKnown      bool
	NoWorker          bool // the group has lag, and nobody works on it
	MoreLag, MoreDead bool // there may be more, because topics are hidden or too many

	group anyGroup
}

// GroupSurvey holds the summaries of many groups at one moment.
type GroupSurvey struct {
	Groups    []*GroupSummary // by name
	Partial   bool            // a limit was reached, so some groups may have more lag, or an older one
	NoMembers *apierror.Error // why the members of native groups are unknown, if they are

	HiddenDead int // the number of groups whose dead-letter topic the caller may not use

	subject *policy.Subject
	view    *state.View
}

// SurveyGroups summarizes all groups that match, and that the caller may describe.
func SurveyGroups(ctx context.Context, c *session.Caller, match func(topic.Name) bool) (*GroupSurvey, error) {
	if err := c.Account.Surveys.Acquire(ctx, 1); err != nil {
		return nil, apierror.Rejected(protocol.CodeOverloaded, "this identity loads too many pages at once; close some")
	}
	defer c.Account.Surveys.Release(1)

	s := &GroupSurvey{subject: c.Subject(), view: c.Node.Replica.View()}
	var nativeIDs []uint64
	for name, g := range allGroups(s.view, "") {
		if !match(name) || !session.DescribingGroup.Decide(s.subject, name).Allow {
			continue
		}

		s.Groups = append(s.Groups, &GroupSummary{Name: name, Kafka: g.kafka != nil, group: g})
		if g.native != nil {
			nativeIDs = append(nativeIDs, uint64(g.native.ID))
		}
	}

	// The leader is asked before the slow part, so that its counts are about as old as the view.
	counts, fail := c.Node.Groups.CountLeases(ctx, nativeIDs)
	s.NoMembers = fail
	attended := make(map[state.GroupID]*protocol.GroupCount, len(counts))
	for i := range counts {
		attended[state.GroupID(counts[i].ID)] = &counts[i]
	}

	s.measureLags(c)

	nowMs := c.Node.Replica.LogTimeMs()
	for _, g := range s.Groups {
		if g.Lag.OldestMs != 0 {
			g.AgeMs = max(nowMs-g.Lag.OldestMs, 1)
		}

		if g.Kafka {
			g.countKafka(nowMs)
		} else {
			s.countNative(g, attended[g.group.native.ID])
		}
	}

	return s, nil
}

// measureLags first gives each group an equal part of the steps, so that a few groups with very many partitions cannot
// hide the others. The groups for which that was too little then share as many steps again.
func (s *GroupSurvey) measureLags(c *session.Caller) {
	reader := lagReader(c, s.view)
	reader.ManyGroups = true
	meter := activity.LagMeter{View: s.view, Reader: reader,
		Include: func(t topic.Name) bool { return session.MayUse(s.subject, t) }}

	measure := func(g *GroupSummary) activity.Lag {
		if g.Kafka {
			return meter.KafkaLag(g.group.kafka)
		}
		return meter.Lag(g.group.native)
	}

	// A random start keeps the same busy groups from using up the reads every time.
	start := rand.N(len(s.Groups) + 1)
	for i := range s.Groups {
		g := s.Groups[(start+i)%len(s.Groups)]
		meter.Steps = activity.StepsMax / len(s.Groups)
		g.Lag = measure(g)
	}

	meter.Steps = activity.StepsMax
	for _, g := range s.Groups {
		if g.Lag.Complete {
			continue
		}

		if lag := measure(g); lag.Complete {
			g.Lag = lag
		} else {
			s.Partial = true
		}
	}

	s.Partial = s.Partial || reader.Exhausted()
}

// countNative divides the lag of a native group. leases is nil unless the leader knows of a worker.
func (s *GroupSurvey) countNative(g *GroupSummary, leases *protocol.GroupCount) {
	native := g.group.native
	g.Paused = native.Paused
	g.MoreLag = !g.Lag.Complete || !describesPatterns(s.subject, native)

	dead, complete := countDead(s.subject, s.view, native, !g.MoreLag)
	g.Dead = dead
	g.MoreDead = !complete
	if name := native.Spec.DeadLetterTopic(); name != "" && !session.MayUse(s.subject, name) {
		s.HiddenDead++
	}

	g.MembersKnown = s.NoMembers == nil
	g.NoWorker = g.MembersKnown && leases == nil && g.Lag.Records > 0

	g.Retrying = g.Lag.Retries
	if leases != nil {
		g.Members = leases.Members
	}

	// The leader's counts are those of all topics. They are from another moment, so they can exceed the lag.
	if leases != nil && seesAllWork(s.subject, native) {
		g.Running = leases.InFlight
		g.Retrying -= min(g.Retrying, leases.Redeliveries)
	}
	g.Waiting = g.Lag.Records - min(g.Lag.Records, g.Running+g.Retrying)
}

// countKafka needs no leader, because the members of a Kafka group are in the replicated state.
func (g *GroupSummary) countKafka(nowMs int64) {
	kafka := g.group.kafka
	g.Waiting = g.Lag.Records
	g.MoreLag = !g.Lag.Complete || g.Lag.Excluded
	g.Members = uint64(len(kafka.Members))
	g.MembersKnown = true

	commitsAlone := kafka.Generation == 0 && nowMs-g.Lag.CommittedMs < commitAttendsFor.Milliseconds()
	g.NoWorker = g.Members == 0 && !commitsAlone && g.Lag.Records > 0
}

// Topics returns the topics of a group, as protocol.GroupInfo has them. Those of a Kafka group must be searched for, so
// they are not part of every summary.
func (s *GroupSurvey) Topics(g *GroupSummary) []string { return g.group.info(s.subject, s.view).Topics }

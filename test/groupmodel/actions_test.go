package groupmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
)

// action is something that can happen in a scenario.
type action struct {
	weight int
	calm   bool // the model must know its outcome, so it is left out during faults
	do     func(*scenario)

	needsArchive bool
}

var actions = []action{
	// Publishers.
	{weight: 20, do: (*scenario).publishNative},
	{weight: 2, do: (*scenario).publishLater, calm: true},
	{weight: 2, do: (*scenario).publishHTTPS, calm: true},
	{weight: 2, do: (*scenario).publishKafka, calm: true},

	// Members.
	{weight: 6, do: inGroup((*scenario).startMember)},
	{weight: 3, do: inGroup((*scenario).stopMember)},
	{weight: 2, do: inGroup((*scenario).disconnectMember)},
	{weight: 3, do: inGroup((*scenario).claimUndelivered), calm: true},
	{weight: 1, do: inGroup((*scenario).revokeMember), calm: true},

	// Operators.
	{weight: 4, do: (*scenario).activateGroups},
	{weight: 14, do: inGroup((*scenario).replayDead)},
	{weight: 2, do: inGroup((*scenario).purgeDead)},
	{weight: 2, do: inGroup((*scenario).togglePause)},
	{weight: 1, do: inGroup((*scenario).alterGroup)},
	{weight: 1, do: inGroup((*scenario).resetGroup), calm: true},
	{weight: 3, do: (*scenario).tryNewGroup, calm: true},
	{weight: 1, do: (*scenario).addPartition},
	{weight: 1, do: (*scenario).purgeTopic, calm: true},
	{weight: 3, do: (*scenario).removeAndRestore, calm: true, needsArchive: true},
	{weight: 2, do: inGroup((*scenario).detachGroup), calm: true},
	{weight: 1, do: (*scenario).reloadWithSameKey, calm: true},

	// Tenants with few rights.
	{weight: 3, do: (*scenario).meddle, calm: true},
	{weight: 2, do: (*scenario).commitAsReader, calm: true},
	{weight: 1, do: (*scenario).aimDeadLettersAtQueue, calm: true},
}

// inGroup makes an action for any one of the scenario's groups.
func inGroup(do func(*scenario, *group)) func(*scenario) {
	return func(s *scenario) {
		if len(s.groups) > 0 {
			do(s, pick(s.dice, s.groups...))
		}
	}
}

// act takes one step of a round.
func (s *scenario) act() {
	if s.limits != nil {
		s.actFrom(limitActions)
		return
	}

	s.actFrom(actions)
	if s.kafka != nil {
		s.actFrom(kafkaActions)
	}
}

// actFrom draws an action from a table, and carries it out.
func (s *scenario) actFrom(table []action) {
	var choices []action
	for _, a := range table {
		if !a.needsArchive || s.archive.Bucket != nil {
			choices = append(choices, slices.Repeat([]action{a}, a.weight)...)
		}
	}

	chosen := pick(s.dice, choices...)
	if !s.failed.Load() && (s.calm() || !chosen.calm) {
		chosen.do(s)
	}
}

func (s *scenario) replayDead(g *group) {
	for _, d := range s.drawDead(g) {
		s.locked(func() {
			s.logf("replay %v in %s", d.job, g.name)
			g.replay(d.job)
		})
		s.must("replay", func(ctx context.Context) error {
			return clienttest.ErrOf(s.admin.Groups().Replay(ctx, g.name, d.entry))
		})
		s.locked(func() { g.allow(0) })
	}
}

func (s *scenario) purgeDead(g *group) {
	for _, d := range s.drawDead(g) {
		s.logf("purge dead record %d@%d in %s", d.entry.Partition, d.entry.Offset, g.name)
		s.locked(func() { d.job.status = dismissed })
		s.must("purge a dead record", func(ctx context.Context) error {
			return clienttest.ErrOf(s.admin.Groups().Purge(ctx, g.name, d.entry))
		})
	}
}

// drawDead returns some dead jobs whose records are still there.
func (s *scenario) drawDead(g *group) []deadJob {
	list := slices.DeleteFunc(s.showDead(g), func(d deadJob) bool { return d.job == nil || d.entry.Gone })
	if s.dice.oneIn(2) {
		slices.Reverse(list)
	}
	return list[:min(len(list), pick(s.dice, 1, 5))]
}

func (s *scenario) togglePause(g *group) {
	request := s.admin.Groups().Pause
	if g.paused {
		request = s.admin.Groups().Resume
	}

	s.logf("set paused of %s to %v", g.name, !g.paused)
	s.must("pause or resume", func(ctx context.Context) error { return clienttest.ErrOf(request(ctx, g.name)) })
	s.locked(func() {
		g.paused = !g.paused
		g.allow(0)
	})
}

func (s *scenario) alterGroup(g *group) {
	limit := pick[uint64](s.dice, 1, 2, 100)
	s.logf("set max_in_flight of %s to %d", g.name, limit)
	s.must("alter a group", func(ctx context.Context) error {
		return clienttest.ErrOf(s.admin.Groups().Alter(ctx, g.name, client.GroupSpec{MaxInFlight: limit}))
	})
	s.locked(func() {
		g.maxInFlight = limit
		g.allow(0)
	})
}

// resetGroup rewinds a group. It stops the members first, because they cannot tell on which side of the reset a
// delivery began.
func (s *scenario) resetGroup(g *group) {
	for len(g.members) > 0 {
		s.stopMember(g)
	}

	s.logf("reset %s to the earliest record", g.name)
	s.showTopic()
	finished := s.finishedRecords()
	s.must("reset a group", func(ctx context.Context) error { return reset(ctx, s.admin, g.name, client.Earliest()) })

	// Dead letters outlast a reset. They are purged, so that a job has at most one.
	s.must("purge dead letters", func(ctx context.Context) error {
		for entry, err := range s.admin.Groups().DeadRecords(ctx, g.name) {
			if err == nil {
				_, err = s.admin.Groups().Purge(ctx, g.name, entry)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	s.startAtEarliest(g)
	s.keepFinished(g, finished)
	s.startMember(g)
}

func reset(ctx context.Context, c *client.Client, group string, to client.Start) error {
	plan, err := c.Groups().PlanReset(ctx, group, client.GroupReset{To: to})
	if err != nil {
		return err
	}
	_, err = c.Groups().Reset(ctx, plan)
	return err
}

func (s *scenario) addPartition() {
	if s.spec.Compact {
		return
	}

	s.allowRebalance()
	s.spec.Partitions++
	s.logf("grow to %d partitions", s.spec.Partitions)
	s.must("add a partition", func(ctx context.Context) error {
		return clienttest.ErrOf(s.admin.Topics().Alter(ctx, s.topic, client.TopicSpec{Partitions: s.spec.Partitions}))
	})
}

func (s *scenario) purgeTopic() {
	s.mu.Lock()
	if slices.ContainsFunc(s.records, func(r *record) bool { return r.offset < 0 }) {
		s.mu.Unlock()
		return // The model could not tell whether that record is purged.
	}
	for _, r := range s.records {
		r.purged = true
	}
	s.mu.Unlock()

	s.logf("purge the topic")
	s.must("purge the topic", func(ctx context.Context) error {
		return clienttest.ErrOf(s.admin.Topics().Purge(ctx, s.topic))
	})
}

// claimUndelivered joins a paused group, says that it holds a new record, and acknowledges it. The model is not told:
// whatever the broker answers, the group still owes the record.
func (s *scenario) claimUndelivered(g *group) {
	if !g.paused {
		return
	}
	r := s.drawRecords(1)[0]
	s.sendNative(r)
	partition := s.showTopic().Offsets[r.partition].ID

	s.logf("a member of %s claims #%d, which it never got", g.name, r.id)
	conn := s.anyNode().Dial(s.t, "member/impostor")
	defer conn.Close()
	for _, request := range []protocol.Message{
		&protocol.Consume{Sub: 1, Group: g.name, Member: [16]byte{1, byte(r.id)}, Window: 1, Epoch: 1,
			Held: []protocol.HeldRecord{{ID: partition, Offset: r.offset, Attempt: 1}}},
		&protocol.Settle{Sub: 1, Items: []protocol.Settlement{
			{Op: protocol.SettleAck, ID: partition, Offset: r.offset, Count: 1, Attempt: 1}}},
		&protocol.Unsubscribe{Sub: 1, HasHeld: true},
	} {
		_, _ = conn.TryRequest(request)
	}
}

// meddle lets a tenant that may not consume the queue create and move a group over it. The broker must refuse
// that, unless the queue is hidden and the wildcard also matches a topic of the tenant. The model is not told, since
// such a group must neither delete records nor hold them back.
func (s *scenario) meddle() {
	if !s.spec.Queue {
		return
	}
	ctx := s.t.Context()
	tenant := pick(s.dice, "viewer", "stranger")
	name := fmt.Sprintf("%s.%s.%d", tenant, s.name, s.dice.IntN(2))
	conn := s.cluster.Native(tenant)
	defer conn.Close(ctx)

	if s.dice.oneIn(2) {
		s.must("create a tenant's topic", func(ctx context.Context) error {
			return clienttest.ErrOf(conn.Topics().Create(ctx, tenant+"."+s.name+".own", client.TopicSpec{}))
		})
	}
	_, err := conn.Topics().Get(ctx, tenant+"."+s.name+".own")
	mayCreate := err == nil && tenant == "stranger"

	spec := client.GroupSpec{Topics: []string{"*." + s.name + ".>"}}
	if s.dice.oneIn(3) {
		spec.Filters = []client.HeaderFilter{{Name: "marked", Value: []byte("never")}}
	}
	start := pick(s.dice, client.Earliest(), client.Earliest(), client.Latest())
	info, err := conn.Groups().Create(ctx, name, spec, start)
	if errors.Is(err, client.ErrDenied) == mayCreate {
		s.report(fmt.Errorf("a group needs a permission on its queues: creating %s gives %v", name, err))
	}

	answers := fmt.Sprintf("create: %v %v", info.Positions, err)
	if !s.dice.oneIn(3) {
		answers += fmt.Sprint("; reset: ", reset(ctx, conn, name, client.Latest()))
	}
	if s.dice.oneIn(4) {
		answers += fmt.Sprint("; remove: ", conn.Groups().Delete(ctx, name))
	}

	s.logf("group %s: %s", name, answers)
	if tenant == "stranger" && strings.Contains(answers, s.topic) {
		s.report(fmt.Errorf("a stranger learns no name: %s", answers))
	}
}

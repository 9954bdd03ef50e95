package groupmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
)

// detachGroup detaches a group for a while. The operator so gives up its present jobs, but no later ones, and none of
// another group.
func (s *scenario) detachGroup(g *group) {
	var hasUnlocated bool
	s.locked(func() { hasUnlocated = slices.ContainsFunc(s.records, func(r *record) bool { return r.offset < 0 }) })
	if !s.spec.Queue || s.erases || hasUnlocated { // The model could not tell which records are deleted.
		return
	}

	for len(g.members) > 0 { // They would attach it again.
		s.stopMember(g)
	}

	// Without another group that empties it, the queue must keep everything.
	empties := func(other *group) bool { return other != g && !other.filtered }
	if s.kafka != nil || slices.ContainsFunc(s.groups, empties) {
		s.locked(func() { g.detached = len(s.records) })
	}

	s.logf("detach %s", g.name)
	s.must("detach a group", func(ctx context.Context) error { return s.admin.Topics().Detach(ctx, s.topic, g.name) })
	time.Sleep(pick(s.dice, 0, 3*time.Second))

	s.logf("attach %s", g.name)
	s.must("attach a group", func(ctx context.Context) error {
		return clienttest.ErrOf(s.admin.Groups().Alter(ctx, g.name, client.GroupSpec{AckWait: g.ackWait}))
	})
	s.showTopic()
	s.startMember(g)
}

// revokeMember revokes a member while it works. Its leases end, and the group still owes all its jobs.
func (s *scenario) revokeMember(g *group) {
	if len(g.members) == 0 {
		return
	}
	m := g.members[0]
	g.members = g.members[1:]

	s.logf("revoke %s", m.name)
	s.locked(func() { g.disturb(time.Second) })
	s.must("revoke a member", func(ctx context.Context) error {
		entry := admin.Revocation{Identity: "spiffe://test.example/client/member/" + m.name}
		return clienttest.ErrOf(admin.New(s.admin).Revocations().Add(ctx, entry, admin.RevokeOptions{}))
	})

	m.stop()
	s.locked(func() { g.allowExpiry(0) })
}

// probeProtection protects the queue, and tries each way to take the dead letter of one of its jobs. Even
// without protection, the queue cannot become a plain topic.
func (s *scenario) probeProtection(g *group, letter *client.DeadRecord) {
	ctx := s.t.Context()
	topics := s.admin.Topics()

	if _, err := topics.Alter(ctx, s.topic, client.TopicSpec{}, "queue"); !errors.Is(err, client.ErrConflict) {
		s.reportIn(g, fmt.Errorf("a queue with dead letters stays a queue: got %v, want a conflict", err))
	}

	s.must("protect the queue", func(ctx context.Context) error {
		return clienttest.ErrOf(topics.Alter(ctx, s.topic, client.TopicSpec{Protected: true}))
	})

	for attempt, err := range map[string]error{
		"purge the job":       clienttest.ErrOf(s.admin.Groups().Purge(ctx, g.name, letter)),
		"drop the setting":    clienttest.ErrOf(s.admin.Groups().Alter(ctx, g.name, client.GroupSpec{}, "dead_letter")),
		"shorten their topic": clienttest.ErrOf(topics.Alter(ctx, g.deadLetter, client.TopicSpec{MaxAge: time.Hour})),
		"purge their topic":   clienttest.ErrOf(topics.Purge(ctx, g.deadLetter)),
		"remove their topic":  topics.Delete(ctx, g.deadLetter),
	} {
		if !errors.Is(err, client.ErrConflict) {
			s.reportIn(g, fmt.Errorf("a protected queue keeps its dead letters: %s: got %v, want a conflict", attempt, err))
		}
	}

	s.must("unprotect the queue", func(ctx context.Context) error {
		return clienttest.ErrOf(topics.Unprotect(ctx, s.topic))
	})
}

// reloadWithSameKey loads a topic of its own, replaces it, and loads it again. A publish that succeeds must be stored.
func (s *scenario) reloadWithSameKey() {
	ctx := s.t.Context()
	name := "reloaded." + s.name

	for range 2 {
		s.must("create a topic", func(ctx context.Context) error {
			return clienttest.ErrOf(s.admin.Topics().Create(ctx, name, client.TopicSpec{}))
		})

		_, published := s.admin.Publish(ctx, name, client.Record{Body: []byte("job")}, client.IdempotencyKey(name))
		topic, err := s.admin.Topics().Get(ctx, name)
		s.report(err)
		if topic.Records == 0 && !errors.Is(published, client.ErrConflict) {
			s.report(fmt.Errorf("a success is stored: %s is empty after a publish that returned %v", name, published))
		}

		s.must("remove a topic", func(ctx context.Context) error { return s.admin.Topics().Delete(ctx, name) })
	}
}

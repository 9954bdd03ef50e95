package integration

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestDefaults: a group starts at the earliest record and backs off; a subscription starts at the latest.
func TestDefaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := memoryNode(t)
		put(t, c, "a=1")
		sub, err := c.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"orders"}, StopAtEnd: true})
		check(t, err)
		if old := readAll(t, sub); len(old) > 0 {
			t.Errorf("the subscription got %q", old)
		}

		spec := client.GroupSpec{Topics: []string{"orders"}}
		for name, from := range map[string]client.Start{"billing": {}, "latest": client.Latest()} {
			info, err := c.Groups().Create(t.Context(), name, spec, from)
			if err != nil || (info.Positions[0].Pending == 0) != (name == "latest") {
				t.Fatalf("%+v, %v", info, err)
			}
		}

		k := openConsumer(t, c, 1)
		d := next(t, k)
		for _, want := range []time.Duration{time.Second, 5 * time.Second, 30 * time.Second, time.Minute, time.Minute} {
			failed := time.Now()
			d.Nack()
			d = next(t, k)
			if got := time.Since(failed); got < want*8/10 || got > want*12/10+time.Second {
				t.Errorf("delivery %d after %v, want %v", d.Attempt, got, want)
			}
		}
	})
}

// TestMissingTopic: neither a group nor a publisher with DisableAutoCreate accepts a missing topic, or creates one.
func TestMissingTopic(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		ctx, c := t.Context(), s.dial(s.follower(), func(o *client.Options) { o.DisableAutoCreate = true })
		spec := client.GroupSpec{Topics: []string{"nothing.*", "orders"}, DeadLetter: "dead"}
		try := func(want error) {
			for i, err := range []error{
				errOf(c.Groups().Create(ctx, "billing", spec, client.Start{})),
				errOf(c.Publish(ctx, "orders", client.Record{})),
				errOf(c.PublishAtomic(ctx, client.AtomicRecord{Topic: "orders"})),
				errOf(c.Schedule(ctx, "orders", client.Record{}, client.Delay(time.Hour))),
				errOf(c.Topics().Get(ctx, "orders")),
				errOf(c.Topics().Get(ctx, "dead")),
			} {
				if !errors.Is(err, want) {
					t.Errorf("call %d: %v, want %v", i, err, want)
				}
			}
		}
		try(client.ErrNotFound)
		other := s.dial(s.Leader())
		publish(t, other, "orders", client.Record{})
		try(nil)

		check(t, c.Topics().Delete(ctx, "orders"))
		if _, err := c.Publish(ctx, "orders", client.Record{}); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("publish to a deleted topic: %v", err)
		}
		check(t, errOf(c.Groups().Create(ctx, "billing", spec, client.Start{}))) // the group is not new
		publish(t, other, "orders", client.Record{})
	})
}

// TestCreateIfMissing: a service starts after an operator has altered its group, and the change stays.
func TestCreateIfMissing(t *testing.T) {
	_, c := groupFixture(t, 0, client.GroupSpec{})
	check(t, errOf(c.Groups().Alter(t.Context(), "billing", client.GroupSpec{MaxDeliver: 9})))
	spec := client.GroupSpec{Topics: []string{"orders"}}
	for name, most := range map[string]uint64{"billing": 9, "new": 0} {
		info, created, err := c.Groups().CreateIfMissing(t.Context(), name, spec, client.Start{})
		if err != nil || created != (name == "new") || info.MaxDeliver != most {
			t.Errorf("%s: %+v, %t, %v", name, info, created, err)
		}
	}
}

// A limit of 0 deletes nothing, which TestRetainRecordsAndBytes in package cluster checks.
func TestNewTopicsHaveNoRetentionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := memoryNode(t)
		check(t, errOf(c.Topics().Create(t.Context(), "declared", client.TopicSpec{})))
		publish(t, c, "automatic", client.Record{})

		for _, name := range []string{"declared", "automatic"} {
			info, err := c.Topics().Get(t.Context(), name)
			check(t, err)
			if info.MaxAge != 0 || info.MaxBytes != 0 || info.MaxRecords != 0 || info.Queue || info.Compact {
				t.Errorf("topic %s has the settings %+v, want none that deletes records", name, info.TopicSpec)
			}
		}
	})
}

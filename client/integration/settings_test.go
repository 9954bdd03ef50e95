package integration

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// TestImpossibleSettings: a value that would get another meaning in the log is refused, and says why.
func TestImpossibleSettings(t *testing.T) {
	_, c := groupFixture(t, 0, client.GroupSpec{})
	refused := func(text string, err error) {
		t.Helper()
		if !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want a refusal with %q", err, text)
		}
	}

	topics, groups := c.Topics(), c.Groups()
	for _, d := range []time.Duration{-time.Second, 500 * time.Microsecond} {
		refused("1ms", errOf(topics.Create(t.Context(), "t", client.TopicSpec{MaxAge: d})))
		refused("1ms", errOf(topics.Alter(t.Context(), "orders", client.TopicSpec{MaxAge: d})))
		_, err := groups.Create(t.Context(), "g", client.GroupSpec{Topics: []string{"orders"}, AckWait: d}, client.Start{})
		refused("1ms", err)
		refused("1ms", errOf(groups.Alter(t.Context(), "billing", client.GroupSpec{Backoff: []time.Duration{0, d}})))
	}

	refused("max_bytes", errOf(topics.Create(t.Context(), "t", client.TopicSpec{MaxBytes: 1 << 63})))
	refused("max_age", errOf(topics.Alter(t.Context(), "orders", client.TopicSpec{}, "maxage")))
	refused("at most 255", errOf(topics.Create(t.Context(), strings.Repeat("t", 256), client.TopicSpec{})))
	refused("cannot change", errOf(groups.Alter(t.Context(), "billing", client.GroupSpec{Order: client.OrderKey})))
	refused("needs a topic", errOf(groups.Alter(t.Context(), "billing", client.GroupSpec{}, "topics")))
}

// TestGroupChangesItsTopics: a member goes on without a restart, and no position is lost.
func TestGroupChangesItsTopics(t *testing.T) {
	_, c := groupFixture(t, 3, client.GroupSpec{})
	k := openConsumer(t, c, 1)
	consume := func(topics ...string) {
		t.Helper()
		check(t, errOf(c.Groups().Alter(t.Context(), "billing", client.GroupSpec{Topics: topics})))
	}
	publish := func(topic string) {
		t.Helper()
		check(t, errOf(c.Publish(t.Context(), topic, client.Record{})))
	}
	want := func(topic string, offset int64) *client.Delivery {
		t.Helper()
		d := next(t, k)
		if d.Topic != topic || d.Offset != offset || d.Attempt != 1 {
			t.Fatalf("got %s/%d, attempt %d; want %s/%d for the first time", d.Topic, d.Offset, d.Attempt, topic, offset)
		}
		return d
	}
	settleAll(t, k, 2)
	held := want("orders", 2)
	_, err := c.Groups().Alter(t.Context(), "billing", client.GroupSpec{Topics: []string{"orders", "bills"}})
	if !errors.Is(err, client.ErrNotFound) {
		t.Fatalf("a missing topic: %v", err)
	}
	check(t, errOf(c.Topics().Create(t.Context(), "bills", client.TopicSpec{})))
	publish("bills")
	consume("orders", "bills")
	check(t, held.AckSync(t.Context())) // a lease from before the change still counts
	check(t, want("bills", 0).AckSync(t.Context()))

	consume("bills")
	publish("orders")
	publish("bills")
	check(t, want("bills", 1).AckSync(t.Context()))

	consume("orders")
	check(t, want("orders", 3).AckSync(t.Context()))
}

// TestTopicReturnsFromBeingTheDeadLetterTopic: the group starts anew there, also if nobody consumed meanwhile.
func TestTopicReturnsFromBeingTheDeadLetterTopic(t *testing.T) {
	_, c := groupFixture(t, 2, client.GroupSpec{})
	k := openConsumer(t, c, 1)
	settleAll(t, k, 2)
	k.Close()
	groups := c.Groups()
	for left := false; !left; {
		info, err := groups.Get(t.Context(), "billing")
		check(t, err)
		left = info.Members.Count == 0
	}

	check(t, errOf(groups.Alter(t.Context(), "billing", client.GroupSpec{Topics: []string{"x.*"}, DeadLetter: "orders"})))
	check(t, errOf(groups.Alter(t.Context(), "billing", client.GroupSpec{Topics: []string{"orders"}}, "dead_letter")))
	check(t, errOf(c.Publish(t.Context(), "orders", client.Record{})))
	if d := next(t, openConsumer(t, c, 1)); d.Offset != 0 {
		t.Errorf("got record %d first, so the ack floor stays at 0 for ever", d.Offset)
	}
}

// TestParkedRecordsOfALeftTopic: they count against the limits, so they can still be seen and purged.
func TestParkedRecordsOfALeftTopic(t *testing.T) {
	_, c := groupFixture(t, 2, client.GroupSpec{})
	settleAll(t, openConsumer(t, c, 1), 2, 0)
	check(t, errOf(c.Groups().Alter(t.Context(), "billing", client.GroupSpec{Topics: []string{"x.*"}})))
	list := deadOf(t, c)
	if len(list) != 1 || !list[0].Gone {
		t.Fatalf("got %+v, want one record that cannot be replayed", list)
	}
	if n, err := c.Groups().Purge(t.Context(), "billing", list...); n != 1 || err != nil || len(deadOf(t, c)) > 0 {
		t.Errorf("purged %d, %v", n, err)
	}
}

// TestNewTopicsNeedTheRightToDeadLetters: whoever chooses the topics of a group chooses its dead letters.
func TestNewTopicsNeedTheRightToDeadLetters(t *testing.T) {
	node := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("eve", "manage", "billing")})
	admin, eve := dialNode(t, nodeOptions(node, "admin")), dialNode(t, nodeOptions(node, "eve"))
	_, err := admin.Groups().Create(t.Context(), "billing",
		client.GroupSpec{Topics: []string{"orders.*"}, DeadLetter: "shared"}, client.Start{})
	check(t, err)
	same := client.GroupSpec{Topics: []string{"orders.*"}, MaxDeliver: 3}
	check(t, errOf(eve.Groups().Alter(t.Context(), "billing", same)))
	if _, err := eve.Groups().Alter(t.Context(), "billing",
		client.GroupSpec{Topics: []string{"mine.*"}}); !errors.Is(err, client.ErrDenied) {
		t.Errorf("got %v, want a denial", err)
	}
}

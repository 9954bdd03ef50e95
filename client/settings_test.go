package client_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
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
		_, _, err := groups.Create(t.Context(), "g", client.GroupSpec{Topics: []string{"orders"}, AckWait: d}, client.Start{})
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

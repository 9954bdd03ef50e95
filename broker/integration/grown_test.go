package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// event reads frames until an event of a type comes. The end of a subscription is a failure.
func event(t *testing.T, r *brokertest.Raw, want protocol.EventType) *protocol.Event {
	t.Helper()
	for {
		switch e, ok := r.Receive().(*protocol.Event); {
		case !ok:
		case e.Type == want:
			return e
		case e.Type == protocol.EventSubClosed:
			t.Fatalf("the subscription ended: %+v", e)
		}
	}
}

// TestSubscriptionGrows (O-05): topics that others create never end a subscription, also when it comes back over
// another connection. The limit counts for a new one.
func TestSubscriptionGrows(t *testing.T) {
	n := limited(t, func(l *session.Limits) { l.PartitionsPerSubscription = 2 })
	r, other := n.Dial(t, "monitor"), n.Dial(t, "other")
	other.Publish("t0", 0, "x")
	credit := protocol.Subscribe{Patterns: []string{">"}, CreditBytes: 1 << 20, CreditRecords: 100}
	subscribe := credit
	if m := r.Request(&subscribe); m.Kind() != protocol.KindSubscribed {
		t.Fatalf("%#v", m)
	}
	var seen []protocol.Cursor
	for i := 1; i < 5; i++ {
		name := fmt.Sprint("t", i)
		other.Publish(name, 0, "x")
		if e := event(t, r, protocol.EventAssigned); e.Topic != name {
			t.Fatalf("%s joined, want %s", e.Topic, name)
		}
		d, ok := r.Receive().(*protocol.Deliver)
		if !ok || d.Parts[0].Topic != name || d.Parts[0].Records != 1 {
			t.Fatalf("%#v", d)
		}
		seen = append(seen, protocol.Cursor{Topic: name, Incarnation: d.Parts[0].Incarnation, Offset: d.Parts[0].Next})
	}
	r.Close()

	r = n.Dial(t, "monitor")
	reached(t, n, r.Request(&credit), protocol.CodeLimit, "partitions_per_subscription",
		"limits.partitions_per_subscription", "2")
	resumed := credit
	resumed.Start, resumed.Cursors = protocol.StartEarliest, seen
	if m, ok := r.Request(&resumed).(*protocol.Subscribed); !ok || len(m.Assignments) != len(seen) {
		t.Fatalf("%#v", m)
	}
	if e := event(t, r, protocol.EventAssigned); e.Topic != "t0" {
		t.Errorf("%+v", e)
	}
	if d, ok := r.Receive().(*protocol.Deliver); !ok || d.Parts[0].Topic != "t0" {
		t.Errorf("%#v", d)
	}
}

// TestSubscriptionsAreBounded (O-05): the memory of positions is bounded for each identity. A subscription reports the
// partitions it leaves out, and continues.
func TestSubscriptionsAreBounded(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	r := n.Dial(t, "monitor")
	r.Publish("t0", 0, "x")
	subscribe := protocol.Subscribe{Sub: 1, Patterns: []string{">"}, CreditBytes: 1 << 20, CreditRecords: 100}
	if m := r.Request(&subscribe); m.Kind() != protocol.KindSubscribed {
		t.Fatalf("%#v", m)
	}

	followPartitions(n.Broker, session.PartitionsPerIdentity-1)
	other := n.Dial(t, "other")
	other.Publish("t1", 0, "x")
	if e := event(t, r, protocol.EventLimited); e.Value != 1 || e.Code != protocol.CodeLimit ||
		!strings.Contains(e.Text, "partitions_per_identity") {
		t.Errorf("%+v", e)
	}
	if counted(t, n, "waxwing_limit_reached_total", "partitions_per_identity") != 1 {
		t.Error("the metric did not count")
	}

	subscribe.Sub = 2
	reached(t, n, r.Request(&subscribe), protocol.CodeLimit, "partitions_per_identity", "500000")
	followPartitions(n.Broker, 1-session.PartitionsPerIdentity)
	other.Publish("t2", 0, "x")
	for _, want := range []string{"t1", "t2"} {
		if e := event(t, r, protocol.EventAssigned); e.Topic != want {
			t.Errorf("%s joined, want %s", e.Topic, want)
		}
	}
}

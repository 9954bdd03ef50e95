package integration

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// deadOf lists the dead records of the group billing.
func deadOf(t *testing.T, c *client.Client) (list []*client.DeadRecord) {
	t.Helper()
	for r, err := range c.Groups().PeekDeadRecords(t.Context(), "billing") {
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, r)
	}
	return list
}

// settleAll rejects the records with these offsets, and acknowledges the others.
func settleAll(t *testing.T, k *client.Consumer, n int, dead ...int64) {
	t.Helper()
	for range n {
		d := next(t, k)
		err := error(nil)
		if len(dead) > 0 && d.Offset == dead[0] {
			dead = dead[1:]
			err = d.Term(t.Context(), fmt.Sprintf("cannot read record %d", d.Offset))
		} else {
			err = d.AckSync(t.Context())
		}

		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestDeadLetter: a dead record is in the group's dead-letter topic, with all its metadata; it is delivered
// again to this group alone, as often as it dies; and a purge deletes it from there.
func TestDeadLetter(t *testing.T) {
	node, admin := groupFixture(t, 4, client.GroupSpec{Backoff: atOnce, DeadLetter: "orders.dead", MaxDeliver: 2})
	if _, err := admin.Groups().Create(t.Context(), "audit", client.GroupSpec{Topics: []string{"orders"}},
		client.Earliest()); err != nil {
		t.Fatal(err)
	}

	member := dialNode(t, nodeOptions(node, "member"))
	k := openConsumer(t, member, 1)
	next(t, k).Nack()
	if d := next(t, k); d.Offset != 0 || d.Attempt != 2 {
		t.Fatalf("record %d, delivery %d", d.Offset, d.Attempt)
	} else {
		d.Nack()
	}

	settleAll(t, k, 3, 2)
	list := deadOf(t, admin)
	if len(list) != 2 {
		t.Fatalf("%d dead records", len(list))
	}

	for i, want := range []struct {
		offset   int64
		attempts uint64
		reason   string
	}{{0, 2, "delivered too often"}, {2, 1, "cannot read record 2"}} {
		r := list[i]
		if r.Topic != "orders" || r.Offset != want.offset || r.Attempts != want.attempts || r.Reason != want.reason ||
			r.DeadLetterTopic != "orders.dead" || r.Gone ||
			!strings.HasSuffix(r.Publisher, "/admin") || string(r.Body) != string(body(int(want.offset))) ||
			r.Published.After(r.Died) {
			t.Errorf("dead record %d: %+v", i, r)
		}
	}

	// Whoever reads the topic sees where its records come from.
	sub, err := admin.Subscribe(t.Context(),
		client.SubscribeOptions{Topics: []string{"orders.dead"}, From: client.Earliest(), StopAtEnd: true})
	if err != nil {
		t.Fatal(err)
	}

	for m, err := range sub.Messages(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		o := m.Origin
		if o == nil || o.Topic != "orders" || o.Offset != list[m.Offset].Offset || o.Reason != list[m.Offset].Reason ||
			o.Publisher != list[m.Offset].Publisher || !strings.HasSuffix(m.Publisher, "/member") {
			t.Errorf("letter %d from %s: %+v", m.Offset, m.Publisher, o)
		}
	}

	// Replayed to this group only, with attempts counted from 1.
	for range 2 { // to repeat it changes nothing
		if _, err := admin.Groups().Replay(t.Context(), "billing", list...); err != nil {
			t.Fatal(err)
		}
	}

	settleAll(t, k, 2, 2)
	if list = deadOf(t, admin); len(list) != 1 || list[0].Offset != 2 || list[0].Attempts != 1 {
		t.Fatalf("%+v", list)
	}

	info, err := admin.Groups().Get(t.Context(), "audit")
	if err != nil || info.Positions[0].Pending != 4 {
		t.Errorf("another group: %+v, %v", info, err)
	}
	if n, err := admin.Groups().Purge(t.Context(), "billing", list...); n != 1 || err != nil {
		t.Error(n, err)
	}
	if list := deadOf(t, admin); len(list) != 0 {
		t.Errorf("%+v", list)
	}

	if topic, err := admin.Topics().Get(t.Context(), "orders.dead"); err != nil || topic.Offsets[0].Low != 3 ||
		topic.Offsets[0].Next != 3 {
		t.Errorf("%+v, %v", topic, err)
	}
}

// TestDeadLetterDenied: a client that may not read a dead letter's original topic never gets it: not as a
// subscriber to everything, not as a member of a group, and not by listing dead records.
func TestDeadLetterDenied(t *testing.T) {
	suite.Need(t, suite.Full)
	node, admin := groupFixture(t, 2, client.GroupSpec{DeadLetter: "dead"})
	settleAll(t, openConsumer(t, admin, 1), 2, 0)
	if _, err := admin.Groups().Create(t.Context(), "undertaker", client.GroupSpec{Topics: []string{"dead"}},
		client.Earliest()); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.Publish(t.Context(), "dead", client.Record{Body: []byte("published here")}); err != nil {
		t.Fatal(err)
	}

	node.SetPolicy(t, groupPolicy+`
  - identity: "spiffe://test.example/client/reader"
    allow: [{verbs: [subscribe, consume], topics: [">"], groups: [">"]}]
    deny: [{verbs: [subscribe, consume], topics: [orders]}]
`)

	reader := dialNode(t, nodeOptions(node, "reader"))
	sub, err := reader.Subscribe(t.Context(),
		client.SubscribeOptions{Topics: []string{">"}, From: client.Earliest(), StopAtEnd: true})
	if err != nil {
		t.Fatal(err)
	}

	for m, err := range sub.Messages(t.Context()) {
		if err != nil || m.Origin != nil || string(m.Body) != "published here" {
			t.Errorf("a subscriber to everything got %+v, %v", m, err)
		}
	}

	for r, err := range reader.Groups().PeekDeadRecords(t.Context(), "billing") {
		if !errors.Is(err, client.ErrHidden) {
			t.Errorf("a look at what is dead gave %+v, %v", r, err)
		}
	}

	open := func(c *client.Client) *client.Consumer {
		k, err := c.OpenConsumer(t.Context(), "undertaker", client.ConsumeOptions{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { k.Close() })
		return k
	}

	k := open(reader)
	if d := next(t, k); d.Origin != nil || d.Offset != 1 {
		t.Errorf("a member got %+v", d)
	} else if err := d.AckSync(t.Context()); err != nil {
		t.Error(err)
	}

	k.Close() // a client that may read both gets the other one
	if d := next(t, open(admin)); d.Offset != 0 || d.Origin == nil || d.Origin.Topic != "orders" ||
		d.Origin.Reason != "cannot read record 0" {
		t.Errorf("%+v, from %+v", d, d.Origin)
	}
}

// TestDeadLetterRights: the group's creator needs the right to publish to the dead-letter topic, when the group
// is created and when a record dies. Otherwise the record is parked, and can be replayed.
func TestDeadLetterRights(t *testing.T) {
	const maker = `
  - identity: "spiffe://test.example/client/maker"
    allow:
      - {verbs: [publish], topics: [%s]}
      - {verbs: [manage, consume], topics: [billing, orders], groups: [billing]}
`

	node := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("nobody", "publish", "elsewhere")})
	admin := dialNode(t, nodeOptions(node, "admin"))
	if _, err := admin.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
		t.Fatal(err)
	}

	publishMany(t, admin, 3)
	grant := func(topics string) {
		node.SetPolicy(t, brokertest.PolicyFor("nobody", "publish", "elsewhere")+fmt.Sprintf(maker, topics))
	}
	grant("orders")
	c := dialNode(t, nodeOptions(node, "maker"))
	create := func() error {
		_, err := c.Groups().Create(t.Context(), "billing",
			client.GroupSpec{Topics: []string{"orders"}, DeadLetter: "dead"}, client.Earliest())
		return err
	}

	if err := create(); !errors.Is(err, client.ErrDenied) {
		t.Errorf("without the right to publish there: %v", err)
	}

	grant("orders, dead")
	if err := create(); !errors.Is(err, client.ErrDenied) {
		t.Errorf("without the right to manage it: %v", err)
	}

	// The right to manage is needed only for the choice.
	node.SetPolicy(t, brokertest.PolicyFor("nobody", "publish", "elsewhere")+
		strings.Replace(fmt.Sprintf(maker, "orders, dead"), "[billing, orders]", "[billing, orders, dead]", 1))
	if err := create(); err != nil {
		t.Fatal(err)
	}

	grant("orders, dead")
	k := openConsumer(t, c, 1)
	settleAll(t, k, 1, 0)
	grant("orders") // its creator may not publish there any more
	settleAll(t, k, 1, 1)
	grant("orders, dead")
	if err := admin.Topics().Delete(t.Context(), "dead"); err != nil {
		t.Fatal(err)
	}

	// The maker may not consume the dead-letter topic, so its lists are incomplete.
	visible := func() (list []*client.DeadRecord) {
		for r, err := range c.Groups().PeekDeadRecords(t.Context(), "billing") {
			if errors.Is(err, client.ErrHidden) {
				return list
			}
			clienttest.Check(t, err)
			list = append(list, r)
		}

		t.Error("the list claims to be complete")
		return list
	}

	settleAll(t, k, 1, 2)
	list := visible()
	if len(list) != 2 || list[0].Offset != 1 || list[0].DeadLetterTopic != "" || list[1].Offset != 2 ||
		list[1].Reason != "cannot read record 2" {
		t.Fatalf("%+v", list)
	}
	if n, err := c.Groups().Replay(t.Context(), "billing", list...); n != 2 || err != nil {
		t.Error(n, err)
	}

	settleAll(t, k, 2)
	if list := visible(); len(list) != 0 {
		t.Errorf("%+v", list)
	}
}

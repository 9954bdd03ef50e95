package integration

import (
	"errors"
	"fmt"
	"reflect"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestGroupEnsured: creating a group again succeeds with the same settings and fails with different ones. A missing
// group is not found.
func TestGroupEnsured(t *testing.T) {
	_, c := groupFixture(t, 0, client.GroupSpec{MaxDeliver: 3})
	spec := client.GroupSpec{Topics: []string{"orders"}, MaxDeliver: 3}
	if info, err := c.Groups().Create(t.Context(), "billing", spec,
		client.Latest()); err != nil || info.Name != "billing" {
		t.Errorf("the same again: %+v, %v", info, err)
	}
	if _, err := c.Groups().Create(t.Context(), "billing", client.GroupSpec{Topics: []string{"orders"}},
		client.Earliest()); !errors.Is(err, client.ErrExists) {
		t.Errorf("with other settings: %v", err)
	}

	if _, err := c.OpenConsumer(t.Context(), "nobody", client.ConsumeOptions{}); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("an unknown group: %v", err)
	}
}

// TestGroupNackedByMany: three members give one record back a hundred times, and it is delivered again at once each
// time.
func TestGroupNackedByMany(t *testing.T) {
	suite.Need(t, suite.Check)
	node, c := groupFixture(t, 1, client.GroupSpec{Backoff: atOnce})
	deliveries := make(chan *client.Delivery)
	for m := range 3 {
		k := openConsumer(t, dialNode(t, nodeOptions(node, fmt.Sprintf("member%d", m))), 1)
		go func() {
			for d, err := range k.Deliveries(t.Context()) {
				if err != nil {
					return
				}
				deliveries <- d
			}
		}()
	}

	for attempt := uint64(1); attempt <= 100; attempt++ {
		d := <-deliveries
		if d.Attempt != attempt {
			t.Fatalf("delivery %d, want %d", d.Attempt, attempt)
		}
		d.Nack()
		d.Nack()
	}

	d := <-deliveries
	if err := errors.Join(d.AckSync(t.Context()), d.AckSync(t.Context())); err != nil {
		t.Errorf("acknowledged twice: %v", err)
	}
	if info, err := c.Groups().Get(t.Context(), "billing"); err != nil || info.Positions[0].Pending != 0 ||
		info.Positions[0].Retries != 100 {
		t.Errorf("%+v, %v", info, err)
	}
}

// TestGroupOneByOne: 20 publishers send 500 records each, and one member takes them one at a time.
func TestGroupOneByOne(t *testing.T) {
	suite.Need(t, suite.Check)
	const publishers, records = 20, 500
	node, c := groupFixture(t, 0, client.GroupSpec{})
	k := openConsumer(t, c, client.DefaultConsumeWindow)
	var work sync.WaitGroup
	for p := range publishers {
		pub := dialNode(t, nodeOptions(node, fmt.Sprintf("publisher%d", p)))
		work.Go(func() {
			for range records {
				pub.PublishAsync(t.Context(), "orders", client.Record{})
			}
		})
	}

	for range publishers * records {
		if d := next(t, k); d.Attempt != 1 || len(d.Body) > 0 {
			t.Fatalf("record %d, delivery %d: %q", d.Offset, d.Attempt, d.Body)
		} else {
			d.Ack()
		}
	}

	work.Wait()
	if err := k.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if info, err := c.Groups().Get(t.Context(), "billing"); err != nil ||
		info.Positions[0].AckFloor != publishers*records {
		t.Errorf("%+v, %v", info, err)
	}
}

// TestGroupManyMembers: 50 members and 50 publishers, each on a connection of its own; headers and bodies come as they
// were sent.
func TestGroupManyMembers(t *testing.T) {
	suite.Need(t, suite.Full)
	const clientCount, records = 50, 20
	node, _ := groupFixture(t, 0, client.GroupSpec{})
	sent := client.Headers{{Name: "a\x00b\nc", Value: []byte("\x00\n")}, {Name: "", Value: []byte("")}}
	var left sync.WaitGroup
	left.Add(clientCount * records)

	for i := range clientCount {
		k := openConsumer(t, dialNode(t, nodeOptions(node, fmt.Sprintf("member%d", i))), 4)
		go func() {
			for d, err := range k.Deliveries(t.Context()) {
				if err != nil {
					return
				}
				if !reflect.DeepEqual(d.Headers, sent) || len(d.Body) != 0 {
					t.Errorf("record %d: %q, %q", d.Offset, d.Headers, d.Body)
				}
				if d.AckSync(t.Context()) == nil {
					left.Done()
				}
			}
		}()
	}

	for i := range clientCount {
		pub := dialNode(t, nodeOptions(node, fmt.Sprintf("publisher%d", i)))
		for range records {
			pub.PublishAsync(t.Context(), "orders", client.Record{Headers: sent})
		}
	}
	left.Wait()
}

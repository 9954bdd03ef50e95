package integration

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// waiting lists the scheduled records.
func waiting(t *testing.T, c *client.Client, all bool) (list []client.Scheduled) {
	t.Helper()
	for s, err := range c.Schedules(t.Context(), client.SchedulesOptions{All: all}) {
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, s)
	}
	return list
}

// as gives a client another identity.
func (c *testCluster) as(name string) func(*client.Options) {
	cert := c.PKI.Client(name)
	return func(o *client.Options) { o.CertPEM, o.KeyPEM = cert.CertPEM, cert.KeyPEM }
}

// TestSchedule: records wait until they are due, over a change of the leader and restarts, and each is delivered once,
// with its publisher. What was cancelled is not, and no subscription or group sees the ones that wait.
func TestSchedule(t *testing.T) {
	suite.Need(t, suite.Full)
	withCluster(t, func(t *testing.T, s *testCluster) {
		c := s.dial(s.follower())
		everything := subscribe(t, c, client.SubscribeOptions{Topics: []string{">"}, From: client.Earliest()})
		const records = 40
		var first uint64                      // of the ids
		start := time.Now().Add(-time.Second) // the nodes' time is near this one, and not the same

		for i := range records {
			got, err := c.Schedule(t.Context(), "later", client.Record{Body: body(i), TTL: time.Hour},
				client.Delay(time.Duration(i%20+1)*time.Minute))
			if i == 0 {
				first = got.ID
			}
			if err != nil || got.ID != first+uint64(i) || got.Due.Sub(start) < time.Duration(i%20+1)*time.Minute {
				t.Fatalf("record %d: %+v, %v", i, got, err)
			}
		}

		if err := c.CancelScheduled(t.Context(), first+19); err != nil {
			t.Error(err)
		}
		if err := c.CancelScheduled(t.Context(), first+19); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("cancelled twice: %v", err)
		}
		if list := waiting(t, c, false); len(list) != records-1 || list[0].Topic != "later" ||
			list[0].Publisher != "spiffe://test.example/client/orders" || list[0].Created.IsZero() {
			t.Errorf("%d wait: %+v", len(list), list)
		}

		for range 4 { // while they come due
			time.Sleep(5 * time.Minute)
			if err := s.Leader().Replica.Rotate(t.Context()); err != nil {
				t.Fatal(err)
			}

			for id, n := range s.Nodes {
				if n == s.Leader() {
					s.Kill(id)
					time.Sleep(time.Minute)
					s.Start(id)
					break
				}
			}
		}

		time.Sleep(time.Minute)
		seen := map[string]int{}
		for range records - 1 {
			m, err := everything.Next(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if m.Topic != "later" || m.Publisher != "spiffe://test.example/client/orders" {
				t.Fatalf("%+v", m)
			}
			seen[string(m.Body)]++
		}

		for i := range records {
			if want := min(1, (i-19)*(i-19)); seen[string(body(i))] != want {
				t.Errorf("record %d was delivered %d times", i, seen[string(body(i))])
			}
		}

		if list := waiting(t, c, false); len(list) != 0 {
			t.Errorf("they still wait: %+v", list)
		}
		if got := bodiesOf(t, c, "later"); len(got) != records-1 {
			t.Errorf("%d records", len(got))
		}
	})
}

// TestScheduleAsksAgain: a record is delivered by the right that its publisher has when it is due. Without one
// it is held, where publisher and admins see it, and tried again.
func TestScheduleAsksAgain(t *testing.T) {
	suite.Need(t, suite.Full)
	withCluster(t, func(t *testing.T, s *testCluster) {
		policy := func(who, topics string) {
			s.Leader().SetPolicy(t, brokertest.PolicyFor(who, "publish", topics))
		}
		admin := s.dial(s.Leader(), s.as("admin"))
		if _, err := admin.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
			t.Fatal(err)
		}

		policy("shop", "orders")
		shop := s.dial(s.follower(), s.as("shop"))
		if _, err := shop.Schedule(t.Context(), "payments", client.Record{}, client.Delay(time.Minute)); !errors.Is(err,
			client.ErrDenied) {
			t.Errorf("without the right: %v", err)
		}

		for i, due := range []time.Duration{time.Minute, 3 * time.Minute} {
			if _, err := shop.Schedule(t.Context(), "orders", client.Record{Body: fmt.Append(nil, i)},
				client.DueAt(time.Now().Add(due))); err != nil {
				t.Fatal(err)
			}
		}

		if list := waiting(t, admin, false); len(list) != 0 {
			t.Errorf("an admin sees others' records as its own: %+v", list)
		}

		_, err := shop.Schedule(t.Context(), "orders", client.Record{}, client.Delay(400*24*time.Hour))
		if rejected, ok := errors.AsType[*client.RejectedError](err); !ok || rejected.Code != protocol.CodeInvalid {
			t.Errorf("more than a year: %v", err)
		}

		time.Sleep(2 * time.Minute)
		policy("shop", "elsewhere")
		time.Sleep(2 * time.Minute)
		list := waiting(t, admin, true)
		if len(list) != 1 || list[0].Postponed == "" || list[0].Next.Before(time.Now()) {
			t.Errorf("%+v", list)
		}
		if got := bodiesOf(t, admin, "orders"); !slices.Equal(got, []string{"0"}) {
			t.Errorf("%q", got)
		}

		policy("shop", "orders")
		time.Sleep(15 * time.Minute)
		if got := bodiesOf(t, admin, "orders"); !slices.Equal(got, []string{"0", "1"}) {
			t.Errorf("with the right again: %q", got)
		}
	})
}

package integration

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestLogTimeAhead: all nodes began with clocks that were 40 s or years ahead, which were set right later. Log time
// never goes back, and all delays still last as long as they should, even across a leader change.
func TestLogTimeAhead(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t, "is not near log time")
	for name, by := range map[string]time.Duration{"40 s": 40 * time.Second, "years": 5 * 365 * 24 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			var ahead atomic.Int64
			ahead.Store(int64(by))
			withClusterAt(t, func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) },
				func(t *testing.T, s *testCluster) {
					ahead.Store(0)
					c := s.dial(s.follower())
					if _, err := c.Topics().Create(t.Context(), "jobs", client.TopicSpec{}); err != nil {
						t.Fatal(err)
					}
					if _, err := c.Groups().Create(t.Context(), "billing",
						client.GroupSpec{Topics: []string{"jobs"}},
						client.Earliest()); err != nil {
						t.Fatal(err)
					}
					took := func(what string, since time.Time, want time.Duration) {
						t.Helper()
						// log time runs a tenth slower; an election takes a moment
						if d := time.Since(since); d < want*8/10 || d > want*12/10+4*time.Second {
							t.Errorf("%s: after %v, want %v", what, d, want)
						}
					}
					publish(t, c, "jobs", client.Record{Body: []byte("1")})
					k := openConsumer(t, c, 1)
					next(t, k).NackWith(client.NackOptions{Delay: new(time.Minute)})
					began := time.Now()
					if err := k.Flush(t.Context()); err != nil {
						t.Fatal(err)
					}
					if err := admin.New(c).Cluster().TransferLeader(t.Context(), ""); err != nil {
						t.Fatal(err)
					}
					next(t, k).Ack()
					took("a record that was given back", began, time.Minute)

					later, began := subscribe(t, c,
						client.SubscribeOptions{Topics: []string{"later.>"}, From: client.Earliest()}), time.Now()
					if _, err := c.Schedule(t.Context(), "later.jobs", client.Record{},
						client.Delay(time.Minute)); err != nil {
						t.Fatal(err)
					}
					if _, err := later.Next(t.Context()); err != nil {
						t.Fatal(err)
					}
					took("a record that was to wait", began, time.Minute)

					publish(t, c, "prices", client.Record{Body: []byte("kept")},
						client.Record{Body: []byte("brief"), TTL: time.Minute})
					if got := bodiesOf(t, c, "prices"); len(got) != 2 {
						t.Errorf("%q are there", got)
					}
					time.Sleep(90 * time.Second)
					if got := bodiesOf(t, c, "prices"); len(got) != 1 {
						t.Errorf("%q are there after the time to live", got)
					}
					publish(t, c, "prices", client.Record{Body: []byte("new")})
					recent := subscribe(t, c,
						client.SubscribeOptions{Topics: []string{"prices"}, From: client.Since(time.Minute)})
					if m, err := recent.Next(t.Context()); err != nil || string(m.Body) != "new" {
						t.Errorf("of the last minute: %v, %v", m, err)
					}
				})
		})
	}
}

func publish(t *testing.T, c *client.Client, topic string, records ...client.Record) {
	t.Helper()
	for _, r := range records {
		if _, err := c.Publish(t.Context(), topic, r); err != nil {
			t.Fatal(err)
		}
	}
}

package integration

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// orderChecker checks that the records of a key are worked on one at a time and in order. Bodies are numbers from 0,
// for each key.
type orderChecker struct {
	t    *testing.T
	left sync.WaitGroup // records that are not done

	mu   sync.Mutex
	busy map[string]bool
	done map[string]int
}

func (c *orderChecker) begin(d *client.Delivery) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.busy[string(d.Key)] {
		c.t.Errorf("record %s of key %s while another one is worked on", d.Body, d.Key)
	}
	if want := strconv.Itoa(c.done[string(d.Key)]); string(d.Body) != want {
		c.t.Errorf("record %s of key %s, delivery %d; %s is next", d.Body, d.Key, d.Attempt, want)
	}
	c.busy[string(d.Key)] = true
}

func (c *orderChecker) end(d *client.Delivery, done bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.busy[string(d.Key)] = false
	if done {
		c.done[string(d.Key)]++
	}
}

// work takes records until the member ends. Every third one fails at first.
func (c *orderChecker) work(k *client.Consumer) {
	for d, err := range k.Deliveries(context.Background()) { // until Close
		if err != nil {
			c.t.Error(err)
			return
		}

		c.begin(d)
		if d.Offset%3 == 0 && d.Attempt == 1 {
			c.end(d, false)
			d.Nack()
			continue
		}

		c.end(d, true)
		if err := d.AckSync(c.t.Context()); err != nil {
			c.t.Error(err)
		}
		c.left.Done()
	}
}

// publishKeys publishes records of each key in turn, one key having as many as all others together.
func publishKeys(t *testing.T, c *client.Client, records, keys int) {
	t.Helper()
	var futures []*client.Future
	next := make([]int, keys)
	for i := range records {
		key := 0
		if i%2 == 1 {
			key = i / 2 % keys
		}
		futures = append(futures,
			c.PublishAsync(t.Context(), "orders",
				client.Record{Key: fmt.Append(nil, "key", key), Body: strconv.AppendInt(nil, int64(next[key]), 10)}))
		next[key]++
	}

	for _, f := range futures {
		if _, err := f.Wait(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// TestGroupKeyOrder (O-08): the records of a key are worked on one at a time and in order, also when they fail, and
// when members come and go.
func TestGroupKeyOrder(t *testing.T) {
	const records, keys = 400, 7
	node, c := groupFixture(t, 0, client.GroupSpec{Backoff: atOnce, Order: client.OrderKey})
	publishKeys(t, c, records, keys)
	l := &orderChecker{t: t, busy: map[string]bool{}, done: map[string]int{}}
	l.left.Add(records)
	var members sync.WaitGroup
	defer members.Wait()

	for m := range 4 {
		k := openConsumer(t, dialNode(t, nodeOptions(node, fmt.Sprintf("member%d", m))), 20)
		if m == 0 { // it leaves while it holds records
			d := next(t, k)
			l.begin(d)
			l.end(d, false)
			k.Close()
			continue
		}

		members.Go(func() { l.work(k) })
		defer k.Close()
	}

	l.left.Wait()
	if info, err := c.Groups().Get(t.Context(), "billing"); err != nil || info.Order != client.OrderKey ||
		info.Positions[0].Pending != 0 {
		t.Errorf("%+v, %v", info, err)
	}
}

// TestGroupTotalOrder: with one record in flight, members take turns, and what failed comes again before anything else.
func TestGroupTotalOrder(t *testing.T) {
	suite.Need(t, suite.Check)
	const records = 60
	node, c := groupFixture(t, 0, client.GroupSpec{Backoff: atOnce, MaxInFlight: 1})
	publishKeys(t, c, records, 1)
	l := &orderChecker{t: t, busy: map[string]bool{}, done: map[string]int{}}
	l.left.Add(records)
	var members sync.WaitGroup
	defer members.Wait()

	for m := range 3 {
		k := openConsumer(t, dialNode(t, nodeOptions(node, fmt.Sprintf("member%d", m))), 20)
		members.Go(func() { l.work(k) })
		defer k.Close()
	}
	l.left.Wait()
}

// TestGroupFilter: only records with the headers are delivered, and the others are settled all the same, also by the
// next leader.
func TestGroupFilter(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		const records = 3_000
		c := s.dial(s.Leader())
		if _, err := c.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
			t.Fatal(err)
		}

		spec := client.GroupSpec{Topics: []string{"orders"},
			Filters: []client.HeaderFilter{{Name: "size", Value: []byte("l")}, {Name: "region", Value: []byte("eu")}}}
		if _, err := c.Groups().Create(t.Context(), "billing", spec, client.Earliest()); err != nil {
			t.Fatal(err)
		}

		k := openConsumer(t, c, 10)
		for round := range 2 {
			publishSizes(t, c, records)
			for i := range records / 1_000 {
				if d := next(t, k); d.Offset%records != int64(i)*1_000+500 {
					t.Fatalf("record %d was delivered", d.Offset)
				} else if err := d.AckSync(t.Context()); err != nil {
					t.Fatal(err)
				}
			}

			time.Sleep(time.Second) // records after the last one are settled in the background
			if info, err := c.Groups().Get(t.Context(), "billing"); err != nil || info.Positions[0].Pending != 0 ||
				info.Positions[0].Retries != 0 {
				t.Errorf("%+v, %v", info, err)
			}
			if round == 0 {
				s.killLeader()
			}
		}
	})
}

// killLeader ends the node that leads.
func (c *testCluster) killLeader() {
	for _, id := range c.IDs {
		if n := c.Nodes[id]; n == c.Leader() {
			c.Kill(id)
			c.cut(n.Addr)
			return
		}
	}
}

// publishSizes publishes records with headers; one of a thousand is large, and one nearly.
func publishSizes(t *testing.T, c *client.Client, records int) {
	t.Helper()
	var futures []*client.Future
	for i := range records {
		h := client.Headers{{Name: "region", Value: []byte("eu")}}
		switch i % 1_000 {
		case 500:
			h = append(h, client.Header{Name: "size", Value: []byte("l")})
		case 501:
			h = append(h, client.Header{Name: "size", Value: []byte("xl")})
		}
		futures = append(futures, c.PublishAsync(t.Context(), "orders", client.Record{Headers: h}))
	}

	for _, f := range futures {
		if _, err := f.Wait(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// TestReplayWaitsForItsKeyAfterAnElection: a new leader finds the replay before the later record that is still running.
func TestReplayWaitsForItsKeyAfterAnElection(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, steps := range [][]string{{"replay", "election"}, {"election", "replay"}} {
		t.Run(strings.Join(steps, ", "), func(t *testing.T) {
			withWorkQueue(t, 3, client.GroupSpec{Order: client.OrderKey}, func(t *testing.T, q *workQueue) {
				for _, takes := range []string{"0s", "5m"} {
					check(t, errOf(q.admin.Publish(t.Context(), "orders", client.Record{Key: []byte("k"), Body: []byte(takes)})))
				}

				var hasFailed atomic.Bool
				q.work(q.connect("a", nil), client.ConsumeOptions{}, func(ctx context.Context, d *client.Delivery) error {
					if hasFailed.Swap(true) {
						return nil
					}
					return errors.Join(d.Term(ctx, "not yet"), errors.New("dead"))
				})

				for _, step := range steps {
					time.Sleep(time.Minute)
					if step == "replay" {
						check(t, errOf(q.admin.Groups().Replay(t.Context(), "billing", deadOf(t, q.admin)...)))
					} else {
						q.Stop(q.Leader().ID)
					}
				}

				q.start("b")
				if done := q.doneAfter(time.Minute); done != 0 {
					t.Error("the replay has run beside another record with its key")
				}
				if done := q.doneAfter(3 * time.Minute); done != 2 {
					t.Errorf("%d jobs are done, want 2", done)
				}
			})
		})
	}
}

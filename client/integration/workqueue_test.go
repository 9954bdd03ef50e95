package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// workQueue is the topic "orders" with the group "billing", in a bubble. A record says how long its job takes.
type workQueue struct {
	*brokertest.Cluster
	t     *testing.T
	admin *client.Client

	mu   sync.Mutex
	runs map[string]int // Guarded by mu. How often a handler has got each record, by partition and offset.
	by   map[string]int // Guarded by mu. How many records each worker has got.
	done int            // Guarded by mu. Jobs that have succeeded.
}

func withWorkQueue(t *testing.T, nodes int, spec client.GroupSpec, test func(t *testing.T, q *workQueue)) {
	synctest.Test(t, func(t *testing.T) {
		q := &workQueue{t: t, runs: map[string]int{}, by: map[string]int{},
			Cluster: brokertest.StartCluster(t, brokertest.Options{Nodes: nodes, Memory: true})}
		q.admin = q.connect("admin", nil).Client
		check(t, errOf(q.admin.Topics().Create(t.Context(), "orders", client.TopicSpec{})))
		spec.Topics = []string{"orders"}
		check(t, errOf(q.admin.Groups().Create(t.Context(), "billing", spec, client.Earliest())))
		test(t, q)
	})
}

// worker is a client whose network can be cut.
type worker struct {
	*client.Client
	name string

	mu    sync.Mutex
	down  bool       // Guarded by mu.
	conns []net.Conn // Guarded by mu.
}

func (q *workQueue) connect(name string, change func(*client.Options)) *worker {
	w, cert := &worker{name: name}, q.PKI.Client(name)
	o := client.Options{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: q.PKI.RootsPEM(), ServerName: "localhost",
		Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := q.Clients.From(name)(ctx, network, address)
			w.mu.Lock()
			defer w.mu.Unlock()
			if err == nil && w.down {
				return nil, errors.Join(errors.New("the network is down"), c.Close())
			} else if err == nil {
				w.conns = append(w.conns, c)
			}
			return c, err
		}}

	for _, id := range q.IDs {
		o.Servers = append(o.Servers, brokertest.Address(id))
	}

	if change != nil {
		change(&o)
	}

	w.Client = dialNode(q.t, o)
	return w
}

// setDown ends the worker's connections, and says whether it can open new ones.
func (w *worker) setDown(down bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.conns {
		c.Close()
	}
	w.down, w.conns = down, nil
}

// work starts a worker that sleeps for as long as each record says. before may replace the job by an error.
func (q *workQueue) work(w *worker, o client.ConsumeOptions, before func(context.Context, *client.Delivery) error) {
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	q.t.Cleanup(func() { stop(); running.Wait() })
	o.Grace, o.OnError = -1, func(*client.Delivery, error) error { return nil }
	running.Go(func() {
		w.Consume(ctx, "billing", o, func(ctx context.Context, d *client.Delivery) error {
			q.mu.Lock()
			q.runs[fmt.Sprint(d.Partition, "@", d.Offset)]++
			q.by[w.name]++
			q.mu.Unlock()

			if before != nil {
				if err := before(ctx, d); err != nil {
					return err
				}
			}

			takes, _ := time.ParseDuration(string(d.Body))
			select {
			case <-time.After(takes):
			case <-ctx.Done():
				return context.Cause(ctx)
			}

			q.mu.Lock()
			defer q.mu.Unlock()

			q.done++
			return nil
		})
	})

	synctest.Wait()
}

// start is work with default options, for a new worker.
func (q *workQueue) start(name string) *worker {
	w := q.connect(name, nil)
	q.work(w, client.ConsumeOptions{}, nil)
	return w
}

func (q *workQueue) add(n int, takes time.Duration) {
	set := q.admin.NewPublishSet()
	for range n {
		set.Add(q.t.Context(), "orders", client.Record{Body: []byte(takes.String())})
	}
	check(q.t, set.Wait(q.t.Context()))
}

// after waits, and expects that so many jobs are done, and that none was begun twice.
func (q *workQueue) after(wait time.Duration, done int) {
	q.t.Helper()
	if got := q.doneAfter(wait); got != done {
		q.t.Fatalf("%d jobs are done after %v, want %d; the workers got %v", got, wait, done, q.by)
	}
	for place, n := range q.runs {
		if n > 1 {
			q.t.Fatalf("the job %s was begun %d times", place, n)
		}
	}
}

func (q *workQueue) doneAfter(wait time.Duration) int {
	time.Sleep(wait)
	synctest.Wait()
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.done
}

func (q *workQueue) info() client.GroupInfo {
	info, err := q.admin.Groups().Get(q.t.Context(), "billing")
	check(q.t, err)
	return info
}

func TestJobsAreDealtInTurns(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		for _, name := range []string{"a", "b", "c", "d"} {
			q.start(name)
		}

		q.add(40, time.Second)
		q.after(10100*time.Millisecond, 40)
		for range 8 { // also when they come one by one
			q.add(1, time.Millisecond)
			time.Sleep(time.Second)
		}

		q.after(0, 48)
		if got := slices.Collect(maps.Values(q.by)); !slices.Equal(got, []int{12, 12, 12, 12}) {
			t.Errorf("the workers got %v", q.by)
		}
	})
}

// A worker that was fast has a full buffer when it meets a long job.
func TestNoJobWaitsBehindALongOne(t *testing.T) {
	suite.Need(t, suite.Check)
	withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		q.add(500, 100*time.Microsecond)
		q.add(1, 70*time.Second)
		q.add(100, time.Millisecond)
		q.start("a")
		q.after(60*time.Millisecond, 500)
		if held := q.info().Members.InFlight; held < 50 {
			t.Fatalf("a fast worker holds only %d records", held)
		}

		q.start("b")
		q.after(300*time.Millisecond, 600)
		q.after(70*time.Second, 601)
	})
}

func TestOneWorkerKeepsTheOrderThroughRecalls(t *testing.T) {
	suite.Need(t, suite.Check)
	withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		for range 5 {
			q.add(100, 100*time.Microsecond)
			q.add(3, time.Second)
		}

		next := int64(0)
		q.work(q.connect("a", nil), client.ConsumeOptions{}, func(_ context.Context, d *client.Delivery) error {
			if d.Offset != next || d.Attempt != 1 {
				t.Errorf("record %d, delivery %d, want record %d", d.Offset, d.Attempt, next)
			}
			next = d.Offset + 1
			return nil
		})
		q.after(16*time.Second, 515)
	})
}

func TestOnlyTheCulpritDies(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, c := range []struct {
		name                 string
		culprit, concurrency int
		maxDeliver           uint64
		crashesMax           int
	}{{"first", 0, 1, 5, 5}, {"in a buffer", 150, 1, 2, 3}, {"among others", 150, 8, 1, 2}} {
		t.Run(c.name, func(t *testing.T) {
			withWorkQueue(t, 0, client.GroupSpec{MaxDeliver: c.maxDeliver}, func(t *testing.T, q *workQueue) {
				q.add(301, time.Millisecond)
				crashes := 0
				for q.info().Lag.Records > 0 {
					w, crashed := q.connect("a", nil), make(chan struct{})
					q.work(w, client.ConsumeOptions{Concurrency: c.concurrency}, func(ctx context.Context, d *client.Delivery) error {
						if d.Offset == int64(c.culprit) {
							w.setDown(true)
							close(crashed)
							<-ctx.Done()
						}
						return ctx.Err()
					})

					select {
					case <-crashed:
						crashes++
					case <-time.After(8 * time.Second):
					}

					if crashes > c.crashesMax {
						t.Fatalf("%d crashes", crashes)
					}
				}

				var dead []int64
				for r, err := range q.admin.Groups().DeadRecords(t.Context(), "billing") {
					check(t, err)
					dead = append(dead, r.Offset)
				}

				if !slices.Equal(dead, []int64{int64(c.culprit)}) || len(q.runs) != 301 {
					t.Errorf("%v are dead after %d crashes, and handlers saw %d records", dead, crashes, len(q.runs))
				}
			})
		})
	}
}

func TestNewJobsGetAShareBesideRetries(t *testing.T) {
	suite.Need(t, suite.Full)
	withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		q.add(10, 0)
		q.work(q.connect("a", nil), client.ConsumeOptions{}, func(_ context.Context, d *client.Delivery) error {
			if d.Offset >= 10 {
				return nil
			}
			time.Sleep(10 * time.Second)
			return errors.New("no database")
		})

		time.Sleep(205 * time.Second)
		q.add(20, time.Millisecond)
		if done := q.doneAfter(20 * time.Second); done != 20 || q.runs["0@0"] < 2 {
			t.Errorf("%d good jobs are done, and the runs are %v", done, q.runs)
		}
	})
}

// The publisher with the old number of partitions goes on for a while, as one does that has not noticed yet.
func TestKeyOrderHoldsWhenPartitionsGrow(t *testing.T) {
	suite.Need(t, suite.Check)
	withWorkQueue(t, 0, client.GroupSpec{Order: client.OrderKey}, func(t *testing.T, q *workQueue) {
		const keys, rounds = 20, 5
		sent := 0
		publish := func(c *client.Client) {
			for range rounds {
				set := c.NewPublishSet()
				for key := range keys {
					set.Add(t.Context(), "orders", client.Record{Key: fmt.Append(nil, key), Body: []byte("10ms"),
						Headers: []client.Header{{Name: "n", Value: fmt.Appendf(nil, "%04d", sent)}}})
				}
				sent++
				check(t, set.Wait(t.Context()))
			}
		}

		var mu sync.Mutex
		last := map[string]string{}
		inOrder := func(_ context.Context, d *client.Delivery) error {
			mu.Lock()
			defer mu.Unlock()
			if n := string(d.Headers[0].Value); n <= last[string(d.Key)] {
				t.Errorf("key %s: %s comes after %s", d.Key, n, last[string(d.Key)])
			}
			last[string(d.Key)] = string(d.Headers[0].Value)
			return nil
		}

		q.work(q.connect("a", nil), client.ConsumeOptions{Concurrency: 4}, inOrder)
		old := q.connect("old", nil).Client
		publish(old)
		for _, partitions := range []uint32{2, 3} {
			check(t, errOf(q.admin.Topics().Alter(t.Context(), "orders", client.TopicSpec{Partitions: partitions})))
			publish(old)
			old = q.connect("new", nil).Client
			publish(old)
			time.Sleep(time.Millisecond)
		}

		q.after(3*time.Second, sent*keys)
		if p := q.info().Positions; p[1].End == 0 || p[2].End == 0 {
			t.Errorf("the new partitions are not used: %+v", p)
		}
	})
}

func TestStuckKeyDelaysNoOtherKey(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{Order: client.OrderKey}, func(t *testing.T, q *workQueue) {
		check(t, errOf(q.admin.Topics().Create(t.Context(), "wide", client.TopicSpec{Partitions: 64})))
		check(t, errOf(q.admin.Groups().Alter(t.Context(), "billing", client.GroupSpec{Topics: []string{"wide"}})))
		set := q.admin.NewPublishSet()
		for i := range 5_010 {
			r := client.Record{Key: []byte("stuck"), Body: []byte("1h")}
			if i >= 5_000 {
				r = client.Record{Key: fmt.Append(nil, i), Body: []byte("1ms")}
			}
			set.Add(t.Context(), "wide", r, client.ToPartition(7))
		}

		check(t, set.Wait(t.Context()))
		q.work(q.connect("a", nil), client.ConsumeOptions{Concurrency: 2}, nil)
		q.after(time.Second, 10)
	})
}

func TestMemberThatReturnsKeepsItsRecords(t *testing.T) {
	suite.Need(t, suite.Check)
	withWorkQueue(t, 3, client.GroupSpec{MaxDeliver: 1, AckWait: time.Second}, func(t *testing.T, q *workQueue) {
		a := q.start("a")
		q.add(1, 25*time.Second)
		q.start("b")
		for range 3 { // on each node in turn
			a.setDown(true)
			time.Sleep(4 * time.Second)
			a.setDown(false)
			time.Sleep(time.Second)
		}

		a.setDown(true)
		q.Kill(q.Leader().ID)
		time.Sleep(4 * time.Second)
		a.setDown(false)
		q.after(10*time.Second, 1)
		if lag := q.info().Lag; lag.Records != 0 || lag.Dead != 0 {
			t.Errorf("the lag is %+v", lag)
		}
	})
}

func TestHandlerEndsWithItsLease(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, c := range map[string]struct {
		lose   func(q *workQueue, w *worker)
		within time.Duration
	}{
		"no connection": {func(_ *workQueue, w *worker) { w.setDown(true) }, 5100 * time.Millisecond},
		"silence":       {func(q *workQueue, w *worker) { q.Clients.Hold(w.name, "n1.client") }, 6 * time.Second},
		"revoked": {func(q *workQueue, _ *worker) {
			check(q.t, errOf(clientadmin.New(q.admin).Revocations().Add(q.t.Context(),
				clientadmin.Revocation{Identity: "spiffe://test.example/client/a"}, clientadmin.RevokeOptions{})))
		}, time.Second},
		"reset": {func(q *workQueue, _ *worker) {
			plan, err := q.admin.Groups().PlanReset(q.t.Context(), "billing", client.GroupReset{To: client.Earliest()})
			check(q.t, err)
			check(q.t, errOf(q.admin.Groups().Reset(q.t.Context(), plan)))
		}, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withWorkQueue(t, 0, client.GroupSpec{AckWait: 3 * time.Second}, func(t *testing.T, q *workQueue) {
				a, causes := q.connect("a", nil), make(chan error, 2)
				var runs atomic.Int32 // After a reset, either worker may get the job.
				q.work(a, client.ConsumeOptions{}, func(ctx context.Context, _ *client.Delivery) error {
					runs.Add(1)
					<-ctx.Done()
					causes <- context.Cause(ctx)
					return ctx.Err()
				})

				q.add(1, 0)
				q.start("b")
				time.Sleep(10 * time.Second)
				c.lose(q, a)
				done := q.doneAfter(c.within)
				cameBack := name == "reset" && runs.Load() == 2
				if len(causes) == 0 || !errors.Is(<-causes, client.ErrLeaseLost) || done != 1 && !cameBack {
					t.Errorf("the first handler goes on, or the other worker has done %d jobs", done)
				}
				q.Clients.Release("a", "n1.client")
			})
		})
	}
}

func TestGroupShowsItsJobs(t *testing.T) {
	suite.Need(t, suite.Check)
	withWorkQueue(t, 3, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		q.add(1, 0)
		q.add(1, time.Hour)
		q.work(q.connect("a", nil), client.ConsumeOptions{}, func(_ context.Context, d *client.Delivery) error {
			if d.Offset == 0 {
				d.NackWith(client.NackOptions{Reason: "no database", Delay: new(time.Minute)})
			}
			return nil
		})

		check(t, errOf(q.admin.Schedule(t.Context(), "orders", client.Record{}, client.Delay(time.Hour))))
		time.Sleep(3 * time.Second)
		info := q.info()
		work, retries := info.Members.Work, info.Retries.List
		if len(work) != 1 || work[0].Offset != 1 || work[0].Identity != "spiffe://test.example/client/a" ||
			work[0].AgeMs < 2_900 || work[0].Member != info.Members.List[0].ID {
			t.Errorf("the work is %+v", work)
		}
		if len(retries) != 1 || retries[0].Reason != "no database" ||
			time.Until(retries[0].Due).Round(time.Second) != 57*time.Second {
			t.Errorf("the retries are %+v", retries)
		}

		if info.Scheduled.Count != 1 || len(info.Scheduled.List) != 1 {
			t.Errorf("scheduled: %+v", info.Scheduled)
		}
	})
}

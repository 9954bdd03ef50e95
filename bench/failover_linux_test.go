package bench_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
)

var (
	election = flag.Duration("election", 0, "cluster.election_timeout for BenchmarkFailover; 0 = the default")
	bulk     = flag.Duration("bulk", 0, "how long BenchmarkFailover first writes at full speed; 0 = not at all")
	hanging  = flag.Int("hanging", 64, "records that each client of BenchmarkFailover keeps without an acknowledgement")
)

// BenchmarkFailover kills the leader of three brokers while two clients publish, one connected to the leader and one to
// a follower. An operation is one kill. It reports the longest time without an acknowledgement for each client. The
// killed node restarts and catches up before the next round. At the end all acknowledged records are read back: each
// once, in order, at its offset. Run it with -benchtime 20x or more.
//
// With -bulk, the first kill directly follows that much time of writes at full speed, and each later one bulkAgain.
func BenchmarkFailover(b *testing.B) {
	needMiB := int64(2048)
	if *bulk > 0 {
		needMiB += 4 * bulkRetainedBytes >> 20
	}

	s := startThreeNodes(b, needMiB)
	writeFor := *bulk
	var gaps [2][]time.Duration
	for b.Loop() {
		s.writeBulk(writeFor, bulkRetainedBytes)
		writeFor = min(*bulk, bulkAgain)

		leader := s.leader()
		others := slices.DeleteFunc([]int{0, 1, 2}, func(i int) bool { return i == leader })
		clients := []*acknowledged{s.publish(leader), s.publish(others[rand.IntN(2)])}
		for _, c := range clients {
			c.await(c.count() + 500)
		}

		kill := time.Now()
		for _, c := range clients {
			c.mark(kill)
		}

		s.Kill(s.IDs[leader])
		exit := time.Since(kill) // The kernel closes the links only after it has freed the memory.
		for i, c := range clients {
			gap := c.gap()
			gaps[i] = append(gaps[i], gap)
			c.stop()
		}

		b.Logf("n%d gone after %v: %v and %v without an acknowledgement", leader+1, exit.Round(time.Millisecond),
			gaps[0][len(gaps[0])-1].Round(time.Millisecond), gaps[1][len(gaps[1])-1].Round(time.Millisecond))
		for _, c := range clients {
			c.verify()
		}

		s.Start(s.IDs[leader])
	}

	b.ReportMetric(0, "ns/op")
	for i, of := range []string{"leader", "follower"} {
		b.ReportMetric(ms(at(gaps[i], 0.5)), "p50-ms-of-"+of)
		b.ReportMetric(ms(at(gaps[i], 0.99)), "p99-ms-of-"+of)
		b.ReportMetric(ms(slices.Max(gaps[i])), "max-ms-of-"+of)
	}
}

// BenchmarkLeaderUnderBulk writes at full speed for -bulk, or a minute, and fails if that moves the leader. A busy disk
// is no slow one. Use -benchtime 1x.
func BenchmarkLeaderUnderBulk(b *testing.B) {
	const retainedBytes = 1 << 30
	s := startThreeNodes(b, 2048+4*retainedBytes>>20)
	term := func() uint64 {
		leader := s.leader()
		c := dialProcess(b, s.Cluster, leader)
		defer c.Close(b.Context())

		status, err := admin.New(c).Cluster().Status(b.Context())
		if err != nil {
			b.Fatal(err)
		}
		return status.Members[leader].Term
	}

	first := term()
	for b.Loop() {
		s.writeBulk(cmp.Or(*bulk, time.Minute), retainedBytes)
	}

	if last := term(); last != first {
		b.Errorf("the term went from %d to %d", first, last)
	}
}

const (
	bulkAgain         = 6 * time.Second // about one segment
	bulkRetainedBytes = 4 << 30
)

// writeBulk writes records of 16 KiB for a time, as fast as the cluster takes them.
func (n *threeNodes) writeBulk(duration time.Duration, retainedBytes uint64) {
	if duration == 0 {
		return
	}

	const name, window = "bench.bulk", 1024
	ctx := n.b.Context()
	c := dialProcess(n.b, n.Cluster, n.leader())
	defer c.Close(ctx)

	if _, _, err := c.Topics().CreateIfMissing(ctx, name, client.TopicSpec{MaxBytes: retainedBytes}); err != nil {
		n.b.Fatal(err)
	}

	body := bytes.Repeat([]byte("bulk"), 4<<10)
	end := time.Now().Add(duration)
	var inFlight []*client.Future
	for {
		for len(inFlight) < window && time.Now().Before(end) {
			inFlight = append(inFlight, c.PublishAsync(ctx, name, client.Record{Body: body}))
		}
		if len(inFlight) == 0 {
			return
		}

		if _, err := inFlight[0].Wait(ctx); err != nil {
			n.b.Fatal(err)
		}
		inFlight = inFlight[1:]
	}
}

// acknowledged is a client that publishes numbered records and notes the acknowledgements.
type acknowledged struct {
	s     *threeNodes
	c     *client.Client
	topic string
	end   chan struct{}
	ended chan struct{}
	err   error // why it ended without stop

	mu      sync.Mutex
	changed *sync.Cond
	n       int           // Guarded by mu. Records that were acknowledged.
	sent    int           // Guarded by mu. Records that were published.
	last    time.Time     // Guarded by mu. The last acknowledgement, or the mark.
	longest time.Duration // Guarded by mu. Without one, since the mark.
}

// publish starts a client at a node with its own topic.
func (n *threeNodes) publish(node int) *acknowledged {
	n.b.Helper()
	n.topics++
	a := &acknowledged{s: n, c: dialProcess(n.b, n.Cluster, node), topic: fmt.Sprint("bench.failover.", n.topics),
		end: make(chan struct{}), ended: make(chan struct{})}
	a.changed = sync.NewCond(&a.mu)
	go a.run()
	return a
}

// run keeps records in flight until stop.
func (a *acknowledged) run() {
	defer close(a.ended)
	var inFlight []*client.Future
	for {
		select {
		case <-a.end:
			for len(inFlight) > 0 && a.settle(inFlight[0]) {
				inFlight = inFlight[1:]
			}
			return
		default:
		}

		a.mu.Lock()
		n := a.sent
		a.sent++
		a.mu.Unlock()

		inFlight = append(inFlight, a.c.PublishAsync(context.Background(), a.topic, client.Record{Body: numbered(n)}))
		if len(inFlight) >= *hanging {
			if !a.settle(inFlight[0]) {
				return
			}
			inFlight = inFlight[1:]
		}
	}
}

// settle waits for the next acknowledgement.
func (a *acknowledged) settle(f *client.Future) bool {
	ack, err := f.Wait(context.Background())
	a.mu.Lock()
	defer a.mu.Unlock()
	defer a.changed.Broadcast()

	switch {
	case err != nil:
		a.err = fmt.Errorf("record %d: %w", a.n, err)
	case ack.Offset != int64(a.n):
		a.err = fmt.Errorf("record %d was acknowledged at offset %d", a.n, ack.Offset)
	}

	now := time.Now()
	a.longest = max(a.longest, now.Sub(a.last))
	a.last = now
	a.n++
	return a.err == nil
}

func (a *acknowledged) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.n
}

// await waits for a number of acknowledgements.
func (a *acknowledged) await(n int) {
	a.s.b.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.n < n && a.err == nil {
		a.changed.Wait()
	}
	if a.err != nil {
		a.s.b.Fatal(a.err)
	}
}

// mark starts a measurement.
func (a *acknowledged) mark(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.last, a.longest = now, 0
}

// gap returns the longest time without an acknowledgement since mark. It waits until a record that was published from
// now on is acknowledged.
func (a *acknowledged) gap() time.Duration {
	a.s.b.Helper()
	a.mu.Lock()
	sent := a.sent
	a.mu.Unlock()
	a.await(sent + *hanging + 1)
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.longest
}

// stop stops publishing and waits for the records in flight.
func (a *acknowledged) stop() {
	a.s.b.Helper()
	close(a.end)
	<-a.ended
	if err := errors.Join(a.err, a.c.Close(a.s.b.Context())); err != nil {
		a.s.b.Fatal(err)
	}
}

// verify reads the acknowledged records back from the leader, because a follower may be slightly behind.
func (a *acknowledged) verify() {
	a.s.b.Helper()
	c := dialProcess(a.s.b, a.s.Cluster, a.s.leader())
	defer c.Close(a.s.b.Context())

	sub, err := c.Subscribe(a.s.b.Context(), client.SubscribeOptions{Topics: []string{a.topic}, From: client.Earliest(),
		StopAtEnd: true})
	if err != nil {
		a.s.b.Fatal(err)
	}

	n := 0
	for m, err := range sub.Messages(a.s.b.Context()) {
		if err != nil || m.Offset != int64(n) || string(m.Body) != string(numbered(n)) {
			a.s.b.Fatalf("%s: offset %d is read where record %d should be: %v", a.topic, m.Offset, n, err)
		}
		n++
	}

	if n != a.n {
		a.s.b.Fatalf("%s: %d records are read, %d were acknowledged", a.topic, n, a.n)
	}
}

// numbered returns a body of fixed size that starts with the number.
func numbered(n int) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, recordBytes-8), uint64(n))
}

package integration

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var historySeed = flag.Int("history.seed", -1, "only the history of this seed")

const (
	historyTopic      = "orders"
	historyPartitions = 2
	healsWithin       = 10 * time.Second // of virtual time
	checkLimit        = time.Minute      // for porcupine, which needs milliseconds
)

// distances are the round trips between the nodes, by seed. Their number and that of scenarios have no common divisor.
var distances = []time.Duration{roundTrip, 0, 2 * time.Millisecond, 0, 50 * time.Millisecond}

// TestHistoriesAreLinearizable: clients on all nodes publish and read while the network is cut, nodes stop and start,
// and leadership moves. Their answers are linearizable, nothing that was acknowledged is lost, and after each fault the
// cluster serves again in time.
//
// Catalogue: R-01.
func TestHistoriesAreLinearizable(t *testing.T) {
	from, to := 0, suite.Pick(2, len(scenarios), 25*len(scenarios))
	if *historySeed >= 0 {
		from, to = *historySeed, *historySeed+1
	}
	for seed := from; seed < to; seed++ {
		what := &scenarios[seed%len(scenarios)]
		t.Run(fmt.Sprint(what.name, " ", seed),
			func(t *testing.T) { runHistory(t, what, seed, suite.Pick(2, 2, 4), 3*time.Second) })
	}
}

// TestTransferUnderLoadLosesNothing transfers leadership repeatedly under load. With clients that wait every record is
// acknowledged, once, even if an attempt was unknown.
//
// Catalogue: R-03.
func TestTransferUnderLoadLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "R-03")
	each := suite.Pick(0, 20, 50)
	for seed := range suite.Pick(0, 1, 10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			transfers := 0
			what := scenario{"", func(s *historyRun) {
				s.sleep(1, 500)
				if raftOf(s.Nodes[s.leading()].Replica).LeadershipTransfer().Error() == nil {
					transfers++
				}
			}}

			for _, o := range runHistory(t, &what, seed, each, -1) {
				if o.Kind == history.Append && o.Outcome != history.OK {
					t.Error(o.String())
				}
			}

			t.Logf("%d transfers", transfers)
			if transfers < each/2 {
				t.Errorf("only %d of %d transfers succeeded", transfers, each)
			}
		})
	}
}

// historyRun is one history: complete nodes, clients that publish and read, and what happens to them.
type historyRun struct {
	*brokertest.Cluster
	t        *testing.T
	random   *rand.Rand // Owned by the test's goroutine.
	recorder *history.Recorder
	timeout  time.Duration // of the clients' requests; negative = they wait
	cut      string        // Owned by the test's goroutine. The node that a round targets.

	final map[string]map[string][]history.Record // by partition and node
}

// runHistory runs a history and checks it.
func runHistory(t *testing.T, what *scenario, seed, rounds int, timeout time.Duration) []history.Op {
	suite.StartsNode(t)
	s := &historyRun{timeout: timeout, final: map[string]map[string][]history.Record{}}
	synctest.Test(t, func(t *testing.T) {
		s.t, s.random = t, rand.New(rand.NewPCG(uint64(seed), 0))
		s.recorder = history.NewRecorder() // its clock is the bubble's
		s.Cluster = brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true,
			Distance: distances[seed%len(distances)]})
		s.play(what, uint64(seed), rounds)
	})
	return s.check(t, seed)
}

// play lets clients work through the rounds of a scenario, and then reads everything back from each node.
func (r *historyRun) play(what *scenario, seed uint64, rounds int) {
	admin := r.dial("admin", r.IDs...)
	if _, err := admin.Topics().Create(r.t.Context(), historyTopic,
		client.TopicSpec{Partitions: historyPartitions}); err != nil {
		r.t.Fatal(err)
	}

	stop := make(chan struct{})
	var work sync.WaitGroup
	for i := range 6 {
		servers := []string{r.IDs[i%3]}
		if i >= 3 { // connects to any node
			servers = append(servers, r.IDs[(i+1)%3], r.IDs[(i+2)%3])
		}
		w := &worker{s: r, name: fmt.Sprint("c", i), random: rand.New(rand.NewPCG(seed, uint64(i+1)))}
		w.client = r.dial(w.name, servers...)
		work.Go(func() { w.work(stop) })
	}

	var followers []*follower
	for p := range uint32(historyPartitions) {
		f := r.follow(p)
		work.Go(f.read)
		followers = append(followers, f)
	}

	probes := map[string]*client.Client{}
	for _, id := range r.IDs {
		probes[id] = r.dial("probe-"+id, id)
	}

	for range rounds {
		r.sleep(200, 2000)
		what.round(r)
		r.checkRecovers(probes)
	}

	close(stop)
	r.readBack(probes)
	for p, f := range followers {
		f.until(int64(len(r.final[partitionName(uint32(p))]["n1"])))
	}
	work.Wait()
}

// sleep lets between min and max milliseconds pass.
func (r *historyRun) sleep(min, max int) {
	time.Sleep(time.Duration(min+r.random.IntN(max-min)) * time.Millisecond)
}

// dial connects a client that knows these nodes. It is tried again while there is an election.
func (r *historyRun) dial(name string, nodes ...string) *client.Client {
	r.t.Helper()
	cert := r.PKI.Client(name)
	o := client.Options{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: r.PKI.RootsPEM(), ServerName: "localhost",
		Name: name, Dialer: r.Clients.DialContext, RequestTimeout: r.timeout}
	for _, id := range nodes {
		o.Servers = append(o.Servers, brokertest.Address(id))
	}

	c, err := client.Dial(r.t.Context(), o)
	for end := time.Now().Add(time.Minute); err != nil && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
		c, err = client.Dial(r.t.Context(), o)
	}

	if err != nil {
		r.t.Fatalf("%s: %v", name, err)
	}

	r.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		c.Close(ctx)
	})
	return c
}

func partitionName(p uint32) string { return fmt.Sprint(historyTopic, "/", p) }

// worker is a client that publishes and reads.
type worker struct {
	s      *historyRun
	name   string
	client *client.Client
	random *rand.Rand
	bodies int
}

// work publishes and reads until stop, and waits for all answers.
func (w *worker) work(stop <-chan struct{}) {
	var answers sync.WaitGroup
	defer answers.Wait()

	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(w.random.IntN(400)) * time.Millisecond):
		}

		p := uint32(w.random.IntN(historyPartitions))
		switch w.random.IntN(8) {
		case 0, 1:
			w.s.read(w.client, w.name, p, w.random.Int64N(30), false)
			continue
		case 2:
			w.s.read(w.client, w.name, p, w.random.Int64N(30), true)
			continue
		case 3:
			w.s.tail(w.client, w.name)
			continue
		}

		for range 1 + w.random.IntN(4) {
			w.bodies++
			w.s.publish(w.client, w.name, p, fmt.Sprintf("%s-%d %x", w.name, w.bodies, w.random.Uint64()), &answers)
		}
	}
}

// publish publishes a record and notes the answer when it comes.
func (r *historyRun) publish(c *client.Client, name string, p uint32, body string, answers *sync.WaitGroup) {
	end := r.recorder.Append(name, partitionName(p), body)
	f := c.PublishAsync(r.t.Context(), historyTopic, client.Record{Body: []byte(body)}, client.ToPartition(p))
	answers.Go(func() {
		ack, err := f.Wait(r.t.Context())
		end(outcomeOf(err), ack.Offset, err)
	})
}

// outcomeOf converts the error of a publish to an outcome.
func outcomeOf(err error) history.Outcome {
	var unknown *client.UnknownOutcomeError
	switch {
	case err == nil:
		return history.OK
	case errors.As(err, &unknown):
		return history.Unknown
	}
	return history.Rejected
}

// read reads a partition from an offset to its end, as the client's node has it or as of now, and notes what came.
func (r *historyRun) read(c *client.Client, name string, p uint32, from int64, now bool) ([]history.Record, error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), 10*time.Second)
	defer cancel()
	begin := r.recorder.Read
	if now {
		begin = r.recorder.ReadNow
	}
	end := begin(name, partitionName(p), from)
	records, err := recordsOf(ctx, c, client.SubscribeOptions{Topics: []string{historyTopic}, Partition: &p,
		From: client.AtOffset(from), StopAtEnd: true, Local: !now})
	end(records, err)
	return records, err
}

// tail asks where the partitions end now, and notes the answer.
func (r *historyRun) tail(c *client.Client, name string) {
	var ends []func(int64, error)
	for p := range uint32(historyPartitions) {
		ends = append(ends, r.recorder.Tail(name, partitionName(p)))
	}

	info, err := c.Topics().Get(r.t.Context(), historyTopic)
	for p, end := range ends {
		next := int64(0)
		if err == nil {
			next = info.Offsets[p].Next
		}
		end(next, err)
	}
}

// recordsOf reads a subscription to its end.
func recordsOf(ctx context.Context, c *client.Client, o client.SubscribeOptions) (records []history.Record, _ error) {
	sub, err := c.Subscribe(ctx, o)
	if err != nil {
		return nil, err
	}
	defer sub.Close()

	for m, err := range sub.Messages(ctx) {
		if err != nil {
			return records, err
		}
		records = append(records, recordOf(m))
	}
	return records, nil
}

func recordOf(m *client.Message) history.Record {
	return history.Record{Offset: m.Offset, Value: string(m.Body), Publisher: m.Publisher}
}

// follower is a subscription that lives as long as the history, whatever happens to its connection.
type follower struct {
	s    *historyRun
	part uint32
	sub  *client.Subscription

	mu   sync.Mutex
	got  []history.Record // Guarded by mu.
	goal int64            // Guarded by mu. -1 = not known yet.
	err  error            // Guarded by mu. Why it ended too early.
}

func (r *historyRun) follow(p uint32) *follower {
	r.t.Helper()
	c := r.dial(fmt.Sprint("follower-", p), r.IDs...)
	sub, err := c.Subscribe(r.t.Context(), client.SubscribeOptions{Topics: []string{historyTopic}, Partition: &p,
		From: client.Earliest()})
	if err != nil {
		r.t.Fatal(err)
	}
	return &follower{s: r, part: p, sub: sub, goal: -1}
}

func (f *follower) read() {
	for m, err := range f.sub.Messages(f.s.t.Context()) {
		f.mu.Lock()
		if err != nil && f.err == nil {
			f.err = err
		}
		if err == nil {
			f.got = append(f.got, recordOf(m))
		}
		f.mu.Unlock()
	}
}

// until waits until the subscription has delivered everything, and ends it.
func (f *follower) until(end int64) {
	f.s.t.Helper()
	var got int64
	var err error
	for range 600 {
		f.mu.Lock()
		got, err = int64(len(f.got)), f.err
		f.mu.Unlock()
		if got >= end || err != nil {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}

	f.sub.Close()
	if got != end || err != nil {
		f.s.t.Errorf("the subscription of partition %d brought %d of %d records: %v", f.part, got, end, err)
	}
}

// checkRecovers publishes and reads through each node, from the end of a fault on, until that works.
func (r *historyRun) checkRecovers(probes map[string]*client.Client) {
	r.t.Helper()
	start := time.Now()
	var work sync.WaitGroup
	for id, c := range probes {
		work.Go(func() {
			for try := 0; ; try++ {
				body := fmt.Sprint("probe-", id, " ", start.UnixNano(), " ", try)
				end := r.recorder.Append("probe-"+id, partitionName(0), body)
				ack, err := c.Publish(r.t.Context(), historyTopic, client.Record{Body: []byte(body)},
					client.ToPartition(0))
				end(outcomeOf(err), ack.Offset, err)
				if err == nil {
					_, err = r.read(c, "probe-"+id, 0, ack.Offset, true)
				}

				if took := time.Since(start); err == nil && took <= healsWithin {
					return
				} else if took > healsWithin {
					r.t.Errorf("%s does not serve %v after the fault: %v", id, took, err)
					return
				}
				time.Sleep(50 * time.Millisecond)
			}
		})
	}

	work.Wait()
}

// readBack waits until all nodes have what the leader has, and reads each partition from each of them.
func (r *historyRun) readBack(probes map[string]*client.Client) {
	r.t.Helper()
	r.settle()
	for p := range uint32(historyPartitions) {
		name := partitionName(p)
		r.final[name] = map[string][]history.Record{}
		for _, id := range r.IDs {
			records, err := recordsOf(r.t.Context(), probes[id],
				client.SubscribeOptions{Topics: []string{historyTopic}, Partition: &p, From: client.Earliest(),
					StopAtEnd: true})
			if err != nil {
				r.t.Errorf("read %s back from %s: %v", name, id, err)
			}
			r.final[name][id] = records
		}
	}

	first := digestOf(r.Nodes["n1"].Replica)
	for id, n := range r.Nodes {
		if digestOf(n.Replica) != first {
			r.t.Errorf("%s and n1 have other states", id)
		}
	}
}

// settle waits until no client waits for an answer and all nodes have applied what the leader has.
func (r *historyRun) settle() {
	r.t.Helper()
	time.Sleep(20 * time.Second) // more than any client waits
	last := raftOf(r.Leader().Replica).LastIndex()
	for id, n := range r.Nodes {
		for wait := 0; raftOf(n.Replica).AppliedIndex() < last; wait++ {
			if wait > 600 {
				r.t.Fatalf("%s has applied entry %d, the leader has %d", id, raftOf(n.Replica).AppliedIndex(), last)
			}
			time.Sleep(100 * time.Millisecond)
		}
	}

	synctest.Wait()
}

// check compares the answers that clients got with the records on the nodes.
func (r *historyRun) check(t *testing.T, seed int) []history.Op {
	ops := r.recorder.Ops()
	t.Logf("seed %d: %s", seed, history.Count(ops))
	dir := ""
	for p := range uint32(historyPartitions) {
		name := partitionName(p)
		log := r.final[name]["n1"]
		for _, id := range r.IDs {
			if !slices.Equal(log, r.final[name][id]) {
				t.Errorf("%s: n1 and %s have other records", name, id)
			}
		}

		for _, f := range history.CheckLog(name, log, ops,
			func(who string) string { return "spiffe://" + identitytest.TrustDomain + "/client/" + who }) {
			t.Error(f)
		}

		ok, info := history.CheckLinearizable(name, log, ops, checkLimit)
		if !ok {
			t.Errorf("%s: not linearizable", name)
		}

		if t.Failed() {
			if dir == "" {
				dir, _ = os.MkdirTemp("", "waxwing-history-")
			}
			if err := history.Visualize(info,
				filepath.Join(dir, strings.ReplaceAll(name, "/", "-")+".html")); err != nil {
				t.Error(err)
			}
		}
	}

	if t.Failed() {
		data, err := json.MarshalIndent(map[string]any{"seed": seed, "operations": ops, "logs": r.final}, "", " ")
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, "history.json"), data, 0o600)
		}
		t.Errorf("the history is in %s (%v); again: WAXWING_SUITE=%v go test ./cluster/integration -run '^%s$'; "+
			"of R-01 also: -history.seed %d", dir, err, max(suite.Current(), suite.Check), t.Name(), seed)
	}

	return ops
}

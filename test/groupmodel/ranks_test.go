package groupmodel

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	retryShare = time.Second            // by which the retries of a rank may get ahead of other work
	stepTime   = 100 * time.Millisecond // after each step, and for which a take waits
	rankSteps  = 120

	// Within both limits, a job that is ready goes before all lower ranks.
	strictFailures   = 3
	strictDeliveries = 20

	// vaultTopic is the only topic that the identity "auditor" may not read.
	vaultTopic = "vault"
)

var rankedTopics = []string{vaultTopic, "jobs.a", "jobs.b", "jobs.c"}

// TestHigherRanksGoFirst takes one job at a time over HTTPS, which has no buffer. So the model knows exactly which jobs
// were ready when the broker chose one.
func TestHigherRanksGoFirst(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			if seed > *firstSeed {
				suite.Need(t, suite.Check)
			}
			synctest.Test(t, func(t *testing.T) { startRankedGroup(t, seed).play() })
		})
	}
}

// rankedJob is a job of a group with ranks.
type rankedJob struct {
	id       int
	topic    string
	key      string
	status   status
	offset   int64
	isRetry  bool      // It has failed or was postponed since it was published or replayed.
	due      time.Time // of a retry; the broker adds or takes a tenth of the delay
	dueSlack time.Duration

	failures, postponements int

	lease   string // empty unless a worker has it
	takenAt time.Time
}

func (j *rankedJob) String() string { return fmt.Sprintf("#%d (%s, key %s)", j.id, j.topic, j.key) }

func (j *rankedJob) hasStrictPriority() bool {
	return j.failures <= strictFailures && j.failures+j.postponements <= strictDeliveries
}

// rankModel is what a group with ranks promises. It knows nothing of the broker.
type rankModel struct {
	ranks       []string // names of topics
	byKey       bool
	oneInFlight bool
	jobs        []*rankedJob // by their id

	// retryTime is at least the lead of the retries in each topic. It never falls, although the real one does. The
	// entry "" is from before the ranks were changed, and counts for each of them.
	retryTime map[string]time.Duration
}

func (m *rankModel) rankOf(topic string) int {
	if rank := slices.Index(m.ranks, topic); rank >= 0 {
		return rank
	}
	return len(m.ranks)
}

// isReady reports whether a free worker that may read a job could certainly have had it at the given time.
func (m *rankModel) isReady(j *rankedJob, at time.Time) bool {
	if j.status != open || j.lease != "" || j.isRetry && j.due.Add(j.dueSlack).After(at) {
		return false
	}

	for _, other := range m.jobs {
		sameKey := m.byKey && other.topic == j.topic && other.key == j.key && other.id < j.id
		sameRank := m.rankOf(other.topic) == m.rankOf(j.topic)
		switch {
		case other.status != open || other == j:
		case sameKey:
			return false
		case m.oneInFlight && other.lease != "":
			return false
		case m.oneInFlight && sameRank && (other.isRetry || other.topic == vaultTopic):
			return false // It may wait for the other job, to keep the order of its rank.
		}
	}
	return true
}

// checkChoice judges the answer to a take that began at the given time. got is nil if the answer had no job.
func (m *rankModel) checkChoice(got *rankedJob, at time.Time, readsVault bool) error {
	if got != nil && (got.status != open || got.lease != "" || got.topic == vaultTopic && !readsVault) {
		return fmt.Errorf("%v is delivered", got)
	}

	for _, j := range m.jobs {
		switch {
		case j == got || !m.isReady(j, at) || j.topic == vaultTopic && !readsVault:
		case got == nil:
			return fmt.Errorf("nothing waits: %v is ready, and a worker got nothing", j)
		case m.rankOf(j.topic) >= m.rankOf(got.topic):
		case j.hasStrictPriority() || !m.hadTheirShare(m.rankOf(j.topic)):
			return fmt.Errorf("higher ranks go first: %v is ready, and a worker got %v", j, got)
		}
	}
	return nil
}

// hadTheirShare reports whether the retries of a rank may have to let others go first.
func (m *rankModel) hadTheirShare(rank int) bool {
	var sum time.Duration
	for topic, spent := range m.retryTime {
		if m.rankOf(topic) == rank || topic == "" {
			sum += spent
		}
	}
	return sum >= retryShare
}

// rankedGroup is a cluster with one group over rankedTopics.
type rankedGroup struct {
	*world
	rankModel
	backoff time.Duration
	workers map[string]httpsGroup // by identity
	holder  map[*rankedJob]string // the identity that has a job
}

func startRankedGroup(t *testing.T, seed uint64) *rankedGroup {
	d := dice{rand.New(rand.NewPCG(seed, 0))}
	g := &rankedGroup{world: &world{t: t, seed: seed, dice: d}, backoff: pick(d, 0, 0, time.Second),
		workers: map[string]httpsGroup{}, holder: map[*rankedJob]string{}}
	g.rankModel = rankModel{byKey: seed%2 == 0, oneInFlight: d.oneIn(4), retryTime: map[string]time.Duration{}}

	onlyPanics := slog.NewTextHandler(logtest.PanicWriter(t, nil), &slog.HandlerOptions{Level: slog.LevelError})
	g.cluster = brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, AllPorts: true, Policy: policy,
		Logger: slog.New(onlyPanics)})
	g.admin = g.cluster.Native("admin")

	for _, name := range rankedTopics {
		g.check(g.admin.Topics().Create(t.Context(), name, client.TopicSpec{}))
	}

	g.ranks = g.drawRanks()
	spec := client.GroupSpec{Topics: []string{"jobs.>", vaultTopic}, Ranks: g.ranks, AckWait: time.Hour,
		Backoff: []time.Duration{g.backoff}}
	if g.byKey {
		spec.Order = client.OrderKey
	}
	if g.oneInFlight {
		spec.MaxInFlight = 1
	}
	g.check(g.admin.Groups().Create(t.Context(), "workers", spec, client.Earliest()))
	t.Logf("%+v", spec)

	for i, name := range []string{"auditor", "member/worker"} {
		transport := &http.Transport{DialContext: g.cluster.DialContext,
			TLSClientConfig: g.cluster.PKI.ClientConfig(g.cluster.PKI.Client(name))}
		t.Cleanup(transport.CloseIdleConnections)
		g.workers[name] = httpsGroup{&http.Client{Transport: transport},
			fmt.Sprintf("https://%s.client:7422/v1/groups/workers/", g.nodeID(i))}
	}
	return g
}

func (g *rankedGroup) check(_ any, err error) {
	g.t.Helper()
	clienttest.Check(g.t, err)
}

func (g *rankedGroup) drawRanks() []string {
	topics := slices.Clone(rankedTopics)
	g.dice.Shuffle(len(topics), func(a, b int) { topics[a], topics[b] = topics[b], topics[a] })
	return topics[:pick(g.dice, 1, 2, 3, 3)]
}

func (g *rankedGroup) play() {
	for range rankSteps {
		switch step := g.dice.IntN(40); {
		case step < 12:
			g.publish(pick(g.dice, rankedTopics...))
		case step < 25:
			g.take(pick(g.dice, "auditor", "auditor", "member/worker"))
		case step < 37:
			g.settleOne()
		case step == 37:
			g.replay()
		case step == 38:
			g.alter()
		default:
			g.elect()
		}
		time.Sleep(stepTime)
	}

	g.drainBesideFailures()
}

func (g *rankedGroup) publish(topic string) {
	j := &rankedJob{id: len(g.jobs), topic: topic, key: pick(g.dice, "a", "b", "c"), status: open}
	ack, err := g.admin.Publish(g.t.Context(), topic, client.Record{Key: []byte(j.key), Body: []byte(strconv.Itoa(j.id))})
	clienttest.Check(g.t, err)

	j.offset = ack.Offset
	g.jobs = append(g.jobs, j)
	g.t.Logf("publish %v", j)
}

// take asks for one job, and checks the broker's choice. It returns nil if there is none.
func (g *rankedGroup) take(worker string) (got *rankedJob) {
	var answer struct {
		Records []struct {
			Lease, Body string
			Attempt     int
		}
	}
	began := time.Now()
	clienttest.Check(g.t, g.workers[worker].post(g.t.Context(), "take?max=1&wait="+stepTime.String(), nil, &answer))

	if len(answer.Records) > 0 {
		id, _ := strconv.Atoi(answer.Records[0].Body)
		got = g.jobs[id]
	}
	if err := g.checkChoice(got, began, worker != "auditor"); err != nil {
		g.t.Fatalf("%v, with the ranks %v", err, g.ranks)
	}

	if got != nil {
		got.lease = answer.Records[0].Lease
		got.takenAt = began
		g.holder[got] = worker
		g.t.Logf("%s gets %v, attempt %d", worker, got, answer.Records[0].Attempt)
	}
	return got
}

func (g *rankedGroup) held() []*rankedJob {
	return slices.DeleteFunc(slices.Clone(g.jobs), func(j *rankedJob) bool { return j.lease == "" })
}

func (g *rankedGroup) settleOne() {
	if held := g.held(); len(held) > 0 {
		g.settle(pick(g.dice, held...), pick(g.dice, succeeds, succeeds, fails, fails, releases, postpones, rejects))
	}
}

func (g *rankedGroup) settle(j *rankedJob, outcome behaviour) {
	clienttest.Check(g.t, g.workers[g.holder[j]].settle(g.t.Context(), j.lease, httpsAction(outcome)))
	g.t.Logf("%v %s", j, outcome)
	j.lease = ""
	if j.isRetry {
		g.retryTime[j.topic] += time.Since(j.takenAt)
	}

	switch outcome {
	case succeeds:
		j.status = acknowledged
	case rejects:
		j.status = dead
	case fails:
		j.failures++
		j.retryAfter(g.backoff)
	case postpones:
		j.postponements++
		j.retryAfter(postponeDelay)
	}
}

func (j *rankedJob) retryAfter(delay time.Duration) {
	j.isRetry = true
	j.due = time.Now().Add(delay)
	j.dueSlack = delay/10 + stepTime/2
}

// replay replays all dead jobs. With an order, the model would have to know which jobs they wait for.
func (g *rankedGroup) replay() {
	if g.byKey {
		return
	}

	for entry, err := range g.admin.Groups().DeadRecords(g.t.Context(), "workers") {
		clienttest.Check(g.t, err)
		g.check(g.admin.Groups().Replay(g.t.Context(), "workers", entry))

		i := slices.IndexFunc(g.jobs, func(j *rankedJob) bool { return j.topic == entry.Topic && j.offset == entry.Offset })
		g.jobs[i].status = open
		g.jobs[i].isRetry = false
		g.jobs[i].failures = 0
		g.jobs[i].postponements = 0
		g.t.Logf("replay %v", g.jobs[i])
	}
}

func (g *rankedGroup) elect() {
	g.t.Log("election")
	clienttest.Check(g.t, admin.New(g.admin).Cluster().TransferLeader(g.t.Context(), ""))
	time.Sleep(rejoinTime + time.Second)
}

// alter gives the group other ranks. A rank may keep the lead of its former retries.
func (g *rankedGroup) alter() {
	g.ranks = g.drawRanks()
	g.t.Logf("set the ranks to %v", g.ranks)
	g.check(g.admin.Groups().Alter(g.t.Context(), "workers", client.GroupSpec{Ranks: g.ranks}))

	var all time.Duration
	for _, spent := range g.retryTime {
		all += spent
	}
	g.retryTime = map[string]time.Duration{"": all}
}

// drainBesideFailures lets every job of the highest rank fail for ever. All other jobs must still get done.
func (g *rankedGroup) drainBesideFailures() {
	// Short deliveries keep the retries' lead short. A new leader forgets the lead of the long ones so far.
	for _, j := range g.held() {
		g.settle(j, releases)
	}
	g.elect()

	g.publish(g.ranks[0])
	isOwed := func(j *rankedJob) bool { return j.status == open && g.rankOf(j.topic) > 0 }

	for takes := 0; slices.ContainsFunc(g.jobs, isOwed); takes++ {
		if takes > (3+strictFailures)*len(g.jobs)+int(retryShare/stepTime) {
			g.t.Fatalf("failing jobs block nothing: %v still waits", g.jobs[slices.IndexFunc(g.jobs, isOwed)])
		}

		j := g.take("member/worker")
		time.Sleep(stepTime)
		if j != nil && isOwed(j) {
			g.settle(j, succeeds)
		} else if j != nil {
			g.settle(j, fails)
		}
	}
}

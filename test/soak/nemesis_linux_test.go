package soak

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// action is a row in a table of the nemesis. It returns when it has ended what it began.
type action struct {
	name string
	run  func(*nemesis)
}

// disruptions take nodes away or make them slow, one disruption at a time.
var disruptions = []action{
	{"kill a node", func(n *nemesis) { n.crash(n.victim(nodes[1:])) }},
	{"kill a majority", func(n *nemesis) { n.crash(voters[1:]...) }},
	{"cut the power of a node", func(n *nemesis) { n.losePower(n.victim(nodes[1:])) }},
	{"cut the power of a majority", func(n *nemesis) { n.losePower(voters[1:]...) }},
	{"freeze a node", func(n *nemesis) { n.sufferFault(processtest.Freeze(n.victimPID())) }},
	{"pause a node repeatedly", func(n *nemesis) { n.pauseRepeatedly(n.victimPID()) }},
	{"pause the followers repeatedly", pauseFollowers},
	{"leave a log unread", blockLog},
	{"delay fsyncs", func(n *nemesis) { n.sufferFault(processtest.DelayFsync(n.victimPID(), 2*time.Second)) }},
	{"leave a tenth of a core", limitCPU},
	{"drop large packets", func(n *nemesis) { n.sufferFault(n.hosts[n.victim(nodes)].DropLargePackets()) }},
	{"drop incoming packets", func(n *nemesis) { n.sufferFault(n.hosts[n.victim(nodes)].DropIncoming()) }},
	{"drop outgoing packets", func(n *nemesis) { n.sufferFault(n.hosts[n.victim(nodes)].DropOutgoing()) }},
	{"cut a node off", func(n *nemesis) { n.suffer(n.partition(n.victim(nodes))) }},
	{"congest a link", func(n *nemesis) { n.suffer(n.limitLink(n.victim(nodes), 64_000, 3*time.Second)) }},
	{"burst over a narrow link", burstOverNarrowLink},
	{"replace a disk over a narrow link", replaceOverNarrowLink},
	{"rolling restart", restart},
	{"replace a disk", replaceDisk},
	{"fill a disk", func(n *nemesis) { fillDisk(n, n.victim(nodes), false) }},
	{"restart on a full disk", func(n *nemesis) { fillDisk(n, n.victim(nodes[1:]), true) }},
}

// nemesis runs the actions of one table in random order, each once before any is repeated.
type nemesis struct {
	*load
	random *rand.Rand
	table  []action
	deck   []action       // still to be run
	counts map[string]int // by name
}

func newNemesis(l *load, table []action, random *rand.Rand) *nemesis {
	return &nemesis{load: l, random: random, table: table, counts: map[string]int{}}
}

// run runs actions until a time, and at least one. It calls after when each has ended.
func (n *nemesis) run(until time.Time, after func()) {
	for more := true; more; more = time.Now().Before(until) && n.ctx.Err() == nil {
		if len(n.deck) == 0 {
			n.deck = slices.Clone(n.table)
		}

		i := n.random.IntN(len(n.deck))
		a := n.deck[i]
		n.deck = slices.Delete(n.deck, i, i+1)
		tick.Pause(n.ctx, n.upTo(4*time.Second))
		n.logf("%s", a.name)
		a.run(n)
		n.counts[a.name]++
		after()
	}
}

func (n *nemesis) upTo(d time.Duration) time.Duration {
	return time.Duration(n.random.Int64N(int64(d)))
}

// victim chooses one of the nodes, and prefers the leader.
func (n *nemesis) victim(ids []string) string {
	id, preferLeader := ids[n.random.IntN(len(ids))], n.random.IntN(2) == 0
	if leader := n.status().Leader; preferLeader && slices.Contains(ids, leader) {
		id = leader
	}
	n.logf("  it is %s", id)
	return id
}

func (n *nemesis) victimPID() int { return n.Process(n.victim(nodes)).PID() }

// suffer ends a fault after some time: mostly about that of an election, and sometimes after all leases have ended.
func (n *nemesis) suffer(heal func()) {
	defer heal()
	length := n.upTo(6 * time.Second)
	if n.random.IntN(8) == 0 {
		length += 15 * time.Second
	}
	tick.Pause(n.ctx, length)
}

// sufferFault is suffer for the results of an injector. It skips a fault that this machine cannot inject.
func (n *nemesis) sufferFault(heal processtest.Heal, err error) {
	if errors.Is(err, errors.ErrUnsupported) {
		fmt.Println("SKIP a fault of the soak:", err) // The summary of the checks lists lines that begin like this.
		return
	}
	n.must(err)

	n.suffer(func() { n.must(heal()) })
}

func (n *nemesis) crash(ids ...string) {
	n.kill(ids...)
	n.suffer(func() { n.spawn(ids...) })
}

func (n *nemesis) losePower(ids ...string) {
	n.cutPower(ids...)
	n.suffer(func() { n.spawn(ids...) })
}

func (n *nemesis) pauseRepeatedly(pids ...int) {
	interval := time.Second + n.upTo(2*time.Second)
	n.sufferFault(processtest.PauseRepeatedly(700*time.Millisecond, interval, pids...), nil)
}

func pauseFollowers(n *nemesis) {
	leader := n.status().Leader
	var pids []int
	for _, id := range voters {
		if id != leader {
			pids = append(pids, n.Process(id).PID())
		}
	}

	n.pauseRepeatedly(pids...)
}

func blockLog(n *nemesis) {
	id := n.victim(nodes)
	heal, err := n.logSinks[id].Block(n.Process(id).PID())
	provokeErr := processtest.ProvokeLog(n.Address(id))

	n.sufferFault(heal, err)
	n.must(provokeErr) // The run may end only now, because nobody can wait for a process whose log is blocked.
}

func limitCPU(n *nemesis) {
	id := n.victim(nodes)
	n.sufferFault(n.hosts[id].LimitCPU(n.Process(id).PID(), 0.1))
}

func restart(n *nemesis) {
	for _, id := range nodes[1:] {
		n.stop(id)
		n.spawn(id)
		n.awaitCaughtUp(nodes)
	}
}

func replaceDisk(n *nemesis) { replaceDiskOf(n, n.victim(nodes[1:])) }

func replaceDiskOf(n *nemesis, id string) {
	disk := func(status admin.ClusterInfo) string { return status.Members[slices.Index(nodes, id)].Disk }
	old := disk(n.status())
	n.kill(id)
	n.emptyDisk(id)
	n.spawn(id)

	n.await("replace "+id, func(ctx context.Context) error {
		err := admin.New(n.admin).Cluster().Replace(ctx, id)
		if status := n.status(); err != nil && len(status.Members) == len(nodes) && disk(status) != old {
			return nil // an earlier attempt has succeeded
		}
		return err
	})
}

// status returns the cluster while it has a leader.
func (l *load) status() (status admin.ClusterInfo) {
	l.await("a leader", func(ctx context.Context) (err error) {
		if status, err = admin.New(l.admin).Cluster().Status(ctx); err == nil && status.Leader == "" {
			err = errors.New("there is none")
		}
		return err
	})
	return status
}

// committed returns a raft index that includes everything acknowledged so far.
func (l *load) committed() (index uint64) {
	l.await("the commit index", func(ctx context.Context) error {
		if _, err := l.admin.Topics().Get(ctx, events); err != nil { // the client's next node has applied it all
			return err
		}
		status, err := admin.New(l.admin).Cluster().Status(ctx)
		for _, m := range status.Members {
			index = max(index, m.Applied)
		}
		return err
	})
	return index
}

// awaitCaughtUp waits until nodes have their roles, and everything acknowledged so far.
func (l *load) awaitCaughtUp(ids []string) {
	index := l.committed()
	l.awaitMembers(l.admin, ids, "nodes to catch up", func(m *admin.MemberInfo) bool {
		return m.Applied >= index && m.ToFetch == 0 && m.Role != admin.MemberLearner
	})
}

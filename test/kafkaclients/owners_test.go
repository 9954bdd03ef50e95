package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const ownersTopic, ownersGroup = "orders", "workers"

// TestPartitionsHaveOneOwnerThroughKilledLeaders runs members of Kafka's consumer protocol. They share this process, so
// their callbacks show exactly who reads which partition at any moment.
func TestPartitionsHaveOneOwnerThroughKilledLeaders(t *testing.T) {
	suite.Need(t, suite.Full, "G-03")
	members := suite.Pick(0, 10, 100)
	kills := suite.Pick(0, 3, 20)

	g := startWatchedGroup(t, 10*members)
	g.join(members)
	g.awaitBalance()

	rounds := []func(){g.killAtRest, g.killWhileRevoking, g.killWhileMoving}
	for i := 0; i < kills && !t.Failed(); i++ {
		began := time.Now()
		before := g.changes.Load()
		rounds[i%len(rounds)]()
		t.Logf("kill %d: partitions were taken or given up %d times in %v", i+1, g.changes.Load()-before,
			time.Since(began).Round(time.Second))
	}
}

// watchedGroup is a group of franz-go clients, and a record of who owns each partition.
type watchedGroup struct {
	t       *testing.T
	random  *rand.Rand
	cluster *processtest.Cluster
	admin   *kgo.Client
	members []*watchedMember
	started int // how many members have ever joined
	closing sync.WaitGroup

	changes     atomic.Int64 // how often a partition was taken or given up
	revocations atomic.Int64 // how often a member was asked to give up partitions

	mu      sync.Mutex
	owners  []string      // Guarded by mu. The name of a member or "", by partition.
	release chan struct{} // Guarded by mu. Members keep revoked partitions until it is closed.
}

// watchedMember is one client. Its name is its client ID.
type watchedMember struct {
	group      *watchedGroup
	name       string
	client     *kgo.Client
	leaving    chan struct{} // closed when it is told to leave
	heartbeats atomic.Int64  // how many were answered
}

func startWatchedGroup(t *testing.T, partitions int) *watchedGroup {
	g := &watchedGroup{t: t, random: rand.New(rand.NewPCG(suite.Seed(t), 0)), owners: make([]string, partitions),
		release: make(chan struct{})}
	close(g.release)
	g.cluster = processtest.Start(t, processtest.Options{Nodes: 3, Kafka: true, Binary: processtest.Build(t)})

	native := g.cluster.Dial(t, g.cluster.ClientOptions(nativeName, 0))
	_, err := native.Topics().Create(t.Context(), ownersTopic, client.TopicSpec{Partitions: uint32(partitions)})
	if err != nil {
		t.Fatal(err)
	}

	g.admin = g.newClient()
	t.Cleanup(func() {
		g.leave(len(g.members))
		g.closing.Wait()
		g.admin.Close()
	})

	return g
}

func (g *watchedGroup) newClient(options ...kgo.Opt) *kgo.Client {
	options = append(options, kgo.SeedBrokers(g.cluster.KafkaAddresses()...), kgo.DialTLSConfig(g.cluster.TLS("worker")))
	c, err := kgo.NewClient(options...)
	if err != nil {
		g.t.Fatal(err)
	}
	return c
}

// killAtRest checks that a failover moves no partition.
func (g *watchedGroup) killAtRest() {
	before := g.changes.Load()

	g.killLeader()
	g.awaitHeartbeats()
	g.awaitBalance()

	if changes := g.changes.Load() - before; changes != 0 {
		g.t.Errorf("in a failover, partitions were taken or given up %d times, want 0", changes)
	}
}

// killWhileRevoking lets members keep their revoked partitions until the new leader has had time to give them away.
func (g *watchedGroup) killWhileRevoking() {
	release := make(chan struct{})
	g.mu.Lock()
	g.release = release
	g.mu.Unlock()

	g.replaceMembers()
	g.killLeader()
	g.awaitHeartbeats()

	close(release)
	g.awaitBalance()
}

// killWhileMoving kills the leader while it writes the steps of a rebalance.
func (g *watchedGroup) killWhileMoving() {
	g.replaceMembers()
	g.killLeader()
	g.awaitBalance()
}

// replaceMembers begins to replace a fifth of the members. The new ones come first, so that the old ones must revoke.
func (g *watchedGroup) replaceMembers() {
	count := len(g.members) / 5
	before := g.revocations.Load()

	g.join(count)
	poll.Until(g.t, "revocations", time.Millisecond, poll.Timeout, poll.True(func() bool {
		return g.revocations.Load() > before+int64(count) // At least one of these members will stay.
	}))
	g.leave(count)
}

func (g *watchedGroup) join(count int) {
	for range count {
		g.started++
		m := &watchedMember{group: g, name: fmt.Sprint("m", g.started), leaving: make(chan struct{})}
		m.client = g.newClient(kgo.ClientID(m.name), kgo.ConsumerGroup(ownersGroup), kgo.ConsumeTopics(ownersTopic),
			kgo.ServerSideBalancer(), kgo.RebalanceTimeout(2*poll.Timeout), kgo.WithHooks(m),
			kgo.OnPartitionsAssigned(m.onAssigned), kgo.OnPartitionsRevoked(m.onRevoked), kgo.OnPartitionsLost(m.onLost))
		g.members = append(g.members, m)
	}
}

// leave tells random members to leave, and does not wait for them.
func (g *watchedGroup) leave(count int) {
	for range count {
		i := g.random.IntN(len(g.members))
		m := g.members[i]
		g.members = slices.Delete(g.members, i, i+1)

		close(m.leaving)
		g.closing.Go(m.client.Close)
	}
}

// killLeader starts the node again once another one coordinates the group.
func (g *watchedGroup) killLeader() {
	leader := g.cluster.Leader()
	g.cluster.Kill(leader)

	g.await("a new coordinator", func() error {
		_, err := g.describe()
		return err
	})
	g.cluster.Start(leader)
}

// awaitHeartbeats waits until each member has acted on an answer of the current coordinator. That takes three answers:
// the first may be from another node, and the third shows that the member has handled the second.
func (g *watchedGroup) awaitHeartbeats() {
	for _, m := range g.members {
		m.heartbeats.Store(0)
	}
	for _, m := range g.members {
		g.await("heartbeats of "+m.name, poll.True(func() bool { return m.heartbeats.Load() >= 3 }))
	}
}

// awaitBalance waits until all members own equally many partitions, and exactly those that the broker describes.
func (g *watchedGroup) awaitBalance() {
	g.closing.Wait()
	g.await("a balanced group", func() error {
		described, err := g.describe()
		if err != nil {
			return err
		}
		if described.State != "Stable" || len(described.Members) != len(g.members) {
			return fmt.Errorf("it is %s with %d of %d members", described.State, len(described.Members), len(g.members))
		}

		g.mu.Lock()
		defer g.mu.Unlock()

		share := len(g.owners) / len(g.members)
		for _, m := range described.Members {
			topics := m.Assignment.TopicPartitions
			if len(topics) != 1 || len(topics[0].Partitions) != share {
				return fmt.Errorf("%s is assigned %v, want %d partitions", m.ClientID, topics, share)
			}
			for _, p := range topics[0].Partitions {
				if g.owners[p] != m.ClientID {
					return fmt.Errorf("partition %d is assigned to %s, but read by %q", p, m.ClientID, g.owners[p])
				}
			}
		}
		return nil
	})
}

func (g *watchedGroup) await(what string, check func() error) {
	g.t.Helper()
	poll.Until(g.t, what, 100*time.Millisecond, poll.Timeout, check)
}

// describe fails for a classic group, so the clients cannot fall back unnoticed.
func (g *watchedGroup) describe() (*kmsg.ConsumerGroupDescribeResponseGroup, error) {
	request := kmsg.ConsumerGroupDescribeRequest{Groups: []string{ownersGroup}}
	answer, err := request.RequestWith(g.t.Context(), g.admin)
	if err != nil {
		return nil, err
	}
	if len(answer.Groups) != 1 || answer.Groups[0].ErrorCode != 0 {
		return nil, fmt.Errorf("ConsumerGroupDescribe answers %+v", answer.Groups)
	}
	return &answer.Groups[0], nil
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (m *watchedMember) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == kmsg.ConsumerGroupHeartbeat.Int16() && err == nil {
		m.heartbeats.Add(1)
	}
}

func (m *watchedMember) onAssigned(_ context.Context, _ *kgo.Client, assigned map[string][]int32) {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()

	for _, p := range assigned[ownersTopic] {
		if g.owners[p] != "" && g.owners[p] != m.name {
			g.t.Errorf("%s gets partition %d, which %s still reads", m.name, p, g.owners[p])
		}
		g.owners[p] = m.name
		g.changes.Add(1)
	}
}

func (m *watchedMember) onRevoked(_ context.Context, _ *kgo.Client, revoked map[string][]int32) {
	if len(revoked[ownersTopic]) == 0 {
		return
	}

	g := m.group
	g.revocations.Add(1)
	g.mu.Lock()
	release := g.release
	g.mu.Unlock()

	select {
	case <-release:
	case <-m.leaving:
	}
	m.giveUp(revoked[ownersTopic])
}

func (m *watchedMember) onLost(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
	if len(lost[ownersTopic]) > 0 && !closed(m.leaving) {
		m.group.t.Errorf("%s is healthy, but has lost its membership and the partitions %v", m.name, lost[ownersTopic])
	}
	m.giveUp(lost[ownersTopic])
}

func (m *watchedMember) giveUp(partitions []int32) {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()

	for _, p := range partitions {
		if g.owners[p] == m.name {
			g.owners[p] = ""
			g.changes.Add(1)
		}
	}
}

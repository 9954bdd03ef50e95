package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

const (
	trialNodes         = 3
	trialTopic         = subject
	leaderPollInterval = 500 * time.Millisecond
)

// trialSystem is a system that can get faults.
type trialSystem struct {
	name  string
	start func(context.Context, *settings, *servers) (trialCluster, error)
}

func (s trialSystem) String() string { return s.name }

var trialSystems = []trialSystem{{"Waxwing", startWaxwingTrial}, {"NATS", startNATSTrial}}

// trialCluster is a running cluster with an empty topic. Its publishers and workers know all addresses, start on the
// first, and otherwise have their library's defaults. They run until their context ends.
type trialCluster interface {
	// leader asks one node for the index of the leader.
	leader(ctx context.Context, ask launch.Node) (int, error)
	startPublisher(ctx context.Context, addresses []string) (publishFunc, error)
	// startWorker creates a group, and joins it.
	startWorker(ctx context.Context, addresses []string, group string, handle func(body []byte)) error
	readAll(ctx context.Context, visit func(body []byte)) error
}

// publishFunc publishes a record, and waits for its acknowledgement.
type publishFunc func(body []byte) error

// trial is one fault on one cluster.
type trial struct {
	servers
	system   trialSystem
	cluster  trialCluster
	hosts    [trialNodes]*processtest.Host
	logSinks [trialNodes]processtest.LogSink

	// These are indexes of nodes. Clients start on the first two, and the third is always a follower.
	victim, healthy, third int
	pids                   []int // of the victim, and of the third node if it gets the fault too
}

func newTrial(b *testing.B, system trialSystem) *trial {
	t := &trial{system: system}
	for i := range trialNodes {
		t.hosts[i] = processtest.NewHost(b)
		t.logSinks[i].Next = io.Discard
	}

	t.adjust = func(i int, o *launch.Options) {
		o.Under = t.hosts[i].Under()
		o.Stderr = &t.logSinks[i]
		o.Env = append(o.Env, serverLogEnv+"=1")
	}
	must(b, t.prepare(b.TempDir(), trialNodes))

	b.Cleanup(func() {
		if b.Failed() || *faultLogs {
			for i, p := range t.processes {
				b.Logf("the log of %s %s ends (the victim is %s):\n%s", system, t.nodes[i].ID, t.nodes[t.victim].ID, p.Log())
			}
		}
	})

	return t
}

// run starts the cluster and the load, applies the fault, and returns the figures as cells of the table.
func (t *trial) run(ctx context.Context, with *settings, f fault, of target) (cells string, err error) {
	defer t.stop()
	length := cmp.Or(*faultTime, f.length)
	ctx, cancel := context.WithTimeout(ctx, length+2*startWait)
	defer cancel()

	t.cluster, err = t.system.start(ctx, with, &t.servers)
	if err != nil {
		return "", fmt.Errorf("start the cluster: %w", err)
	}

	var leader int
	err = retry(ctx, func() (err error) {
		leader, err = t.askForLeader(ctx)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("find the leader: %w", err)
	}
	t.chooseVictim(leader, of)

	var load steadyLoad
	defer load.stop()
	if err := load.start(ctx, t.cluster, t.addressesFrom(t.victim), t.addressesFrom(t.healthy)); err != nil {
		return "", fmt.Errorf("start the load: %w", err)
	}

	var changes int
	stopCounting := tick.Start(ctx, func(ctx context.Context) { changes = t.countLeaderChanges(ctx, leader) })
	defer stopCounting()

	began := time.Now()
	heal, err := f.inject(t, ctx)
	if err != nil {
		return "", err
	}

	tick.Pause(ctx, length)
	during := period{began, time.Now()}
	stopCounting()
	if err := heal(); err != nil {
		return "", fmt.Errorf("end the fault: %w", err)
	}

	load.stop()
	cells = fmt.Sprintf("%s | %s | %d | %s | %s",
		during.cell(load.published, longestPause), during.cell(load.handled, longestPause), changes,
		during.cell(load.published, lastLatency), during.cell(load.handled, lastLatency))
	return cells, load.checkStored(ctx, t.cluster)
}

func (t *trial) chooseVictim(leader int, of target) {
	t.victim = leader
	t.healthy = (leader + 1) % trialNodes
	t.third = (leader + 2) % trialNodes
	if of == onFollower || of == onFollowers {
		t.victim, t.healthy = t.healthy, t.victim
	}

	t.pids = []int{t.processes[t.victim].PID()}
	if of == onFollowers {
		t.pids = append(t.pids, t.processes[t.third].PID())
	}
}

// addressesFrom returns the client addresses of all nodes, beginning with one of them.
func (s *servers) addressesFrom(first int) (addresses []string) {
	for _, node := range slices.Concat(s.nodes[first:], s.nodes[:first]) {
		addresses = append(addresses, node.Client)
	}

	return addresses
}

func (t *trial) askForLeader(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	return t.cluster.leader(ctx, t.nodes[t.healthy])
}

// countLeaderChanges counts how often the healthy node names another leader, until ctx ends. It does not count an
// election that the same node wins again.
func (t *trial) countLeaderChanges(ctx context.Context, leader int) (changes int) {
	for range tick.Every(ctx, leaderPollInterval) {
		now, err := t.askForLeader(ctx)
		if err == nil && now != leader {
			leader = now
			changes++
		}
	}

	return changes
}

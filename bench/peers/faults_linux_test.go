package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

var (
	faultTime    = flag.Duration("fault.time", 0, "how long each fault lasts; 0 = as the table of faults says")
	faultSystems = flag.String("fault.systems", "Waxwing,NATS", "which systems get the faults")
	faultLogs    = flag.Bool("fault.logs", false, "print the end of each node's log, also without a failure")
)

const (
	shortFault = 20 * time.Second // outlasts an election and the timeouts of a Waxwing client
	longFault  = 40 * time.Second // leaves a cluster 30 s to get away from a slow node

	pauseLength   = 700 * time.Millisecond
	pauseInterval = 2500 * time.Millisecond
	restartRest   = 8 * time.Second // for a restarted node to catch up, before the next one stops
)

// target says which nodes get a fault. The roles are those at its beginning.
type target string

const (
	onLeader    target = "leader"
	onFollower  target = "follower"
	onFollowers target = "both followers"
	onAll       target = "all"
)

var onEither = []target{onLeader, onFollower}

// fault has one row in the table for each of its targets.
type fault struct {
	name    string // for -bench
	title   string
	targets []target
	length  time.Duration // counted from when inject returns
	inject  func(*trial, context.Context) (processtest.Heal, error)
}

var faults = []fault{
	{"none", "none", []target{onAll}, lastPart, (*trial).leaveAlone},
	{"kill", "kill -9", onEither, shortFault, (*trial).kill},
	{"restart", "rolling restart", []target{onAll}, lastPart, (*trial).restartAll},
	{"freeze", "freeze", onEither, shortFault, (*trial).freeze},
	{"pauses", "a pause of 0.7 s every 2.5 s", []target{onLeader, onFollower, onFollowers}, shortFault, (*trial).pause},
	{"stderr", "unread standard error", onEither, shortFault, (*trial).blockLog},
	{"fsync", "each fsync takes 2 s", onEither, longFault, (*trial).delayFsync},
	{"cpu", "a tenth of a core", onEither, longFault, (*trial).limitCPU},
	{"large", "large packets are lost", onEither, longFault, (*trial).dropLargePackets},
	{"incoming", "incoming packets are lost", onEither, shortFault, (*trial).dropIncoming},
	{"outgoing", "outgoing packets are lost", onEither, shortFault, (*trial).dropOutgoing},
}

const faultTableHead = `
| fault | of | system | publisher's pause, s | worker's pause, s | leader changes | publish, ms | to the handler, ms |
|---|---|---|--:|--:|--:|--:|--:|
`

const faultTableLegend = `
Of two figures, the first is for a client that starts on the faulty node, and the second for one on another node.
A pause with ">" lasted until the fault ended. The latencies are medians of the fault's last 5 s; "none" means that no
record arrived then. Each publisher sends every 0.1 s, so a pause of 0.1 s is normal.
`

// BenchmarkFaults applies each fault to fresh clusters of Waxwing and NATS, side by side and under a light load. It
// prints a table of what their clients notice, and fails if an acknowledged record is lost. Some faults need root.
//
//	go test -run '^$' -bench Faults -benchtime 1x -timeout 30m -v
//	go test -run '^$' -bench 'Faults/fsync/leader' -benchtime 1x -v -fault.systems Waxwing -fault.logs
func BenchmarkFaults(b *testing.B) {
	with := &settings{binary: waxwingBinary(b)}
	systems, err := choose("fault.systems", *faultSystems, trialSystems)
	must(b, err)

	var table strings.Builder
	for _, f := range faults {
		b.Run(f.name, func(b *testing.B) {
			for _, of := range f.targets {
				b.Run(string(of), func(b *testing.B) {
					for b.Loop() {
						table.WriteString(compareUnderFault(b, with, systems, f, of))
					}
				})
			}
		})
	}

	fmt.Print(faultTableHead, table.String(), faultTableLegend)
}

// compareUnderFault runs a trial of each system at the same time, and returns their rows of the table.
func compareUnderFault(b *testing.B, with *settings, systems []trialSystem, f fault, of target) (rows string) {
	cells := make([]string, len(systems))
	errs := make([]error, len(systems))
	var running sync.WaitGroup
	for i, s := range systems {
		t := newTrial(b, s)
		running.Go(func() { cells[i], errs[i] = t.run(b.Context(), with, f, of) })
	}
	running.Wait()

	for i, s := range systems {
		switch {
		case errors.Is(errs[i], errors.ErrUnsupported):
			b.Skip(errs[i])
		case errs[i] != nil:
			b.Errorf("%s: %v", s, errs[i])
		default:
			rows += fmt.Sprintf("| %s | %s | %s | %s |\n", f.title, of, s, cells[i])
		}
	}

	b.Log("\n" + rows)
	return rows
}

func nothingToHeal() error { return nil }

func (t *trial) leaveAlone(context.Context) (processtest.Heal, error) { return nothingToHeal, nil }

func (t *trial) kill(context.Context) (processtest.Heal, error) {
	t.processes[t.victim].Kill()
	return func() error { return t.respawn(t.victim) }, nil
}

// restartAll restarts the leader last, as an operator would.
func (t *trial) restartAll(ctx context.Context) (processtest.Heal, error) {
	for _, node := range []int{t.third, t.healthy, t.victim} {
		if err := t.restart(ctx, node); err != nil {
			return nil, err
		}
		tick.Pause(ctx, restartRest)
	}

	return nothingToHeal, nil
}

func (t *trial) restart(ctx context.Context, node int) error {
	if err := t.processes[node].Stop(ctx); err != nil {
		return err
	}

	return t.respawn(node)
}

func (t *trial) freeze(context.Context) (processtest.Heal, error) {
	return processtest.Freeze(t.pids...)
}

func (t *trial) pause(context.Context) (processtest.Heal, error) {
	return processtest.PauseRepeatedly(pauseLength, pauseInterval, t.pids...), nil
}

// blockLog also gives the victim something to log: failed handshakes, and the restart of a follower without clients.
func (t *trial) blockLog(ctx context.Context) (processtest.Heal, error) {
	heal, err := t.logSinks[t.victim].Block(t.pids[0])
	if err != nil {
		return nil, err
	}

	err = processtest.ProvokeLog(t.nodes[t.victim])
	if err == nil {
		err = t.restart(ctx, t.third)
	}
	if err != nil {
		return nil, errors.Join(err, heal())
	}

	return heal, nil
}

func (t *trial) delayFsync(context.Context) (processtest.Heal, error) {
	return processtest.DelayFsync(t.pids[0], 2*time.Second)
}

func (t *trial) limitCPU(context.Context) (processtest.Heal, error) {
	return t.hosts[t.victim].LimitCPU(t.pids[0], 0.1)
}

func (t *trial) dropLargePackets(context.Context) (processtest.Heal, error) {
	return t.hosts[t.victim].DropLargePackets()
}

func (t *trial) dropIncoming(context.Context) (processtest.Heal, error) {
	return t.hosts[t.victim].DropIncoming()
}

func (t *trial) dropOutgoing(context.Context) (processtest.Heal, error) {
	return t.hosts[t.victim].DropOutgoing()
}

package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Failover kills the leader while records are published, and measures the longest time without an acknowledgement.
const Failover Scenario = "failover"

// killAfter is the time from the start of the measured phase until the leader is killed.
const killAfter = time.Second

// ackGap measures the longest time without an acknowledgement. Any goroutine may call its methods.
type ackGap struct {
	mu      sync.Mutex
	last    time.Time     // Guarded by mu. The latest acknowledgement.
	since   time.Time     // Guarded by mu. Gaps that end before this time are ignored.
	longest time.Duration // Guarded by mu.
}

func (g *ackGap) acknowledged(at time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if d := at.Sub(g.last); !g.last.IsZero() && at.After(g.since) && d > g.longest {
		g.longest = d
	}
	g.last = at
}

// ignoreBefore ignores gaps that end before at.
func (g *ackGap) ignoreBefore(at time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.since, g.longest = at, 0
}

func (g *ackGap) length() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.longest
}

// runFailover publishes, kills the leader meanwhile, and reads everything back.
func runFailover(ctx context.Context, j *job, interrupted context.Context) (*RunResult, error) {
	if err := j.addPublishers(interrupted, j.o.Conns); err != nil {
		return nil, err
	}

	var recorders []*recorder
	for _, p := range j.publishers {
		p.gap = new(ackGap)
		recorders = append(recorders, p.recorder)
	}

	// A phase with a duration of 0 would never end.
	if _, err := j.publish(ctx, &phase{duration: max(j.o.Warmup, 1)}); err != nil {
		return nil, err
	}

	takeHistograms(recorders) // discards the latencies of the warm-up

	leader, err := j.leader(ctx)
	if err != nil {
		return nil, err
	}

	// The bench can kill only nodes that it has started. Without a victim, killLeader asks the user.
	var victim *Node
	for i := range j.target.Nodes {
		if n := &j.target.Nodes[i]; n.ID == leader && n.Kill != nil {
			victim = n
		}
	}

	// If the bench has started the brokers itself (Own), there is no operator to ask.
	if victim == nil && j.target.Own {
		return nil, errors.New("a failover needs several nodes; use --against dev3, or the context of a cluster")
	}

	killed := make(chan struct{})
	go func() {
		defer close(killed)
		j.killLeader(interrupted, victim, leader)
	}()

	took, err := j.publish(ctx, &phase{duration: j.o.Duration, messages: j.o.Messages})
	<-killed
	if err != nil {
		return nil, err
	}

	if victim == nil {
		// The user was asked to kill the leader. Without that, the longest gap would pass for a very fast failover.
		current, err := j.leader(ctx)
		if err != nil {
			return nil, err
		}
		if current == leader {
			return nil, fmt.Errorf("node %s is still the leader, so nothing was measured; kill it within "+
				"--duration", leader)
		}
	}

	// The next run needs the whole cluster again.
	if victim != nil && victim.Restart != nil {
		if err := victim.Restart(ctx); err != nil {
			return nil, err
		}
	}

	v, err := j.readBack(ctx, j.acknowledged())
	return &RunResult{Rows: []Row{j.failoverRow(takeHistograms(recorders), took)}, Verified: v}, err
}

// killLeader kills the leader after killAfter, or asks the user to do it.
func (j *job) killLeader(interrupted context.Context, victim *Node, leader string) {
	if !tick.Pause(interrupted, killAfter) {
		return
	}

	for _, p := range j.publishers {
		p.gap.ignoreBefore(time.Now())
	}

	if victim == nil {
		j.o.prompt("now kill the leader, %s (kill -9), within %v", leader, j.o.Duration-killAfter)
		return
	}

	j.o.progress("killing the leader, %s", leader)
	victim.Kill()
}

// failoverRow returns the figures.
func (j *job) failoverRow(h *hdrhistogram.Histogram, took time.Duration) Row {
	row := Row{Name: string(Failover), histograms: map[string]*hdrhistogram.Histogram{"publish": h}}
	most := time.Duration(0)
	least := j.publishers[0].gap.length()
	for _, p := range j.publishers {
		most = max(most, p.gap.length())
		least = min(least, p.gap.length())
	}

	row.Figures = append(row.Figures,
		Figure{"published", "messages", float64(h.TotalCount())},
		Figure{"publish rate", "messages/s", float64(h.TotalCount()) / took.Seconds()},
		Figure{"pause, slowest publisher", "ms", millis(int64(most))},
		Figure{"pause, fastest publisher", "ms", millis(int64(least))})
	row.Figures = append(row.Figures, latencyFigures("publish", h)...)
	return row
}

// leader returns the ID of the leader.
func (j *job) leader(ctx context.Context) (string, error) {
	info, err := admin.New(j.admin).Cluster().Status(ctx)
	if err != nil {
		return "", fmt.Errorf("find the leader: %w", err)
	}
	return info.Leader, nil
}

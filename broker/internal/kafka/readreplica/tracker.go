package readreplica

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	reportEvery    = 500 * time.Millisecond
	reportValidFor = 3 * reportEvery

	absentReportEvery = 2 * time.Second // for a node that takes no part, whose report never expires

	// A node gets new consumers while it has everything that was committed readyLag ago, and keeps them up to lagMax. Its
	// last good report expires between the two, so no leader sends a consumer to a node that returns it for its lag.
	readyLag = 2500 * time.Millisecond
	lagMax   = 5 * time.Second
)

// Settings are the operator's choices for one node. With the zero value, no consumer is sent to it.
type Settings struct {
	Zone   string // empty, or valid for CheckZone
	Spread bool   // Also redirect the consumers that the leader could serve as well.
}

// TakesPart reports whether consumers may be sent to the node.
func (s Settings) TakesPart() bool { return s != Settings{} }

// Options configure a Tracker.
type Options struct {
	Settings
	NodeID    string
	Replica   *cluster.Replica
	Authority *authz.Authority

	// Send gives a report to all other nodes. It must not block.
	Send func(*protocol.ReadReplica)

	// Unfit is called soon after this node has stopped being Fit, to wake the fetches that wait.
	Unfit func()
}

// Status is what this node knows of a node.
type Status struct {
	Known bool   // It has reported since this node started. Release 0.2.0 never does.
	Zone  string // from its last report, however old
	Ready bool   // Consumers may be sent there.
}

// report is the last word of another node.
type report struct {
	zone       string
	readyUntil time.Time
}

// Tracker knows the zone of each node, and which nodes are ready for consumers. It is safe for concurrent use.
type Tracker struct {
	options Options
	sending sync.Mutex // One report at a time, so that an older one cannot overtake a newer one.

	mu       sync.Mutex
	serving  bool              // Guarded by mu. See SetServing.
	caughtUp time.Time         // Guarded by mu. This node has applied all that was committed before this time.
	reports  map[string]report // Guarded by mu. By node.
}

// NewTracker makes a tracker. Run keeps it going.
func NewTracker(o Options) *Tracker { return &Tracker{options: o, reports: map[string]report{}} }

// Settings returns those of this node.
func (t *Tracker) Settings() Settings { return t.options.Settings }

// Run measures this node's lag and sends its reports, until ctx ends.
func (t *Tracker) Run(ctx context.Context) {
	if t.options.Replica.SingleNode() {
		return
	}

	var measuring sync.WaitGroup
	defer measuring.Wait()

	interval := absentReportEvery
	if t.options.TakesPart() {
		interval = reportEvery
		measuring.Go(func() { t.measureLoop(ctx) })
	}

	wasFit := false
	for range tick.Aligned(ctx, interval) {
		t.sendReport()

		fit := t.Fit()
		if wasFit && !fit {
			t.options.Unfit()
		}
		wasFit = fit
	}
}

// measureLoop advances caughtUp. It asks the leader, because a follower cannot tell a quiet log from entries that do
// not reach it.
func (t *Tracker) measureLoop(ctx context.Context) {
	for ctx.Err() == nil {
		asked := time.Now()
		index, err := t.options.Replica.ReadIndex(ctx)

		// The entry usually arrives during this pause. Waiting for it at once would make the leader send each commit index
		// separately, even if nobody reads here.
		tick.Pause(ctx, reportEvery)
		if err != nil || t.options.Replica.WaitApplied(ctx, index) != nil {
			continue
		}

		t.mu.Lock()
		t.caughtUp = asked
		t.mu.Unlock()
	}
}

// SetServing says that this node's Kafka port has opened, or is about to close. The other nodes are told at once.
func (t *Tracker) SetServing(serving bool) {
	t.mu.Lock()
	t.serving = serving
	t.mu.Unlock()

	t.sendReport()
}

func (t *Tracker) sendReport() {
	t.sending.Lock()
	defer t.sending.Unlock()

	ready := t.options.TakesPart() && t.isHealthy(readyLag)
	t.options.Send(&protocol.ReadReplica{Zone: t.options.Zone, Ready: ready})
}

// Fit reports whether this node may keep its consumers. A node that takes no part always may, because they have come
// of their own accord.
func (t *Tracker) Fit() bool { return !t.options.TakesPart() || t.isHealthy(lagMax) }

// isHealthy reports whether this node is a voter that serves Kafka clients, and is at most lag behind.
func (t *Tracker) isHealthy(lag time.Duration) bool {
	t.mu.Lock()
	serving := t.serving
	recent := time.Since(t.caughtUp) < lag
	t.mu.Unlock()

	o := &t.options
	acceptsClients := serving && o.Authority.Valid() && o.Authority.LeaderContext().Err() == nil
	return acceptsClients && (recent || o.Replica.IsLeader()) && t.votes(o.NodeID)
}

// votes also looks at the state, because a standby has its mark before raft takes its vote away.
func (t *Tracker) votes(node string) bool {
	replica := t.options.Replica
	return slices.Contains(replica.Voters(), node) && !replica.View().IsStandby(node)
}

// OnReport notes the report of another node. It ignores one with an invalid zone, which would reach all clients.
func (t *Tracker) OnReport(node string, m *protocol.ReadReplica) {
	if CheckZone(m.Zone) != nil {
		return
	}

	r := report{zone: m.Zone}
	if m.Ready {
		r.readyUntil = time.Now().Add(reportValidFor)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.reports[node] = r
}

// OnLinkEnded keeps consumers away from a node until its next report.
func (t *Tracker) OnLinkEnded(node string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if r, known := t.reports[node]; known {
		t.reports[node] = report{zone: r.zone}
	}
}

// Status returns what is known of a node. This node itself counts as ready while it is Fit.
func (t *Tracker) Status(node string) Status {
	if node == t.options.NodeID {
		return Status{Known: true, Zone: t.options.Zone, Ready: t.Fit()}
	}

	t.mu.Lock()
	r, known := t.reports[node]
	t.mu.Unlock()

	return Status{Known: known, Zone: r.zone, Ready: time.Now().Before(r.readyUntil) && t.votes(node)}
}

package cluster

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// figures are the metrics that are computed on demand.
type figures struct {
	g *Replica

	leads, term, applyLag, leaderContact, peerContact, peerLag, clockAhead, unerased, full *prometheus.Desc

	archiveAge, archiveGap, archiveFailing, oldKeys, removedKeys, unfenced *prometheus.Desc

	tierBytes, tierLocal, tierBacklog, tierFailing, tierFailures, tierDown, tierUp *prometheus.Desc
}

var _ prometheus.Collector = (*figures)(nil)

func newFigures(g *Replica) *figures {
	return &figures{g: g,
		leads: prometheus.NewDesc("waxwing_raft_leader", "1 while this node leads.", nil, nil),
		term: prometheus.NewDesc("waxwing_raft_term", "Term of the raft group: each election is a new one.",
			nil, nil),
		applyLag: prometheus.NewDesc("waxwing_raft_apply_lag_entries",
			"Entries that are committed, as far as this node knows, and not applied here.", nil, nil),
		leaderContact: prometheus.NewDesc("waxwing_raft_leader_contact_seconds",
			"Time since this node heard from the leader, or since its start; 0 on the leader.", nil, nil),
		peerContact: prometheus.NewDesc("waxwing_raft_peer_contact_seconds",
			"On the leader: time since a node has answered, or since the election.", []string{"peer"}, nil),
		peerLag: prometheus.NewDesc("waxwing_raft_peer_lag_entries",
			"On the leader: entries that a node did not have in its log when it last answered.", []string{"peer"}, nil),
		clockAhead: prometheus.NewDesc("waxwing_clock_ahead_seconds",
			"How far this node's clock is ahead of log time, on which the nodes agree; below 0 = behind.", nil, nil),
		full: prometheus.NewDesc("waxwing_storage_full", "1 while the disk is below its guard, and no more can be freed: "+
			"this node does not lead if another can, and alone it refuses publishes.", nil, nil),
		unerased: prometheus.NewDesc("waxwing_storage_unerased_seconds",
			"Time since the oldest deletion or expiry whose records may still be on this node's disk.", nil, nil),
		oldKeys: prometheus.NewDesc("waxwing_encryption_old_keys",
			"Keys besides the current one that this node's files need; unencrypted data counts as one.", nil, nil),
		removedKeys: prometheus.NewDesc("waxwing_encryption_removed_keys",
			"Keys that this node's files need, and that it is no longer given: it would not start.", nil, nil),
		unfenced: prometheus.NewDesc("waxwing_cluster_unfenced_ancestors",
			"Clusters that this one replaces, and that have not confirmed their fence.", nil, nil),
		archiveAge: prometheus.NewDesc("waxwing_archive_age_seconds",
			"On the leader: age of the newest state that the archive can restore; 0 while it lacks nothing.", nil, nil),
		archiveGap: prometheus.NewDesc("waxwing_archive_gap_end_seconds",
			"On the leader: Unix time at which the last gap in the archive ended, or now if it is open; 0 = none.", nil, nil),
		archiveFailing: prometheus.NewDesc("waxwing_archive_failing",
			"On the leader: 1 while uploading to the archive, or deleting from it, fails.", nil, nil),
		tierBytes: prometheus.NewDesc("waxwing_tier_bytes", "Records that only the bucket has.", nil, nil),
		tierLocal: prometheus.NewDesc("waxwing_tier_local_bytes", "Records of tiered topics on this disk.", nil, nil),
		tierBacklog: prometheus.NewDesc("waxwing_tier_backlog_bytes",
			"On the leader: local records that are due to move to the bucket.", nil, nil),
		tierFailing: prometheus.NewDesc("waxwing_tier_failing",
			"1 while this node cannot read, offload or sweep the tier.", nil, nil),
		tierFailures: prometheus.NewDesc("waxwing_tier_download_failures_total",
			"Downloads for readers that have failed.", nil, nil),
		tierDown: prometheus.NewDesc("waxwing_tier_downloaded_bytes_total", "Read from the tier.", nil, nil),
		tierUp:   prometheus.NewDesc("waxwing_tier_uploaded_bytes_total", "Written to the tier.", nil, nil),
	}
}

// Describe lists them.
func (f *figures) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{f.leads, f.term, f.applyLag, f.leaderContact, f.peerContact, f.peerLag,
		f.clockAhead, f.unerased, f.full, f.archiveAge, f.archiveGap, f.archiveFailing, f.oldKeys, f.removedKeys,
		f.unfenced, f.tierBytes, f.tierLocal, f.tierBacklog, f.tierFailing, f.tierFailures, f.tierDown, f.tierUp} {
		ch <- d
	}
}

// Collect looks them up, and leaves out those that this node does not know. There are none before raft has started.
func (f *figures) Collect(ch chan<- prometheus.Metric) {
	g := f.g
	if g.node.Running() == nil {
		return
	}

	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	status := g.Status()
	leads := g.node.IsLeader()
	gauge(f.term, float64(status.Term))
	gauge(f.leads, map[bool]float64{true: 1}[leads])
	gauge(f.full, map[bool]float64{true: 1}[g.reclaimer.Full()])
	old, removed := g.oldKeys()
	gauge(f.oldKeys, float64(old))
	gauge(f.removedKeys, float64(len(removed)))
	if status.Ready { // before, log time and the state are those of an old checkpoint
		gauge(f.clockAhead, float64(g.timeSync.OwnAheadMs())/1000)
		_, age, _ := g.eraser.Status()
		gauge(f.unerased, age.Seconds())
		f.collectTier(ch, status.Leader != "", leads)
	}

	if status.Ready && status.Leader != "" {
		gauge(f.unfenced, float64(len(unfenced(g.View()))))
	}

	if status.Leader != "" {
		committed := g.node.LastApplicable(g.node.CommitIndex())
		applied := g.fsm.applied()
		gauge(f.applyLag, float64(max(committed, applied)-applied))
	}

	if s := g.archiver.Status(); s != nil {
		gauge(f.archiveFailing, map[bool]float64{true: 1}[s.Error != ""])
		if leads && s.Restorable > 0 {
			gauge(f.archiveAge, float64(s.AgeMs)/1000)
		}
		if leads && s.GapOpen() {
			gauge(f.archiveGap, float64(g.clock.NowMs())/1000)
		} else if leads && s.Restorable > 0 {
			gauge(f.archiveGap, float64(max(s.GapTo.UnixMilli(), 0))/1000)
		}
	}

	followed := later(g.node.Raft().LastContact(), g.opened) // on a leader: shortly before it was elected
	if !leads {
		gauge(f.leaderContact, time.Since(followed).Seconds())
		return
	}

	gauge(f.leaderContact, 0)
	for _, s := range g.node.Servers() {
		if node := string(s.ID); node != g.options.NodeID && g.network.progress != nil {
			p := g.network.progress.Of(node)
			gauge(f.peerContact, time.Since(later(p.At, followed)).Seconds(), node)
			if p.Follows(status.Term, 0) {
				gauge(f.peerLag, float64(max(status.Last, p.Last)-p.Last), node)
			}
		}
	}
}

// collectTier asks no bucket. Without a leader, the state may be too old to say what the bucket has.
func (f *figures) collectTier(ch chan<- prometheus.Metric, hasLeader, leads bool) {
	g, s := f.g, f.g.TierStatus()
	if s == nil {
		return
	}

	send := func(d *prometheus.Desc, kind prometheus.ValueType, v uint64) {
		ch <- prometheus.MustNewConstMetric(d, kind, float64(v))
	}
	down, up := g.records.Store.Transferred()
	send(f.tierDown, prometheus.CounterValue, down)
	send(f.tierUp, prometheus.CounterValue, up)
	send(f.tierFailures, prometheus.CounterValue, g.records.Failures())
	send(f.tierFailing, prometheus.GaugeValue, map[bool]uint64{true: 1}[s.Error != ""])
	send(f.tierLocal, prometheus.GaugeValue, s.LocalBytes)
	if hasLeader {
		send(f.tierBytes, prometheus.GaugeValue, s.Bytes)
	}

	if leads && g.offloader != nil && !g.archiver.Halted() {
		send(f.tierBacklog, prometheus.GaugeValue, s.BacklogBytes)
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

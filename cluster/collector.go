package cluster

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// collector reports the metrics that are computed at each scrape.
type collector struct {
	replica *Replica

	leads, term, applyLag, lag, uncommitted, leaderContact, peerContact, peerLag *prometheus.Desc

	clockAhead, unerased, full, slow *prometheus.Desc

	archiveAge, archiveGap, archiveFailing, oldKeys, removedKeys, unfenced *prometheus.Desc

	tierBytes, tierLocal, tierBacklog, tierFailing, tierFailures, tierDown, tierUp *prometheus.Desc
}

var _ prometheus.Collector = (*collector)(nil)

func newCollector(replica *Replica) *collector {
	return &collector{replica: replica,
		leads: prometheus.NewDesc("waxwing_raft_leader", "1 while this node is the leader.", nil, nil),
		term: prometheus.NewDesc("waxwing_raft_term", "The Raft term, which increases with each election.",
			nil, nil),
		applyLag: prometheus.NewDesc("waxwing_raft_apply_lag_entries",
			"Committed entries that this node has not applied.", nil, nil),
		leaderContact: prometheus.NewDesc("waxwing_raft_leader_contact_seconds",
			"Time since the last leader contact, or since startup. 0 on the leader.", nil, nil),
		peerContact: prometheus.NewDesc("waxwing_raft_peer_contact_seconds",
			"On the leader, time since the peer last responded, or since the election.", []string{"peer"}, nil),
		peerLag: prometheus.NewDesc("waxwing_raft_peer_lag_entries",
			"On the leader, entries that the peer lacked at its last response.", []string{"peer"}, nil),
		uncommitted: prometheus.NewDesc("waxwing_raft_uncommitted_entries",
			"On the leader, entries that a majority has not yet stored.", nil, nil),
		clockAhead: prometheus.NewDesc("waxwing_clock_ahead_seconds",
			"Clock skew: this node's clock minus log time, on which a majority agrees.", nil, nil),
		full: prometheus.NewDesc("waxwing_storage_full",
			"1 while free space is below storage.guard_bytes and no more can be reclaimed.", nil, nil),
		slow: prometheus.NewDesc("waxwing_storage_slow",
			"1 while Raft log writes have averaged 100 ms or more for ten seconds or for most of a minute.", nil, nil),
		lag: prometheus.NewDesc("waxwing_raft_lag_seconds",
			"Replication lag: how long the oldest committed entry has waited to be applied here. It can be up to 2 s too low. "+
				"After a restart or partition, it counts from the first leader contact.", nil, nil),
		unerased: prometheus.NewDesc("waxwing_storage_unerased_seconds",
			"Time since the oldest deletion or expiry whose records may remain on this node's disk.", nil, nil),
		oldKeys: prometheus.NewDesc("waxwing_encryption_old_keys",
			"Keys other than the current one that this node's files need. Unencrypted data counts as one.", nil, nil),
		removedKeys: prometheus.NewDesc("waxwing_encryption_removed_keys",
			"Keys that this node's files need but its configuration lacks. Above 0, the node cannot restart.", nil, nil),
		unfenced: prometheus.NewDesc("waxwing_cluster_unfenced_ancestors",
			"Replaced clusters that have not confirmed their fence and may still accept writes.", nil, nil),
		archiveAge: prometheus.NewDesc("waxwing_archive_age_seconds",
			"On the leader, the age of the newest restorable state (the current RPO). 0 while the archive is complete. Absent "+
				"if nothing is restorable or the bucket has not been read yet.", nil, nil),
		archiveGap: prometheus.NewDesc("waxwing_archive_gap_end_seconds",
			"On the leader, the Unix time at which the last unrestorable period ended, or the current time while it lasts. 0 "+
				"if there is none within archive.keep.", nil, nil),
		archiveFailing: prometheus.NewDesc("waxwing_archive_failing",
			"1 while archive uploads or deletions fail, or a voter's settings differ. Reported by the leader, or by other "+
				"archiving nodes if the leader has no archive.", nil, nil),
		tierBytes: prometheus.NewDesc("waxwing_tier_bytes",
			"Size of the records that exist only in the bucket. It excludes the archive and deleted records.", nil, nil),
		tierLocal: prometheus.NewDesc("waxwing_tier_local_bytes",
			"Size of tiered topics on this node's disk.", nil, nil),
		tierBacklog: prometheus.NewDesc("waxwing_tier_backlog_bytes",
			"On the leader, the size of local records that are due to move to the bucket.", nil, nil),
		tierFailing: prometheus.NewDesc("waxwing_tier_failing",
			"1 while this node cannot find or read tiered storage, for a minute after a failed download, and on the leader "+
				"while uploads or deletions fail or are stopped.", nil, nil),
		tierFailures: prometheus.NewDesc("waxwing_tier_download_failures_total",
			"Failed downloads for readers.", nil, nil),
		tierDown: prometheus.NewDesc("waxwing_tier_downloaded_bytes_total",
			"Bytes downloaded from tiered storage. The leader downloads each upload once to verify it.", nil, nil),
		tierUp: prometheus.NewDesc("waxwing_tier_uploaded_bytes_total",
			"Bytes uploaded to tiered storage.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.leads, c.term, c.applyLag, c.lag, c.leaderContact, c.peerContact, c.peerLag,
		c.uncommitted, c.clockAhead, c.unerased, c.full, c.archiveAge, c.archiveGap, c.archiveFailing, c.oldKeys,
		c.removedKeys, c.slow, c.unfenced, c.tierBytes, c.tierLocal, c.tierBacklog, c.tierFailing, c.tierFailures,
		c.tierDown, c.tierUp} {
		ch <- d
	}
}

// Collect implements prometheus.Collector. It omits a metric whose value this node does not know, because a zero would
// look like a measurement. It reports nothing before raft has started.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	replica := c.replica
	if replica.node.Running() == nil {
		return
	}

	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}

	status := replica.Status()
	leads := replica.node.IsLeader()
	gauge(c.term, float64(status.Term))
	gauge(c.leads, float64(oneIf(leads)))
	gauge(c.full, float64(oneIf(replica.reclaimer.Full())))
	gauge(c.slow, float64(oneIf(replica.node.Appends().Latency().SlowWrite() > 0)))
	gauge(c.lag, replica.reads.Lag().Seconds())

	old, removed := replica.oldKeys()
	gauge(c.oldKeys, float64(old))
	gauge(c.removedKeys, float64(len(removed)))

	// Until the node is ready, log time and the state are those of an old checkpoint.
	if status.Ready {
		gauge(c.clockAhead, float64(replica.timeSync.OwnAheadMs())/1000)
		_, age, _ := replica.eraser.Status()
		gauge(c.unerased, age.Seconds())
		c.collectTier(ch, status.Leader != "", leads)
	}

	if status.Ready && status.Leader != "" {
		gauge(c.unfenced, float64(len(unfenced(replica.View()))))
	}

	if leads {
		gauge(c.uncommitted, float64(status.Last-min(replica.node.CommitIndex(), status.Last)))
	}

	if status.Leader != "" {
		committed := replica.node.LastApplicable(replica.node.CommitIndex())
		applied := replica.fsm.applied()
		gauge(c.applyLag, float64(max(committed, applied)-applied))
	}

	if s := replica.archiver.Status(); s != nil {
		gauge(c.archiveFailing, float64(oneIf(s.Error != "")))
		if leads && s.Restorable > 0 {
			gauge(c.archiveAge, float64(s.AgeMs)/1000)
		}
		if leads && s.GapOpen() {
			gauge(c.archiveGap, float64(replica.clock.NowMs())/1000)
		} else if leads && s.Restorable > 0 {
			gauge(c.archiveGap, float64(max(s.GapTo.UnixMilli(), 0))/1000)
		}
	}

	// On a leader, the last contact with a leader was shortly before its own election. Below, that time stands in for
	// peers that have not answered since.
	followed := later(replica.node.Raft().LastContact(), replica.opened)
	if !leads {
		gauge(c.leaderContact, time.Since(followed).Seconds())
		return
	}

	gauge(c.leaderContact, 0)
	for _, s := range replica.node.Servers() {
		if node := string(s.ID); node != replica.options.NodeID && replica.network.progress != nil {
			p := replica.network.progress.Of(node)
			gauge(c.peerContact, time.Since(later(p.At, followed)).Seconds(), node)
			if p.Follows(status.Term, 0) {
				gauge(c.peerLag, float64(max(status.Last, p.Last)-p.Last), node)
			}
		}
	}
}

// collectTier reports the metrics of tiering, without a request to the bucket. It omits the tier's size while there is
// no leader, because the state may then be outdated.
func (c *collector) collectTier(ch chan<- prometheus.Metric, hasLeader, leads bool) {
	replica, s := c.replica, c.replica.TierStatus()
	if s == nil {
		return
	}

	send := func(d *prometheus.Desc, kind prometheus.ValueType, v uint64) {
		ch <- prometheus.MustNewConstMetric(d, kind, float64(v))
	}

	down, up := replica.records.Store.Transferred()
	send(c.tierDown, prometheus.CounterValue, down)
	send(c.tierUp, prometheus.CounterValue, up)
	send(c.tierFailures, prometheus.CounterValue, replica.records.Failures())
	send(c.tierFailing, prometheus.GaugeValue, oneIf(s.Error != ""))
	send(c.tierLocal, prometheus.GaugeValue, s.LocalBytes)
	if hasLeader {
		send(c.tierBytes, prometheus.GaugeValue, s.Bytes)
	}

	if leads && replica.offloader != nil && !replica.archiver.Halted() {
		send(c.tierBacklog, prometheus.GaugeValue, s.BacklogBytes)
	}
}

// oneIf converts a condition to the value of a gauge.
func oneIf(condition bool) uint64 {
	if condition {
		return 1
	}
	return 0
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

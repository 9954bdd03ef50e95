package group

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	groupSeries = 4_000      // how many groups get series of their own
	otherGroups = "(others)" // the label for the sum of all other groups, and for a Kafka group with that ID
)

// groupMetrics reads the state of groups on each scrape and, on the leader, their leases.
type groupMetrics struct {
	coordinators *Coordinators

	pending, age, inFlight, retries, dead, lost, expired, trouble, times *prometheus.Desc
}

// groupFigures are the values of one label.
type groupFigures struct {
	pending, inFlight, retries, dead, lost uint64
	expired                                uint64
	times                                  settleTimes
	ageMs                                  int64 // the age of the oldest pending record
	hasAge                                 bool  // whether the time of a pending record was read
	leftOut                                bool  // whether the scrape had too few steps for the group

	troubles map[protocol.TroubleKind]int // how many of the groups have each; only on the leader
}

// Collector exports the state of all groups to Prometheus.
func (c *Coordinators) Collector() prometheus.Collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return &groupMetrics{coordinators: c,
		pending: desc("waxwing_group_pending_records",
			"Consumer lag: readable records that the group has not finished. Beyond the first 32 KiB of a partition's "+
				"backlog, expired and filtered records also count.", "group"),
		age: desc("waxwing_group_lag_seconds",
			"Age of the group's oldest pending record, or 0 if there is none.", "group"),
		inFlight: desc("waxwing_group_in_flight_records",
			"On the leader, records that the group's members hold.", "group"),
		retries: desc("waxwing_group_redeliveries_total", "Failed deliveries.", "group"),
		dead:    desc("waxwing_group_dead_records_total", "Records that became dead.", "group"),
		lost: desc("waxwing_group_lost_records_total",
			"Records deleted before the group finished them, including a queue's dead records whose dead letters were "+
				"deleted. The leader adds started records that it erased after their TTL. For a Kafka group, deleted records "+
				"beyond its committed offsets.", "group"),
		expired: desc("waxwing_group_expired_records_total",
			"Records skipped because their TTL ended before they were started.", "group"),
		trouble: desc("waxwing_group_trouble",
			"On the leader, 1 while the group has this health issue. For (others), the number of such "+
				"groups.", "group", "trouble"),
		times: desc("waxwing_group_settle_seconds",
			"On the leader, a histogram of the time from a settlement to its commit. Reported for active groups.", "group")}
}

// Describe implements prometheus.Collector.
func (m *groupMetrics) Describe(ch chan<- *prometheus.Desc) {
	all := []*prometheus.Desc{m.pending, m.age, m.inFlight, m.retries, m.dead, m.lost, m.expired, m.trouble, m.times}
	for _, d := range all {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *groupMetrics) Collect(ch chan<- prometheus.Metric) {
	_, leads := m.coordinators.options.Replica.Leader()
	for label, f := range m.figures(leads) {
		if leads {
			ch <- prometheus.MustNewConstMetric(m.inFlight, prometheus.GaugeValue, float64(f.inFlight), label)
		}
		if leads && f.times.count > 0 { // Otherwise the buckets would be half of an idle group's series.
			ch <- prometheus.MustNewConstHistogram(m.times, f.times.count, f.times.seconds, f.times.cumulated(), label)
		}
		if f.leftOut {
			continue // A partial sum would be misleading.
		}

		ch <- prometheus.MustNewConstMetric(m.pending, prometheus.GaugeValue, float64(f.pending), label)
		ch <- prometheus.MustNewConstMetric(m.retries, prometheus.CounterValue, float64(f.retries), label)
		ch <- prometheus.MustNewConstMetric(m.dead, prometheus.CounterValue, float64(f.dead), label)
		ch <- prometheus.MustNewConstMetric(m.lost, prometheus.CounterValue, float64(f.lost), label)
		ch <- prometheus.MustNewConstMetric(m.expired, prometheus.CounterValue, float64(f.expired), label)
		if f.pending == 0 || f.hasAge {
			ch <- prometheus.MustNewConstMetric(m.age, prometheus.GaugeValue, float64(f.ageMs)/1000, label)
		}

		if leads {
			for _, kind := range protocol.TroubleKinds() {
				count := float64(f.troubles[kind])
				ch <- prometheus.MustNewConstMetric(m.trouble, prometheus.GaugeValue, count, label, string(kind))
			}
		}
	}
}

// figures returns the values of all groups, by label.
func (m *groupMetrics) figures(leads bool) map[string]*groupFigures {
	view := m.coordinators.options.Replica.View()
	reader := m.coordinators.LagReader(view)
	reader.ManyGroups = true
	s := newScrape(reader)
	s.measure()

	for _, g := range s.measured {
		g.figures.addLag(g.lag, s.nowMs)
		g.figures.lost += m.lostBy(g)
	}
	if leads {
		m.addTroubles(view, s.measured)
	}

	m.coordinators.mu.Lock()
	coordinators := slices.Collect(maps.Values(m.coordinators.byGroup))
	m.coordinators.mu.Unlock()

	for _, coord := range coordinators {
		if g, exists := view.Group(coord.name); !exists || g.ID != coord.id {
			continue
		}

		f := cmp.Or(s.figures[string(coord.name)], s.figures[otherGroups])
		coord.mu.Lock()
		f.inFlight += uint64(coord.table.InFlight())
		f.times.add(&coord.times)
		coord.mu.Unlock()
	}

	return s.figures
}

// lostBy returns how many records a group has lost. For a Kafka group, the count falls to 0 with its next commit.
func (m *groupMetrics) lostBy(g *measuredGroup) uint64 {
	if g.Kafka != nil {
		return g.lag.Lost
	}
	return g.lag.Lost + m.coordinators.options.Replica.ErasedJobs()[g.Native.ID].Total
}

// addTroubles judges the groups for an observer, who may see everything.
func (m *groupMetrics) addTroubles(view *state.View, groups []*measuredGroup) {
	var ids []uint64
	for _, g := range groups {
		if g.Native != nil {
			ids = append(ids, uint64(g.Native.ID))
		}
	}

	// If this node has just stopped leading, the troubles that need the counts are left out.
	leases, _ := m.coordinators.CountLeases(context.Background(), ids)
	observer := DeadViewer{SeesWork: func(topic.Name) bool { return true }, SeesAllWork: true, SeesDeadLetters: true}

	for _, g := range groups {
		facts := &Facts{Group: g.Any, Lag: g.lag, Leases: leases, SeesAllWork: true, SeesDeadLetters: true}
		if g.Native != nil {
			facts.Dead = CountDead(view, g.Native, observer).All
		}

		if g.figures.troubles == nil {
			g.figures.troubles = map[protocol.TroubleKind]int{}
		}
		for _, trouble := range m.coordinators.Troubles(view, facts) {
			g.figures.troubles[trouble.Kind]++
		}
	}
}

func (f *groupFigures) addLag(lag Lag, nowMs int64) {
	f.pending += lag.Records
	if lag.OldestMs != 0 {
		f.ageMs = max(f.ageMs, nowMs-lag.OldestMs)
		f.hasAge = true
	}
}

// settleBounds are the bounds of the histogram, in seconds.
var settleBounds = [...]float64{0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5}

// settleTimes is a histogram of how long settlements took.
type settleTimes struct {
	count   uint64
	seconds float64
	upTo    [len(settleBounds)]uint64 // per bound, not cumulative
}

func (t *settleTimes) observe(d time.Duration) {
	t.count++
	t.seconds += d.Seconds()
	if i, _ := slices.BinarySearch(settleBounds[:], d.Seconds()); i < len(t.upTo) {
		t.upTo[i]++
	}
}

func (t *settleTimes) add(o *settleTimes) {
	t.count += o.count
	t.seconds += o.seconds
	for i, n := range o.upTo {
		t.upTo[i] += n
	}
}

func (t *settleTimes) cumulated() map[float64]uint64 {
	buckets := make(map[float64]uint64, len(settleBounds))
	sum := uint64(0)
	for i, n := range t.upTo {
		sum += n
		buckets[settleBounds[i]] = sum
	}
	return buckets
}

package group

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/broker/internal/activity"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	groupSeries     = 100        // groups with series of their own: the oldest ones
	otherGroups     = "(others)" // the label of the rest together; no group can have that name
	groupPartitions = 100_000    // read per scrape; further groups are left out
)

// groupMetrics reads the state of groups on each scrape and, on the leader, their leases.
type groupMetrics struct {
	c                                       *Coordinators
	pending, inFlight, retries, dead, times *prometheus.Desc
}

// groupFigures are the values of one label.
type groupFigures struct {
	pending, inFlight, retries, dead uint64
	times                            settleTimes
}

// Collector exports the state of all groups to Prometheus.
func (c *Coordinators) Collector() prometheus.Collector {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("waxwing_group_"+name, help, []string{"group"}, nil)
	}
	return &groupMetrics{c, desc("pending_records", "Records that a group has not settled."),
		desc("in_flight_records", "Records that members of a group hold; on the leader."),
		desc("redeliveries_total", "Deliveries of a group that failed."),
		desc("dead_records_total", "Records of a group that nobody could handle."),
		desc("settle_seconds", "Time from a settlement to its place in the log; on the leader.")}
}

// Describe implements prometheus.Collector.
func (m *groupMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.pending, m.inFlight, m.retries, m.dead, m.times} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *groupMetrics) Collect(ch chan<- prometheus.Metric) {
	for label, f := range m.figures() {
		ch <- prometheus.MustNewConstMetric(m.pending, prometheus.GaugeValue, float64(f.pending), label)
		ch <- prometheus.MustNewConstMetric(m.inFlight, prometheus.GaugeValue, float64(f.inFlight), label)
		ch <- prometheus.MustNewConstMetric(m.retries, prometheus.CounterValue, float64(f.retries), label)
		ch <- prometheus.MustNewConstMetric(m.dead, prometheus.CounterValue, float64(f.dead), label)
		ch <- prometheus.MustNewConstHistogram(m.times, f.times.count, f.times.seconds, f.times.cumulated(), label)
	}
}

// figures returns the values of all groups, by label.
func (m *groupMetrics) figures() map[string]*groupFigures {
	view := m.c.options.Replica.View()
	groups := slices.SortedFunc(view.Groups(""), func(a, b *state.Group) int { return cmp.Compare(a.ID, b.ID) })
	m.c.mu.Lock()
	tables := maps.Clone(m.c.byGroup)
	m.c.mu.Unlock()
	figures, left := map[string]*groupFigures{otherGroups: {}}, groupPartitions
	for i, g := range groups {
		f := figures[otherGroups]
		if i < groupSeries {
			f = &groupFigures{}
			figures[string(g.Name)] = f
		}
		f.positions(view, g, &left)
		if l := tables[g.ID]; l != nil {
			l.mu.Lock()
			f.inFlight += uint64(l.table.InFlight())
			f.times.add(&l.times)
			l.mu.Unlock()
		}
	}
	addKafkaGroups(view, figures)
	return figures
}

// addKafkaGroups adds the lag of Kafka groups. They get the series that native groups have left, by name.
func addKafkaGroups(view *state.View, figures map[string]*groupFigures) {
	meter := activity.LagMeter{View: view, Include: func(topic.Name) bool { return true }}
	for g := range view.KafkaGroups("") {
		if lag, _ := meter.KafkaLag(g); len(figures) <= groupSeries {
			figures[string(g.Name)] = &groupFigures{pending: lag}
		} else {
			figures[otherGroups].pending += lag
		}
	}
}

// positions adds the positions from the state until the budget left is used up.
func (f *groupFigures) positions(view *state.View, g *state.Group, left *int) {
	view.TopicsOf(&g.Spec, func(t *state.Topic) bool {
		for _, id := range t.Partitions {
			if *left--; *left < 0 {
				return false
			}
			part, _ := view.Partition(id)
			if c, ok := view.Cursor(g.ID, id); ok {
				f.pending += c.Pending(part.Next)
				f.retries += c.Retries
				f.dead += c.Dead
			}
		}
		return true
	})
}

// settleBounds are the bounds of the histogram, in seconds.
var settleBounds = [...]float64{0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5}

// settleTimes is how long settlements took.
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
	buckets, sum := make(map[float64]uint64, len(settleBounds)), uint64(0)
	for i, n := range t.upTo {
		sum += n
		buckets[settleBounds[i]] = sum
	}
	return buckets
}

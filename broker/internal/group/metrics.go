package group

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/state"
)

const (
	groupSeries     = 100        // how many groups get series of their own, oldest first
	otherGroups     = "(others)" // the label for the sum of all other groups, and for a Kafka group with that ID
	groupPartitions = 100_000    // how many partitions one scrape looks at; further groups are left out
)

// groupMetrics reads the state of groups on each scrape and, on the leader, their leases.
type groupMetrics struct {
	coordinators *Coordinators

	pending, age, inFlight, retries, dead, times *prometheus.Desc
}

// groupFigures are the values of one label.
type groupFigures struct {
	pending, inFlight, retries, dead uint64
	times                            settleTimes
	ageMs                            int64 // the age of the oldest pending record
	hasAge                           bool  // whether the time of a pending record was read
	leftOut                          bool  // whether the scrape has left out some partitions
}

// scrape collects the positions of groups, to measure their lag.
type scrape struct {
	*LagReader
	left      int      // how many more positions the scrape may look at
	positions []func() // each adds one lag to its figures
}

// Collector exports the state of all groups to Prometheus.
func (c *Coordinators) Collector() prometheus.Collector {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("waxwing_group_"+name, help, []string{"group"}, nil)
	}
	return &groupMetrics{coordinators: c,
		pending:  desc("pending_records", "Readable records that a group has not settled."),
		age:      desc("lag_seconds", "Age of the oldest record that a group has not settled; 0 if there is none."),
		inFlight: desc("in_flight_records", "Records that members of a group hold; on the leader."),
		retries:  desc("redeliveries_total", "Deliveries of a group that failed."),
		dead:     desc("dead_records_total", "Records of a group that nobody could handle."),
		times:    desc("settle_seconds", "Time from a settlement to its place in the log; on the leader.")}
}

// Describe implements prometheus.Collector.
func (m *groupMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.pending, m.age, m.inFlight, m.retries, m.dead, m.times} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *groupMetrics) Collect(ch chan<- prometheus.Metric) {
	_, leads := m.coordinators.options.Replica.Leader()
	for label, f := range m.figures() {
		if leads {
			ch <- prometheus.MustNewConstMetric(m.inFlight, prometheus.GaugeValue, float64(f.inFlight), label)
			ch <- prometheus.MustNewConstHistogram(m.times, f.times.count, f.times.seconds, f.times.cumulated(), label)
		}
		if f.leftOut {
			continue // A partial sum would be misleading.
		}

		ch <- prometheus.MustNewConstMetric(m.pending, prometheus.GaugeValue, float64(f.pending), label)
		ch <- prometheus.MustNewConstMetric(m.retries, prometheus.CounterValue, float64(f.retries), label)
		ch <- prometheus.MustNewConstMetric(m.dead, prometheus.CounterValue, float64(f.dead), label)
		if f.pending == 0 || f.hasAge {
			ch <- prometheus.MustNewConstMetric(m.age, prometheus.GaugeValue, float64(f.ageMs)/1000, label)
		}
	}
}

// figures returns the values of all groups, by label. The oldest groups get labels of their own and the rest share one,
// which bounds the number of series.
func (m *groupMetrics) figures() map[string]*groupFigures {
	view := m.coordinators.options.Replica.View()
	groups := slices.SortedFunc(view.Groups(""), func(a, b *state.Group) int { return cmp.Compare(a.ID, b.ID) })

	m.coordinators.mu.Lock()
	coordinators := maps.Clone(m.coordinators.byGroup)
	m.coordinators.mu.Unlock()

	figures := map[string]*groupFigures{otherGroups: {}}
	s := &scrape{LagReader: m.coordinators.LagReader(view), left: groupPartitions}
	for i, g := range groups {
		f := figures[otherGroups]
		if i < groupSeries {
			f = &groupFigures{}
			figures[string(g.Name)] = f
		}

		s.addGroup(f, g)
		if coord := coordinators[g.ID]; coord != nil {
			coord.mu.Lock()
			f.inFlight += uint64(coord.table.InFlight())
			f.times.add(&coord.times)
			coord.mu.Unlock()
		}
	}

	s.addKafkaGroups(figures)

	// A scrape has a limited number of reads. The random order keeps the same groups from using them up every time.
	for _, i := range rand.Perm(len(s.positions)) {
		s.positions[i]()
	}
	return figures
}

// addKafkaGroups adds the lag of Kafka groups. In the order of their names, they get the series that native groups have
// left over.
func (s *scrape) addKafkaGroups(figures map[string]*groupFigures) {
	for g := range s.view.KafkaGroups("") {
		f := figures[otherGroups]
		if len(figures) <= groupSeries && g.Name != otherGroups {
			f = &groupFigures{}
			figures[string(g.Name)] = f
		}

		for o := range s.view.KafkaPositions(g) {
			s.left--
			if s.left < 0 {
				f.leftOut = true
				break
			}
			s.positions = append(s.positions, func() { f.addLag(s.Kafka(o), s.nowMs) })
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

// addGroup adds the positions of a native group.
func (s *scrape) addGroup(f *groupFigures, g *state.Group) {
	s.view.TopicsOf(&g.Spec, func(t *state.Topic) bool {
		for _, id := range t.Partitions {
			s.left--
			if s.left < 0 {
				f.leftOut = true
				return false
			}

			if c, ok := s.view.Cursor(g.ID, id); ok {
				s.positions = append(s.positions, func() { f.addLag(s.Native(g, id), s.nowMs) })
				f.retries += c.Retries
				f.dead += c.Dead
			}
		}
		return true
	})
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

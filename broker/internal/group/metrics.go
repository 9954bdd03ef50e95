package group

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	groupSeries     = 100        // groups with series of their own: the oldest ones
	otherGroups     = "(others)" // the label of the rest together, and of a Kafka group with that id
	groupPartitions = 100_000    // read per scrape; further groups are left out
)

// groupMetrics reads the state of groups on each scrape and, on the leader, their leases.
type groupMetrics struct {
	c *Coordinators

	pending, age, inFlight, retries, dead, times *prometheus.Desc

	appended appendTimes
}

// groupFigures are the values of one label.
type groupFigures struct {
	pending, inFlight, retries, dead uint64
	times                            settleTimes
	backlogs                         []backlog
	ageMs                            int64 // of the oldest backlog
}

// Collector exports the state of all groups to Prometheus.
func (c *Coordinators) Collector() prometheus.Collector {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("waxwing_group_"+name, help, []string{"group"}, nil)
	}
	return &groupMetrics{c: c, pending: desc("pending_records", "Records that a group has not settled."),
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
	for label, f := range m.figures() {
		ch <- prometheus.MustNewConstMetric(m.pending, prometheus.GaugeValue, float64(f.pending), label)
		ch <- prometheus.MustNewConstMetric(m.age, prometheus.GaugeValue, float64(f.ageMs)/1000, label)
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
	addKafkaGroups(view, figures, &left)
	m.addAges(figures)
	return figures
}

// addAges sets the age of each label's oldest backlog.
func (m *groupMetrics) addAges(figures map[string]*groupFigures) {
	times := map[backlog]int64{}
	for _, f := range figures {
		for _, b := range f.backlogs {
			times[b] = 0
		}
	}
	m.appended.fill(m.c.options.Store, times)
	nowMs := m.c.options.Replica.LogTimeMs()
	for _, f := range figures {
		for _, b := range f.backlogs {
			if times[b] != 0 {
				f.ageMs = max(f.ageMs, nowMs-times[b])
			}
		}
	}
}

// addKafkaGroups adds the lag of Kafka groups. They get the series that native groups have left, by name.
func addKafkaGroups(view *state.View, figures map[string]*groupFigures, left *int) {
	for g := range view.KafkaGroups("") {
		f := figures[otherGroups]
		if len(figures) <= groupSeries && g.Name != otherGroups {
			f = &groupFigures{}
			figures[string(g.Name)] = f
		}
		for o := range g.Offsets() {
			if *left--; *left < 0 {
				break
			}
			part, _ := view.Partition(o.Partition)
			f.addLag(o.Lag(&part), &part, o.Offset)
		}
	}
}

// addLag adds the records of a partition that a group has not settled. It has settled all below floor.
func (f *groupFigures) addLag(records uint64, p *state.Partition, floor topic.Offset) {
	f.pending += records
	if floor = max(floor, p.Low); records > 0 && floor < p.Next {
		f.backlogs = append(f.backlogs, backlog{p.ID, floor})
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
				f.addLag(c.Pending(part.Next), &part, c.AckFloor)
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

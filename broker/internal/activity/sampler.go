package activity

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	interval   = 5 * time.Second
	samplesMax = int(15*time.Minute/interval) + 1
)

// Sample holds the totals of one interval.
type Sample struct {
	Time time.Time
	In   float64 // records per second that the cluster appended
	Out  float64 // records per second that this node delivered
	Lag  uint64  // the total lag of as many groups as one LagMeter can measure
}

// Report is the recent activity. Nobody may change what it refers to.
type Report struct {
	History []Sample               // the oldest first
	Rates   map[topic.Name]float64 // records per second in the last interval, without idle topics
	Bytes   map[topic.Name]uint64  // stored bytes per second, likewise
}

// Sampler makes reports. The zero value is ready.
type Sampler struct {
	Delivered atomic.Int64 // records since the last sample; sessions add to it

	report atomic.Pointer[Report]
	lag    group.Lag // Owned by Run. The last sum over all groups.
}

// Report returns the latest report.
func (s *Sampler) Report() Report {
	if r := s.report.Load(); r != nil {
		return *r
	}
	return Report{}
}

// Run takes samples until ctx ends.
func (s *Sampler) Run(ctx context.Context, view func() *state.View, log *tier.Log, groups *group.Coordinators) {
	before, since := view(), time.Now()

	// Discard the bytes counted so far. They come from replaying the raft log, and are not traffic.
	before.Topics("", func(t *topicstate.Topic) bool {
		appended(log, t)
		return true
	})

	for range tick.Every(ctx, interval) {
		after, now := view(), time.Now()
		if seconds := now.Sub(since).Seconds(); seconds >= 1 { // after a pause, two ticks can come at once
			s.sample(log, groups, before, after, now, seconds)
			before, since = after, now
		}
	}
}

// sample publishes a new report, with a sample for the interval between two views.
func (s *Sampler) sample(log *tier.Log, groups *group.Coordinators, before, after *state.View, now time.Time,
	seconds float64) {
	history := s.Report().History
	next := &Report{}
	sample := Sample{Time: now, Out: float64(s.Delivered.Swap(0)) / seconds}

	// Measuring is costly. If nothing was applied, only a time to live can have changed the lag.
	hasChanged := len(history) == 0 || before.Applied() != after.Applied()
	if hasChanged || s.lag.Expires {
		s.lag = sampleGroups(after, groups)
	}
	sample.Lag = s.lag.Records

	if hasChanged {
		next.Rates = rates(log, before, after, seconds)
		next.Bytes = make(map[topic.Name]uint64, len(next.Rates))
		for name := range next.Rates {
			t, _ := after.Topic(name)
			next.Bytes[name] = uint64(math.Ceil(float64(appended(log, t)) / seconds))
		}
	}

	for _, rate := range next.Rates {
		sample.In += rate
	}

	// Appending does not touch the samples that earlier reports show.
	next.History = append(history[max(0, len(history)+1-samplesMax):], sample)
	s.report.Store(next)
}

func rates(log *tier.Log, before, after *state.View, seconds float64) map[topic.Name]float64 {
	rates := map[topic.Name]float64{}
	after.Topics("", func(t *topicstate.Topic) bool {
		// The records of a topic that has just been restored are not traffic, so discard their bytes.
		if after.Import(t.Name) != nil && before.FutureIncarnation(t.Incarnation) {
			appended(log, t)
			return true
		}

		for _, id := range t.Partitions {
			if added := after.NextOffset(id) - before.NextOffset(id); added > 0 {
				rates[t.Name] += float64(added) / seconds
			}
		}
		return true
	})
	return rates
}

// appended returns the bytes that a topic has got since the last call.
func appended(log *tier.Log, t *topicstate.Topic) (bytes uint64) {
	for _, id := range t.Partitions {
		bytes += log.DrainAppended(id)
	}
	return bytes
}

// sampleGroups returns the sum of the lags of all groups, and has their expired jobs skipped.
func sampleGroups(view *state.View, coordinators *group.Coordinators) (total group.Lag) {
	var groups []group.Any
	for g := range view.Groups("") {
		groups = append(groups, group.Any{Native: g})
	}
	for g := range view.KafkaGroups("") {
		groups = append(groups, group.Any{Kafka: g})
	}

	reader := coordinators.LagReader(view)
	meter := LagMeter{View: view, Reader: reader, Include: func(topic.Name) bool { return true }}
	for i, lag := range meter.LagsOf(groups) {
		total.Add(lag.Lag)
		if g := groups[i].Native; g != nil {
			coordinators.SkipExpiredJobs(reader, g, lag.Expired)
		}
	}
	return total
}

package session

import (
	"cmp"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/backlog"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
)

// fullQueuesMax limits the series of waxwing_queue_full_ratio, because tenants choose the names.
const fullQueuesMax = 100

var queueFullRatio = prometheus.NewDesc("waxwing_queue_full_ratio",
	"Fraction of max_records or max_bytes used by a queue's fullest partition. At 1, the queue rejects publishes. "+
		"Reported for the 100 fullest queues.",
	[]string{"topic"}, nil)

// fullQueueCollector reports how full the queues with limits are.
type fullQueueCollector struct{ node *Node }

// Describe implements prometheus.Collector.
func (fullQueueCollector) Describe(ch chan<- *prometheus.Desc) { ch <- queueFullRatio }

// Collect implements prometheus.Collector.
func (c fullQueueCollector) Collect(ch chan<- prometheus.Metric) {
	type queue struct {
		name    string
		percent uint32
	}

	var queues []queue
	c.node.Replica.View().Topics("", func(t *topicstate.Topic) bool {
		if backlog.HasLimit(t) {
			queues = append(queues, queue{string(t.Name), c.node.Backlog.FullPercent(t)})
		}
		return true
	})

	slices.SortStableFunc(queues, func(a, b queue) int { return cmp.Compare(b.percent, a.percent) })
	for _, q := range queues[:min(len(queues), fullQueuesMax)] {
		ch <- prometheus.MustNewConstMetric(queueFullRatio, prometheus.GaugeValue, float64(q.percent)/100, q.name)
	}
}

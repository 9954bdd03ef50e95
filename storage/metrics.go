package storage

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics are the log's counters.
type metrics struct {
	bytes, values prometheus.Counter
	coldReads     prometheus.Counter
	damaged       prometheus.Counter
	scrubbed      prometheus.Counter
	checks        prometheus.Counter
	seals         prometheus.Counter
	received      prometheus.Counter
	deleted       prometheus.Counter
	repaired      prometheus.Counter
	sealSeconds   prometheus.Histogram
	checkpoint    *prometheus.GaugeVec // absent until a segment is sealed
}

// newMetrics makes the metrics and registers them. r may be nil.
func newMetrics(r prometheus.Registerer, l *Log) metrics {
	auto := promauto.With(r)
	counter := func(name, help string) prometheus.Counter {
		return auto.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	gauge := func(name, help string, value func() float64) {
		auto.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}

	// Gauges are computed when they are scraped, so the log need not update them.
	gauge("waxwing_storage_tail_bytes", "Memory that holds the newest batches.",
		func() float64 { return float64(l.queue.tailBytes()) })
	gauge("waxwing_storage_queue_bytes", "Size of the batches waiting to be written to Badger.",
		func() float64 { return float64(l.queue.size()) })
	gauge("waxwing_storage_damaged_segments",
		"Sealed segments known to be corrupt. The node is not ready while there are any.",
		func() float64 { return float64(l.Scrubber.Status().Damaged) })
	gauge("waxwing_storage_scrub_oldest_seconds",
		"Time since the least recent segment check. Far above storage.scrub_interval, the scrub is too slow.",
		func() float64 { return l.Scrubber.Status().age().Seconds() })
	gauge("waxwing_storage_segments", "Segments on disk, including the active one.",
		func() float64 { return float64(len(l.set.segments())) })
	gauge("waxwing_storage_free_bytes", "Free disk space, less accepted bytes that are not yet written.",
		func() float64 { return float64(l.Space().Free) })
	gauge("waxwing_storage_guard_bytes", "Free space below which publishes are rejected (storage.guard_bytes).",
		func() float64 { return float64(l.Space().Guard) })

	return metrics{
		bytes:  counter("waxwing_storage_written_bytes_total", "Bytes written to Badger."),
		values: counter("waxwing_storage_written_values_total", "Values written to Badger."),
		coldReads: counter("waxwing_storage_cold_reads_total",
			"Reads that could not be served from memory."),
		damaged: counter("waxwing_storage_damaged_reads_total", "Reads that found corrupt or missing data."),
		scrubbed: counter("waxwing_storage_scrubbed_bytes_total",
			"Bytes of sealed segments that the scrub verified."),
		checks: counter("waxwing_storage_scrubbed_segments_total",
			"Sealed segments that the scrub verified."),
		seals: counter("waxwing_storage_sealed_segments_total", "Segments sealed."),
		received: counter("waxwing_storage_received_bytes_total",
			"Bytes of segments fetched from other nodes."),
		deleted: counter("waxwing_storage_deleted_segments_total",
			"Segments deleted because they were merged or had no readable records."),
		repaired: counter("waxwing_storage_repaired_segments_total",
			"Corrupt or missing segments replaced with copies from other nodes."),
		sealSeconds: auto.NewHistogram(prometheus.HistogramOpts{Name: "waxwing_storage_seal_seconds",
			Help:    "Time from a segment's rotation until it is verified and durable.",
			Buckets: prometheus.ExponentialBuckets(0.01, 2, 12)}),
		checkpoint: auto.NewGaugeVec(prometheus.GaugeOpts{Name: "waxwing_storage_checkpoint_bytes",
			Help: "Size of the replicated state in the last sealed segment. Absent until one is sealed."}, nil),
	}
}

func (m *metrics) written(size int) {
	m.bytes.Add(float64(size))
	m.values.Inc()
}

func (m *metrics) cold() { m.coldReads.Inc() }

func (m *metrics) sealed(_ *Summary, took time.Duration) {
	m.seals.Inc()
	m.sealSeconds.Observe(took.Seconds())
}

package bench

import (
	"context"
	"crypto/rand"
	"errors"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/waxwing-mq/waxwing/internal/tlsbench"
	"github.com/waxwing-mq/waxwing/protocol"
)

// handshakeCounts counts what the workers of a phase did.
type handshakeCounts struct {
	connections, resumed, resumedThere atomic.Uint64 // resumedThere: as the broker reports in WELCOME
	messages                           atomic.Uint64
	sent, received                     atomic.Int64
	recorder                           *recorder
	limits                             limitsReached
}

// handshakeWorker is a worker with one connection at a time.
type handshakeWorker struct {
	*handshakeRun
	mode     reuseMode
	dialer   *tlsbench.Dialer
	conn     *tlsbench.Connection // kept between messages with tlsbench.Conn
	producer tlsbench.Producer
	stream   uint32
	payloads *payloadSource
	turn     int
}

// measurement measures one mode, in one or several intervals.
type measurement struct {
	*handshakeRun
	mode          reuseMode
	workers       []*handshakeWorker
	got           *handshakeCounts
	took          time.Duration
	cost          phaseCost
	full, resumed uint64 // as the brokers' metrics count
}

// warmUp connects the workers and runs the warm-up.
func (r *handshakeRun) warmUp(ctx context.Context, w reuseMode) (*measurement, error) {
	l := &measurement{handshakeRun: r, mode: w, got: &handshakeCounts{recorder: newRecorder()}}
	var err error
	if l.workers, err = r.workers(w); err != nil {
		return nil, err
	}

	r.o.progress("%s: warm-up", w.name)
	warm := &handshakeCounts{recorder: newRecorder()}
	for _, s := range l.workers { // at least one each: it obtains the ticket, or the connection to keep
		if err := s.work(ctx, warm, time.Now()); err != nil {
			l.close()
			return nil, err
		}
	}

	if r.o.Warmup > 0 {
		if _, err := r.runWorkers(ctx, l.workers, warm, &phase{duration: r.o.Warmup}); err != nil {
			l.close()
			return nil, err
		}
	}
	return l, nil
}

func (m *measurement) close() {
	for _, s := range m.workers {
		if s.conn != nil {
			s.conn.Close()
		}
	}
}

// run measures one interval.
func (m *measurement) run(ctx context.Context, of int) error {
	usage, err := m.meter(ctx, m.mode)
	if err != nil {
		return err
	}

	full, resumed, err := m.counters(ctx, m.mode)
	if err != nil {
		return err
	}

	ph := &phase{duration: m.o.Duration / time.Duration(of), messages: (m.o.Messages + uint64(of) - 1) / uint64(of)}
	done := m.o.every(func() {
		m.o.progress("%s: %d connections, %d messages", m.mode.name, m.got.connections.Load(), m.got.messages.Load())
	})
	took, err := m.runWorkers(ctx, m.workers, m.got, ph)
	done()
	if err != nil {
		return err
	}

	cost, err := usage.stop(ctx)
	if err != nil {
		return err
	}

	fullAfter, resumedAfter, err := m.counters(ctx, m.mode)
	if err != nil {
		return err
	}

	m.took += took
	m.cost.client += cost.client
	m.cost.server += cost.server
	m.cost.known = cost.known
	m.full = m.full + fullAfter - full
	m.resumed = m.resumed + resumedAfter - resumed
	return nil
}

// meter returns the meter of the brokers or of the baseline server.
func (r *handshakeRun) meter(ctx context.Context, w reuseMode) (*meter, error) {
	if w.job == jobBaseline {
		t := *r.target
		t.Nodes = []Node{{ID: "baseline", Usage: r.baselineUsage}}
		return startMeter(ctx, &t)
	}
	return startMeter(ctx, r.target)
}

// counters returns the handshakes that all brokers have counted; zeros for the baseline, or if the metrics cannot be
// read.
func (r *handshakeRun) counters(ctx context.Context, w reuseMode) (full, resumed uint64, err error) {
	for _, n := range r.target.Nodes {
		if n.Handshakes == nil || w.job == jobBaseline {
			continue
		}
		f, re, err := n.Handshakes(ctx)
		if err != nil {
			return 0, 0, err
		}
		full, resumed = full+f, resumed+re
	}
	return full, resumed, nil
}

// workers creates one worker for each concurrent connection.
func (r *handshakeRun) workers(w reuseMode) ([]*handshakeWorker, error) {
	first, err := tlsbench.NewDialer(r.target.Client, w.kex, w.reuse == tlsbench.Ticket)
	if err != nil {
		return nil, err
	}

	var list []*handshakeWorker
	for n := range r.o.Conns {
		s := &handshakeWorker{handshakeRun: r, mode: w, dialer: first.Clone(), stream: uint32(r.streams),
			payloads: newPayloadSource(r.o.Seed, uint64(n), r.o), producer: tlsbench.Producer{Topic: r.topics[0]}}
		rand.Read(s.producer.ID[:]) // never fails
		r.streams++
		r.acked = append(r.acked, 0)
		list = append(list, s)
	}

	return list, nil
}

// runWorkers runs all workers for a phase.
func (r *handshakeRun) runWorkers(ctx context.Context, workers []*handshakeWorker, got *handshakeCounts,
	ph *phase) (time.Duration, error) {
	r.begin(ph, len(workers))
	errs := inParallel(workers, func(i int, s *handshakeWorker) error {
		t := ph.newPacer(i, len(workers))
		for due, ok := t.next(ctx); ok; due, ok = t.next(ctx) {
			if err := s.work(ctx, got, due); err != nil {
				ph.failed.Store(true)
				return err
			}
		}
		return nil
	})

	return time.Since(ph.begin), errors.Join(errs...)
}

// work connects if necessary and does the job of the mode once.
func (w *handshakeWorker) work(ctx context.Context, got *handshakeCounts, due time.Time) error {
	if w.mode.job == jobExchange {
		err := w.mode.kex.Exchange()
		got.connections.Add(1)
		got.recorder.record(time.Since(due))
		return err
	}

	var unsent []protocol.Message
	if w.mode.job == jobPublish {
		st := stamp{run: w.run, stream: w.stream, number: w.acked[w.stream], due: int64(due.Sub(w.epoch))}
		unsent = append(unsent, w.producer.Next(w.payloads.next(&st)))
	}

	l := w.conn
	if l == nil {
		var err error
		if l, err = w.connect(ctx, got, unsent); err != nil { // the record leaves with HELLO, as with client.DialPublish
			return err
		}

		unsent = nil
		if w.mode.reuse == tlsbench.Conn {
			w.conn = l
		} else {
			defer l.Close()
		}
	}

	if w.mode.job == jobPublish {
		if err := l.Publish(unsent...); err != nil {
			return err
		}
		if l.Throttled {
			got.limits.add(publishQuota)
		}
		w.acked[w.stream]++
		got.messages.Add(1)
	}

	got.recorder.record(time.Since(due))
	return nil
}

// connect opens the next connection and counts it.
func (w *handshakeWorker) connect(ctx context.Context, got *handshakeCounts,
	behind []protocol.Message) (l *tlsbench.Connection, err error) {
	addr := w.mode.servers[w.turn%len(w.mode.servers)]
	w.turn++
	if w.mode.job == jobBaseline {
		l, err = w.dialer.DialBaseline(ctx, addr)
	} else {
		l, err = dialWithinLimits(w.job, &got.limits, func() (*tlsbench.Connection, error) {
			return w.dialer.Dial(ctx, addr, behind...)
		})
	}

	if err != nil {
		return nil, err
	}

	got.connections.Add(1)
	got.sent.Add(l.Sent)
	got.received.Add(l.Received)
	if l.Resumed {
		got.resumed.Add(1)
	}
	if l.Welcome.Resumed {
		got.resumedThere.Add(1)
	}
	return l, nil
}

// row returns the figures of a mode. baseline is the baseline to compare with; nil = none.
func (m *measurement) row(baseline *measurement) Row {
	h := m.got.recorder.take()
	n := m.got.connections.Load()
	messages := m.got.messages.Load()
	row := Row{Name: m.mode.name, histograms: map[string]*hdrhistogram.Histogram{m.mode.name: h}}
	row.CappedBy = m.got.limits.list()
	add := func(name, unit string, value float64) { row.Figures = append(row.Figures, Figure{name, unit, value}) }
	if m.mode.job == jobPublish {
		add("published", "messages", float64(messages))
		add("message rate", "messages/s", float64(messages)/m.took.Seconds())
	}

	add("handshakes", "connections", float64(n))
	add("handshake rate", "handshakes/s", m.rate())
	row.Figures = append(row.Figures, latencyFigures("latency", h)...)
	if m.mode.job == jobExchange {
		add("CPU of client and server", "us/handshake", micros(m.cost.client, max(n, 1)))
		return row
	}
	if trip := m.target.ClientDelay; trip > 0 {
		add(roundTrips, "round trips", float64(h.ValueAtQuantile(50))/float64(trip))
	}

	per, unit := n, "us/handshake"
	if m.mode.reuse == tlsbench.Conn {
		per, unit = messages, "us/message"
	}

	switch {
	case per == 0:
	case m.target.OneProcess && m.mode.job != jobBaseline:
		add("CPU of client and server", unit, micros(m.cost.client, per))
	default:
		add("client CPU", unit, micros(m.cost.client, per))
		if m.cost.known {
			add("server CPU", unit, micros(m.cost.server, per))
		}
	}

	if n > 0 {
		add("bytes sent", "B/handshake", float64(m.got.sent.Load())/float64(n))
		add("bytes received", "B/handshake", float64(m.got.received.Load())/float64(n))
		row.Figures = append(row.Figures, m.shares(n)...)
	}

	if baseline != nil && baseline.got.connections.Load() > 0 && n > 0 {
		add(rateOfBare, "ratio", m.rate()/baseline.rate())
		if m.cost.known && !m.target.OneProcess && baseline.cost.server > 0 {
			add(cpuOfBare, "ratio", micros(m.cost.server, n)/micros(baseline.cost.server,
				baseline.got.connections.Load()))
		}
	}
	return row
}

// roundTrips is the median latency, divided by Target.ClientDelay.
const roundTrips = "round trips"

// Figures that compare with a plain crypto/tls server.
const (
	rateOfBare = "rate of bare TLS"
	cpuOfBare  = "server CPU of bare TLS"
)

// shares returns the share of resumed sessions, as reported by this side, by WELCOME and by the brokers' metrics.
func (m *measurement) shares(n uint64) []Figure {
	figures := []Figure{{"share resumed, client", "of 1", ratio(m.got.resumed.Load(), n)}}
	if m.mode.job == jobBaseline {
		return figures
	}
	figures = append(figures, Figure{"share resumed, WELCOME", "of 1", ratio(m.got.resumedThere.Load(), n)})
	if m.full+m.resumed > 0 {
		figures = append(figures, Figure{"share resumed, metrics", "of 1", ratio(m.resumed, m.full+m.resumed)},
			Figure{"full, metrics", "handshakes", float64(m.full)}, Figure{"resumed, metrics", "handshakes",
				float64(m.resumed)})
	}
	return figures
}

// rate returns connections per second.
func (m *measurement) rate() float64 { return float64(m.got.connections.Load()) / m.took.Seconds() }

// micros returns d divided by per, in microseconds.
func micros(d time.Duration, per uint64) float64 {
	return float64(d.Nanoseconds()) / 1e3 / float64(per)
}

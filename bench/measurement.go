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

func (l *measurement) close() {
	for _, s := range l.workers {
		if s.conn != nil {
			s.conn.Close()
		}
	}
}

// run measures one interval.
func (l *measurement) run(ctx context.Context, of int) error {
	usage, err := l.meter(ctx, l.mode)
	if err != nil {
		return err
	}
	full, resumed, err := l.counters(ctx, l.mode)
	if err != nil {
		return err
	}
	ph := &phase{duration: l.o.Duration / time.Duration(of), messages: (l.o.Messages + uint64(of) - 1) / uint64(of)}
	done := l.o.every(func() {
		l.o.progress("%s: %d connections, %d messages", l.mode.name, l.got.connections.Load(), l.got.messages.Load())
	})
	took, err := l.runWorkers(ctx, l.workers, l.got, ph)
	done()
	if err != nil {
		return err
	}
	cost, err := usage.stop(ctx)
	if err != nil {
		return err
	}
	fullAfter, resumedAfter, err := l.counters(ctx, l.mode)
	if err != nil {
		return err
	}
	l.took += took
	l.cost.client += cost.client
	l.cost.server += cost.server
	l.cost.known = cost.known
	l.full = l.full + fullAfter - full
	l.resumed = l.resumed + resumedAfter - resumed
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
func (s *handshakeWorker) work(ctx context.Context, got *handshakeCounts, due time.Time) error {
	if s.mode.job == jobExchange {
		err := s.mode.kex.Exchange()
		got.connections.Add(1)
		got.recorder.record(time.Since(due))
		return err
	}
	var unsent []protocol.Message
	if s.mode.job == jobPublish {
		st := stamp{run: s.run, stream: s.stream, number: s.acked[s.stream], due: int64(due.Sub(s.epoch))}
		unsent = append(unsent, s.producer.Next(s.payloads.next(&st)))
	}
	l := s.conn
	if l == nil {
		var err error
		if l, err = s.connect(ctx, got, unsent); err != nil { // the record leaves with HELLO, as with client.DialPublish
			return err
		}
		unsent = nil
		if s.mode.reuse == tlsbench.Conn {
			s.conn = l
		} else {
			defer l.Close()
		}
	}
	if s.mode.job == jobPublish {
		if err := l.Publish(unsent...); err != nil {
			return err
		}
		if l.Throttled {
			got.limits.add(publishQuota)
		}
		s.acked[s.stream]++
		got.messages.Add(1)
	}
	got.recorder.record(time.Since(due))
	return nil
}

// connect opens the next connection and counts it.
func (s *handshakeWorker) connect(ctx context.Context, got *handshakeCounts,
	behind []protocol.Message) (l *tlsbench.Connection, err error) {
	addr := s.mode.servers[s.turn%len(s.mode.servers)]
	s.turn++
	if s.mode.job == jobBaseline {
		l, err = s.dialer.DialBaseline(ctx, addr)
	} else {
		l, err = dialWithinLimits(s.job, &got.limits, func() (*tlsbench.Connection, error) {
			return s.dialer.Dial(ctx, addr, behind...)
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
func (l *measurement) row(baseline *measurement) Row {
	h := l.got.recorder.take()
	n := l.got.connections.Load()
	messages := l.got.messages.Load()
	row := Row{Name: l.mode.name, histograms: map[string]*hdrhistogram.Histogram{l.mode.name: h}}
	row.CappedBy = l.got.limits.list()
	add := func(name, unit string, value float64) { row.Figures = append(row.Figures, Figure{name, unit, value}) }
	if l.mode.job == jobPublish {
		add("published", "messages", float64(messages))
		add("message rate", "messages/s", float64(messages)/l.took.Seconds())
	}
	add("handshakes", "connections", float64(n))
	add("handshake rate", "handshakes/s", l.rate())
	row.Figures = append(row.Figures, latencyFigures("latency", h)...)
	if l.mode.job == jobExchange {
		add("CPU of client and server", "us/handshake", micros(l.cost.client, max(n, 1)))
		return row
	}
	if trip := l.target.ClientDelay; trip > 0 {
		add(roundTrips, "round trips", float64(h.ValueAtQuantile(50))/float64(trip))
	}
	per, unit := n, "us/handshake"
	if l.mode.reuse == tlsbench.Conn {
		per, unit = messages, "us/message"
	}
	switch {
	case per == 0:
	case l.target.OneProcess && l.mode.job != jobBaseline:
		add("CPU of client and server", unit, micros(l.cost.client, per))
	default:
		add("client CPU", unit, micros(l.cost.client, per))
		if l.cost.known {
			add("server CPU", unit, micros(l.cost.server, per))
		}
	}
	if n > 0 {
		add("bytes sent", "B/handshake", float64(l.got.sent.Load())/float64(n))
		add("bytes received", "B/handshake", float64(l.got.received.Load())/float64(n))
		row.Figures = append(row.Figures, l.shares(n)...)
	}
	if baseline != nil && baseline.got.connections.Load() > 0 && n > 0 {
		add(rateOfBare, "ratio", l.rate()/baseline.rate())
		if l.cost.known && !l.target.OneProcess && baseline.cost.server > 0 {
			add(cpuOfBare, "ratio", micros(l.cost.server, n)/micros(baseline.cost.server,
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
func (l *measurement) shares(n uint64) []Figure {
	figures := []Figure{{"share resumed, client", "of 1", ratio(l.got.resumed.Load(), n)}}
	if l.mode.job == jobBaseline {
		return figures
	}
	figures = append(figures, Figure{"share resumed, WELCOME", "of 1", ratio(l.got.resumedThere.Load(), n)})
	if l.full+l.resumed > 0 {
		figures = append(figures, Figure{"share resumed, metrics", "of 1", ratio(l.resumed, l.full+l.resumed)},
			Figure{"full, metrics", "handshakes", float64(l.full)}, Figure{"resumed, metrics", "handshakes",
				float64(l.resumed)})
	}
	return figures
}

// rate returns connections per second.
func (l *measurement) rate() float64 { return float64(l.got.connections.Load()) / l.took.Seconds() }

// micros returns d divided by per, in microseconds.
func micros(d time.Duration, per uint64) float64 {
	return float64(d.Nanoseconds()) / 1e3 / float64(per)
}

package bench

import (
	"context"
	"errors"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// flow is a scenario that publishes records and, except for Pub, delivers them to subscribers at the same time.
type flow struct {
	*job
	readers   []*reader
	workload  *groupWorkload // for E2E with a group: its members share one reader
	published []*recorder
	received  []*recorder
}

// runFlow publishes during the warm-up and the measured phase, and verifies what the subscribers received.
func runFlow(ctx context.Context, j *job, interrupted context.Context) (*RunResult, error) {
	f := &flow{job: j}
	if err := f.connect(ctx, interrupted); err != nil {
		return nil, errors.Join(err, f.closeReaders())
	}

	row, err := f.measure(ctx, interrupted)
	if err = errors.Join(err, f.closeReaders()); err != nil {
		return nil, err
	}

	if f.o.Scenario == Pub && f.o.MeasureReadBack {
		return f.measureReadBack(ctx, row)
	}

	v, err := f.verify(ctx)
	return &RunResult{Rows: []Row{row}, Verified: v}, err
}

// measureReadBack verifies the published records, and adds the rate of reading them to the row.
func (f *flow) measureReadBack(ctx context.Context, row Row) (*RunResult, error) {
	began := time.Now()
	records, bytes, v, err := f.readAll(ctx, f.clients[0], f.acknowledged())
	read := passTotals{records: records, bytes: bytes, took: time.Since(began)}

	row.Figures = append(row.Figures, read.figures("read", "read")...)
	return &RunResult{Rows: []Row{row}, Verified: v}, err
}

// connect connects the publishers, and then the subscribers, whose verifiers need the number of the publishers'
// streams. Nothing is published yet.
func (f *flow) connect(ctx, interrupted context.Context) error {
	if err := f.addPublishers(interrupted, f.o.Conns); err != nil {
		return err
	}

	for _, p := range f.publishers {
		f.published = append(f.published, p.recorder)
	}

	if f.o.Scenario == Pub {
		return nil // the records are read back after the measurement
	}
	if f.o.Group {
		return f.connectGroup(ctx, interrupted)
	}

	for range f.o.Members {
		c, err := f.dial(interrupted)
		if err != nil {
			return err
		}

		r, err := f.openReader(ctx, c, false)
		if err != nil {
			return err
		}

		r.recorder = newRecorder()
		f.readers = append(f.readers, r)
		f.received = append(f.received, r.recorder)
		go r.readLoop(ctx)
	}

	return nil
}

// connectGroup connects the subscribers as members of one group.
func (f *flow) connectGroup(ctx, interrupted context.Context) error {
	conns, err := f.dialMany(interrupted, f.o.Members)
	if err != nil {
		return err
	}
	if f.workload, err = f.newGroupWorkload(ctx, newRecorder()); err != nil {
		return err
	}

	f.readers = []*reader{f.workload.reader}
	f.received = []*recorder{f.workload.recorder}
	err = f.workload.join(ctx, conns)
	f.workload.start(ctx)
	return err
}

// measure runs the warm-up, if there is one, and the measured phase. Each phase also waits for the readers. interrupted
// ends at ^C; ctx lasts longer, so that the records can still be verified.
func (f *flow) measure(ctx, interrupted context.Context) (Row, error) {
	if f.o.Warmup > 0 {
		f.o.progress("warm-up, %v", f.o.Warmup)
		if _, err := f.phase(ctx, &phase{duration: f.o.Warmup}); err != nil {
			return Row{}, err
		}
		if interrupted.Err() != nil {
			return Row{}, context.Cause(interrupted)
		}
	}

	for _, list := range [][]*recorder{f.published, f.received} {
		takeHistograms(list) // discards the latencies of the warm-up
	}

	// The readers' counters include the warm-up, so only their growth counts.
	before, beforeBytes := f.delivered()
	used, err := startMeter(ctx, f.target)
	if err != nil {
		return Row{}, err
	}

	began := time.Since(f.epoch)
	done := f.watch() // shows the progress
	if f.o.OnMeasuring != nil {
		f.o.OnMeasuring()
	}

	took, err := f.phase(ctx, &phase{duration: f.o.Duration, messages: f.o.Messages})
	done()
	if err != nil {
		return Row{}, err
	}

	cost, err := used.stop(ctx)
	if err != nil {
		return Row{}, err
	}

	acks := takeHistograms(f.published)
	arrivals := takeHistograms(f.received)
	after, afterBytes := f.delivered()

	row := Row{Name: string(f.o.Scenario), histograms: map[string]*hdrhistogram.Histogram{"publish": acks}}
	n := uint64(acks.TotalCount())
	row.Figures = append(row.Figures,
		Figure{"published", "messages", float64(n)},
		Figure{"publish rate", "messages/s", float64(n) / took.Seconds()})
	if len(f.readers) > 0 {
		row.histograms["deliver"] = arrivals

		// Readers may lag behind the publishers, so their rate counts the time until the last delivery.
		seconds := (f.lastDelivery() - began).Seconds()
		row.Figures = append(row.Figures, Figure{"delivered", "messages", float64(after - before)},
			Figure{"delivery rate", "messages/s", float64(after-before) / seconds},
			Figure{"delivery throughput", "MB/s", float64(afterBytes-beforeBytes) / 1e6 / seconds})
	}

	if f.workload != nil {
		row.Figures = append(row.Figures, Figure{"redelivered", "messages", float64(f.workload.received().Redelivered)})
	}

	row.Figures = append(row.Figures, latencyFigures("publish", acks)...)
	row.Figures = append(row.Figures, latencyFigures("deliver", arrivals)...)
	row.Figures = append(row.Figures, cost.figures(f.target, n)...)
	return row, nil
}

// phase publishes one phase and waits until everything is delivered.
func (f *flow) phase(ctx context.Context, ph *phase) (took time.Duration, err error) {
	if took, err = f.publish(ctx, ph); err != nil {
		return 0, err
	}
	if f.workload != nil {
		return took, f.workload.finish(ctx, f.acknowledged(), f.o.ReadTimeout)
	}

	// Every phase so far has ended with one marker in each stream.
	for _, r := range f.readers {
		if err := r.awaitMarkers(ctx, f.phases*uint64(f.streams), f.o.ReadTimeout); err != nil {
			return 0, err
		}
	}
	return took, nil
}

// delivered returns how many records all readers have received.
func (f *flow) delivered() (records, bytes uint64) {
	for _, r := range f.readers {
		records += r.got.Load()
		bytes += r.bytes.Load()
	}
	return records, bytes
}

// lastDelivery returns when the latest record arrived, since the epoch.
func (f *flow) lastDelivery() (last time.Duration) {
	for _, r := range f.readers {
		last = max(last, time.Duration(r.last.Load()))
	}
	return last
}

// verify compares the received records with the acknowledged ones.
func (f *flow) verify(ctx context.Context) (v Verification, err error) {
	if len(f.readers) == 0 {
		f.o.progress("reading back, to verify")
		return f.readBack(ctx, f.acknowledged())
	}

	acknowledged := f.acknowledged()
	if f.workload != nil {
		return f.workload.verify(ctx, acknowledged)
	}

	for _, r := range f.readers {
		v.add(r.verifier.finish(acknowledged))
	}
	return v, nil
}

func (f *flow) closeReaders() error {
	var errs []error
	for _, r := range f.readers {
		errs = append(errs, r.close())
	}
	return errors.Join(errs...)
}

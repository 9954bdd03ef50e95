package bench

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// progressEvery is how often a phase reports its progress.
const progressEvery = 200 * time.Millisecond

// every calls say at intervals until the returned function is called. That function waits for the last call.
func (o *Options) every(say func()) (done func()) {
	if o.Progress == nil {
		return func() {}
	}
	return tick.Start(context.Background(), func(ctx context.Context) {
		for range tick.Every(ctx, progressEvery) {
			say()
		}
	})
}

// count returns the number of recorded latencies.
func (r *recorder) count() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.h.TotalCount()
}

// watch reports the progress of the measured phase.
func (f *flow) watch() (done func()) {
	began := time.Now()
	return f.o.every(func() {
		var published, received int64
		for _, r := range f.published {
			published += r.count()
		}

		for _, r := range f.received {
			received += r.count()
		}

		s := time.Since(began).Seconds()
		if f.o.Scenario == Pub {
			f.o.progress("measuring, %.0f s: %d published, %.0f/s", s, published, float64(published)/s)
			return
		}

		f.o.progress("measuring, %.0f s: %d published, %d delivered, %.0f/s", s, published, received,
			float64(received)/s)
	})
}

package background

import (
	"context"
	"log/slog"
	"sync"
)

// Job names a kind of background work that is retried until it succeeds. The name appears in the log.
type Job string

// Problems keeps the last error of several jobs, for a status. It logs when a job begins to fail and when it recovers,
// but not the retries in between. Many goroutines may use it.
type Problems struct {
	Logger            *slog.Logger
	Failed, Recovered string // the two log messages

	mu    sync.Mutex
	byJob map[Job]error // Guarded by mu.
}

// Report records the result of one attempt of a job. It does nothing after ctx has ended, because being stopped is no
// failure.
func (p *Problems) Report(ctx context.Context, job Job, err error) {
	if ctx.Err() != nil {
		return
	}

	p.mu.Lock()
	if p.byJob == nil {
		p.byJob = map[Job]error{}
	}
	before := p.byJob[job]
	p.byJob[job] = err
	p.mu.Unlock()

	switch {
	case err != nil && before == nil:
		p.Logger.Warn(p.Failed, "job", string(job), "error", err)
	case err == nil && before != nil:
		p.Logger.Info(p.Recovered, "job", string(job), "after", before)
	}
}

// First returns the error of the first of the given jobs that is failing, or nil.
func (p *Problems) First(jobs ...Job) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, job := range jobs {
		if err := p.byJob[job]; err != nil {
			return err
		}
	}
	return nil
}

// Clear forgets the errors of jobs that no longer run. It logs nothing.
func (p *Problems) Clear(jobs ...Job) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, job := range jobs {
		delete(p.byJob, job)
	}
}

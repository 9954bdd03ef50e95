package audit

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"time"
)

const (
	period     = time.Second
	linesMax   = 20   // for one event of one identity in a period; further ones are counted
	callersMax = 4096 // counted separately in a period
)

// Change is the event of administrative changes. They are never suppressed.
const Change = "change"

// limitedHandler is a handler that suppresses lines which one caller repeats too often.
type limitedHandler struct {
	log *Log
	slog.Handler
}

func (b *limitedHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Message != Change && !b.log.repeats.allow(keyOf(&r), r.Time) {
		return nil
	}
	return b.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (b *limitedHandler) WithAttrs(list []slog.Attr) slog.Handler {
	return &limitedHandler{b.log, b.Handler.WithAttrs(list)}
}

// WithGroup implements slog.Handler.
func (b *limitedHandler) WithGroup(name string) slog.Handler {
	return &limitedHandler{b.log, b.Handler.WithGroup(name)}
}

// caller is an identity, or a host if there is none.
type caller struct{ event, identity, remote string }

func keyOf(r *slog.Record) caller {
	k := caller{event: r.Message}
	r.Attrs(func(a slog.Attr) bool {
		switch a.Key {
		case "identity":
			k.identity = a.Value.String()
		case "remote":
			k.remote = a.Value.String()
		}
		return true
	})
	if k.identity != "" {
		k.remote = ""
	} else if host, _, err := net.SplitHostPort(k.remote); err == nil {
		k.remote = host
	}
	return k
}

// repeatCounter counts the lines of each caller.
type repeatCounter struct {
	mu   sync.Mutex
	seen map[caller]*callerCount // Guarded by mu.
}

type callerCount struct {
	since time.Time
	lines int // written in the period
	count int // left out
}

// suppressed says how many lines of a caller were suppressed.
type suppressed struct {
	caller
	count int
}

// allow reports whether a line may be written.
func (r *repeatCounter) allow(k caller, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.seen == nil {
		r.seen = map[caller]*callerCount{}
	}
	t := r.seen[k]
	if t == nil && len(r.seen) >= callersMax {
		k = caller{event: k.event, identity: "(others)"}
		t = r.seen[k]
	}
	if t == nil {
		t = &callerCount{since: now}
		r.seen[k] = t
	}
	if t.lines >= linesMax {
		t.count++
		return false
	}
	t.lines++
	return true
}

// take returns the counts of the periods that have ended.
func (r *repeatCounter) take(now time.Time) (list []suppressed) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, t := range r.seen {
		if now.Sub(t.since) < period {
			continue
		}
		if t.count > 0 {
			list = append(list, suppressed{k, t.count})
		}
		delete(r.seen, k)
	}
	return list
}

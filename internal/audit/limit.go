package audit

import (
	"context"
	"hash/maphash"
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

// An identity's first line about a topic is never suppressed, so that it cannot hide one topic behind others.
const (
	usesMax    = 1 << 17 // pairs of identity and topic that are remembered; beyond it all are forgotten
	usesPeriod = time.Minute
)

// Events and values that decide where a line goes.
const (
	Change        = "change"  // with the outcome ok or an unknown effect it is never suppressed, and is in both logs
	EffectUnknown = "unknown" // the attribute effect of a Change that has failed, but may have been made
	PortOffline   = "offline" // the attribute port of a command on a stopped node

	Read, Write = "read", "write" // a connection begins to use the topic in the attribute resource
)

// limitedHandler sends changes to their log, and suppresses other lines which one caller repeats too often.
type limitedHandler struct {
	log *Log
	slog.Handler
	changes slog.Handler
}

func (h *limitedHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == Change && (attribute(&r, "outcome") == "ok" || attribute(&r, "effect") == EffectUnknown) {
		return h.changes.Handle(ctx, r)
	}
	k := keyOf(&r)
	repeats := &h.log.repeats
	first := (k.event == Read || k.event == Write) && repeats.firstUse(k, attribute(&r, "resource"), r.Time)
	if !first && !repeats.allow(k, r.Time) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func attribute(r *slog.Record, key string) (value string) {
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == key {
			value = a.Value.String()
		}
		return a.Key != key
	})
	return value
}

// WithAttrs implements slog.Handler.
func (h *limitedHandler) WithAttrs(list []slog.Attr) slog.Handler {
	return &limitedHandler{h.log, h.Handler.WithAttrs(list), h.changes.WithAttrs(list)}
}

// WithGroup implements slog.Handler.
func (h *limitedHandler) WithGroup(name string) slog.Handler {
	return &limitedHandler{h.log, h.Handler.WithGroup(name), h.changes.WithGroup(name)}
}

// caller is an identity, or a host if there is none.
type caller struct{ event, identity, remote string }

func keyOf(r *slog.Record) caller {
	k := caller{event: r.Message, identity: attribute(r, "identity")}
	if k.identity != "" {
		return k
	}
	k.remote = attribute(r, "remote")
	if host, _, err := net.SplitHostPort(k.remote); err == nil {
		k.remote = host
	}
	return k
}

// repeatCounter counts the lines of each caller.
type repeatCounter struct {
	mu   sync.Mutex
	seen map[caller]*callerCount // Guarded by mu.

	uses      map[uint64]bool // Guarded by mu. Hashes of event, identity and topic.
	usesSince time.Time       // Guarded by mu.
	seed      maphash.Seed    // Guarded by mu.
}

// firstUse reports whether a caller has had no recent line about a topic.
func (r *repeatCounter) firstUse(k caller, topic string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.uses) >= usesMax || now.Sub(r.usesSince) >= usesPeriod {
		r.uses, r.usesSince, r.seed = map[uint64]bool{}, now, maphash.MakeSeed()
	}
	use := maphash.Comparable(r.seed, [...]string{k.event, k.identity, topic})
	known := r.uses[use]
	r.uses[use] = true
	return !known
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

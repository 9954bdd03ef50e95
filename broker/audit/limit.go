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
	linesMax   = 20   // lines per event, identity and period; further lines are only counted
	callersMax = 4096 // callers that are counted separately in a period; the rest share one count
)

// An identity's first line about a topic in each usesPeriod is never suppressed. Otherwise the identity could hide its
// use of one topic behind a flood of lines about others.
const (
	usesMax    = 1 << 17 // pairs of identity and topic that are remembered; beyond it all are forgotten
	usesPeriod = time.Minute
)

// Events and values that decide where a line goes.
const (
	// Change is the event of a request that changes something. If its outcome is ok or its effect is unknown, the line
	// goes to both logs and is never suppressed.
	Change = "change"
	// EffectUnknown is the attribute effect of a Change that has failed, but may have been made.
	EffectUnknown = "unknown"
	// PortOffline is the attribute port of a command that works on a stopped node.
	PortOffline = "offline"

	// Exchange is the event of a certificate that was issued for an OIDC token. Its line is the only record of that
	// certificate, so it is never suppressed. The issuer limits its rate.
	Exchange = "exchange"

	// Read and Write are the events of a connection that begins to use the topic in the attribute resource.
	Read, Write = "read", "write"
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
	if r.Message == Exchange {
		return h.Handler.Handle(ctx, r)
	}

	key := keyOf(&r)
	repeats := &h.log.repeats
	first := (key.event == Read || key.event == Write) && repeats.firstUse(key, attribute(&r, "resource"), r.Time)
	if !first && !repeats.allow(key, r.Time) {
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

// caller is the key by which lines are counted: an event with an identity, or with the remote host if the line has no
// identity.
type caller struct{ event, identity, remote string }

func keyOf(r *slog.Record) caller {
	key := caller{event: r.Message, identity: attribute(r, "identity")}
	if key.identity != "" {
		return key
	}
	key.remote = attribute(r, "remote")
	if host, _, err := net.SplitHostPort(key.remote); err == nil {
		key.remote = host
	}
	return key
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
func (r *repeatCounter) firstUse(key caller, topic string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.uses) >= usesMax || now.Sub(r.usesSince) >= usesPeriod {
		r.uses = map[uint64]bool{}
		r.usesSince = now
		r.seed = maphash.MakeSeed()
	}

	use := maphash.Comparable(r.seed, [...]string{key.event, key.identity, topic})
	known := r.uses[use]
	r.uses[use] = true
	return !known
}

type callerCount struct {
	since      time.Time
	lines      int // lines that were written in the period
	suppressed int // lines that were suppressed
}

// suppressed says how many lines of a caller were suppressed.
type suppressed struct {
	caller
	count int
}

// allow counts a line, and reports whether it may be written.
func (r *repeatCounter) allow(key caller, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.seen == nil {
		r.seen = map[caller]*callerCount{}
	}

	counts := r.seen[key]
	if counts == nil && len(r.seen) >= callersMax { // keep the map bounded, however many callers there are
		key = caller{event: key.event, identity: "(others)"}
		counts = r.seen[key]
	}
	if counts == nil {
		counts = &callerCount{since: now}
		r.seen[key] = counts
	}
	if counts.lines >= linesMax {
		counts.suppressed++
		return false
	}

	counts.lines++
	return true
}

// take returns the counts of the periods that have ended.
func (r *repeatCounter) take(now time.Time) (list []suppressed) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for key, counts := range r.seen {
		if now.Sub(counts.since) < period {
			continue
		}
		if counts.suppressed > 0 {
			list = append(list, suppressed{key, counts.suppressed})
		}
		delete(r.seen, key)
	}

	return list
}

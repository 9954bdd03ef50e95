package logrepeat

import (
	"context"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"time"
)

// Interval is the time between two reminders of the same fault.
const Interval = 5 * time.Minute

// kindsMax limits the kinds of lines that are remembered.
const kindsMax = 1024

// Limit returns a logger that passes each kind of line once in an Interval. Lines are of one kind if they differ only
// in numbers, such as ports and times, and name the same peer. Debug lines all pass.
func Limit(log *slog.Logger) *slog.Logger {
	return slog.New(&handler{Handler: log.Handler(), kinds: map[string]repeats{}})
}

// handler limits only its own lines, and not those of loggers that are derived from it.
type handler struct {
	slog.Handler

	mu    sync.Mutex
	kinds map[string]repeats // Guarded by mu.
}

// repeats counts the lines of a kind since one was logged.
type repeats struct {
	logged     time.Time
	suppressed int
}

// Handle implements slog.Handler.
func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelInfo {
		return h.Handler.Handle(ctx, r)
	}

	suppressed, due := h.count(kindOf(r))
	if !due {
		return nil
	}

	if suppressed > 0 {
		r = r.Clone()
		r.Add("suppressed", suppressed)
	}
	return h.Handler.Handle(ctx, r)
}

// count notes a line, and reports whether it is to be logged, and how many before it were not.
func (h *handler) count(kind string) (suppressed int, due bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	seen := h.kinds[kind]
	if time.Since(seen.logged) < Interval {
		seen.suppressed++
		h.kinds[kind] = seen
		return 0, false
	}

	if len(h.kinds) >= kindsMax {
		clear(h.kinds)
	}
	h.kinds[kind] = repeats{logged: time.Now()}
	return seen.suppressed, true
}

var numbers = regexp.MustCompile(`[0-9][0-9.]*`)

func kindOf(r slog.Record) string {
	parts := []string{r.Level.String(), r.Message}
	for a := range r.Attrs {
		switch a.Key {
		case "peer", "leader", "target", "server-id": // The last two are raft's words.
			parts = append(parts, a.Value.String())
		case "error":
			parts = append(parts, numbers.ReplaceAllString(a.Value.String(), ""))
		}
	}
	return strings.Join(parts, " ")
}

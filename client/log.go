package client

import (
	"context"
	"errors"
	"log/slog"
	"time"
)

// defaultLogger passes warnings and errors to slog.Default, which a program may also set after it has connected.
func defaultLogger() *slog.Logger {
	return slog.New(warningsOnly(func() slog.Handler { return slog.Default().Handler() }))
}

// warningsOnly is a slog.Handler. The function returns the handler that gets its warnings and errors.
type warningsOnly func() slog.Handler

func (next warningsOnly) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && next().Enabled(ctx, level)
}

func (next warningsOnly) Handle(ctx context.Context, r slog.Record) error {
	return next().Handle(ctx, r)
}

func (next warningsOnly) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warningsOnly(func() slog.Handler { return next().WithAttrs(attrs) })
}

func (next warningsOnly) WithGroup(name string) slog.Handler {
	return warningsOnly(func() slog.Handler { return next().WithGroup(name) })
}

// When an outage is logged. A shorter one is an election or a restart.
const (
	outageWarnAfter   = 5 * time.Second
	outageRemindEvery = 5 * time.Minute
)

// outage logs that the client has no connection. The zero value is for a connected client.
type outage struct {
	since, warnedAt time.Time
	warnedOfTLS     bool
}

// lasts is called periodically while there is no connection.
func (o *outage) lasts(log *slog.Logger, now time.Time, reason error) {
	if o.since.IsZero() {
		o.since = now
	}
	if now.Sub(o.since) < outageWarnAfter {
		return
	}

	// A broker that has come back with another certificate needs a person, so that cannot wait for the reminder.
	_, isTLS := errors.AsType[*TLSError](reason)
	isNews := isTLS && !o.warnedOfTLS
	if isNews || now.Sub(o.warnedAt) >= outageRemindEvery {
		log.Warn("cannot connect to Waxwing; still trying", "for", now.Sub(o.since).Round(time.Second), "error", reason)
		o.warnedAt = now
		o.warnedOfTLS = o.warnedOfTLS || isTLS
	}
}

// end is called periodically while there is a connection. Its line is a warning, so that it reaches the same readers.
func (o *outage) end(log *slog.Logger, now time.Time) {
	if !o.warnedAt.IsZero() {
		log.Warn("connected again to Waxwing", "after", now.Sub(o.since).Round(time.Second))
	}
	*o = outage{}
}

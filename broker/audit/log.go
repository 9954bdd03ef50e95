package audit

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// ValueBytesMax limits one value in a line.
const ValueBytesMax = 1 << 10

// Options of a Log.
type Options struct {
	Node     string    // written into every line
	File     string    // created if it is missing, else appended to; leave it empty to use Writer
	BytesMax int64     // a larger file is renamed to FILE.1, which replaces the previous one; 0 means no limit
	Writer   io.Writer // used instead of a file

	ChangesAge time.Duration // the least time for which the log of changes keeps a line; 0 means for ever

	Logger     *slog.Logger // for errors of the audit log itself
	Registerer prometheus.Registerer
}

// Log writes audit lines. Run and RunChanges must be running. Any goroutine may call its methods.
type Log struct {
	options           Options
	repeats           repeatCounter
	lines             *prometheus.CounterVec
	activity, changes queue
	reopened          chan struct{} // cap 1

	// Owned by Run.
	out    file
	lost   int  // lost lines that are not reported in the file yet
	failed bool // the last line could not be written
}

// New makes a log without opening the file.
func New(o Options) *Log {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	l := &Log{options: o, reopened: make(chan struct{}, 1)}
	l.lines = promauto.With(o.Registerer).NewCounterVec(prometheus.CounterOpts{
		Name: "waxwing_audit_lines_total",
		Help: "Audit log lines: written, repeated (omitted and counted) or lost."}, []string{"result"})
	for _, result := range []string{"written", "repeated", "lost"} {
		l.lines.WithLabelValues(result) // so that the metric is exported while it is still 0
	}

	l.out = file{name: o.File, bytesMax: o.BytesMax, writer: o.Writer}
	for _, q := range []*queue{&l.activity, &l.changes} {
		q.filled = make(chan struct{}, 1)
		q.dropped = l.lines.WithLabelValues("lost")
	}
	return l
}

// Logger is the logger for other packages. The message is the event; identity and remote are attributes of each call.
func (l *Log) Logger() *slog.Logger {
	return slog.New(&limitedHandler{l, l.handler(&l.activity), l.handler(io.MultiWriter(&l.changes, &l.activity))})
}

func (l *Log) handler(w io.Writer) slog.Handler {
	h := slog.NewJSONHandler(w, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: cleanAttribute})
	return h.WithAttrs([]slog.Attr{slog.String("node", l.options.Node)})
}

// cleanAttribute renames the message to "event", drops the level and empty values, and escapes unprintable text.
func cleanAttribute(_ []string, a slog.Attr) slog.Attr {
	switch a.Key {
	case slog.LevelKey:
		return slog.Attr{}
	case slog.MessageKey:
		a.Key = "event"
	}

	if k := a.Value.Kind(); k == slog.KindString || k == slog.KindAny {
		text := identity.Printable(a.Value.String(), ValueBytesMax)
		if text == "" {
			return slog.Attr{}
		}
		a.Value = slog.StringValue(text)
	}
	return a
}

// Reopen makes the next line open the file again, after logrotate has moved it.
func (l *Log) Reopen() { tick.Wake(l.reopened) }

// Run writes the activity log until ctx ends, and then the rest of the queue.
func (l *Log) Run(ctx context.Context) error {
	ticker := time.NewTicker(period)
	defer ticker.Stop()

	for {
		select {
		case <-l.activity.filled:
			l.writeQueued()
		case <-l.reopened:
			_ = l.out.close()
		case now := <-ticker.C:
			l.writeSuppressed(now)
		case <-ctx.Done():
			l.writeQueued()
			l.writeSuppressed(time.Now().Add(period)) // includes the periods that have not ended yet
			return l.out.close()
		}
	}
}

func (l *Log) writeQueued() {
	lines, lost := l.activity.take()
	l.lost += lost
	for _, line := range lines {
		l.write(line)
	}
}

// writeSuppressed writes how many lines were suppressed for each caller.
func (l *Log) writeSuppressed(now time.Time) {
	for _, r := range l.repeats.take(now) {
		l.lines.WithLabelValues("repeated").Add(float64(r.count))
		l.write(l.line("repeated", "of", r.event, "identity", r.identity, "remote", r.remote, "count", r.count))
	}
}

// line formats a line about the log itself.
func (l *Log) line(event string, attributes ...any) []byte {
	var buf bytes.Buffer
	slog.New(l.handler(&buf)).Info(event, attributes...)
	return buf.Bytes()
}

// write writes a line. If lines were lost before it, it first writes how many.
func (l *Log) write(line []byte) {
	var err error
	if l.lost > 0 {
		if err = l.out.write(l.line(eventLost, "count", l.lost)); err == nil {
			l.lost = 0
		}
	}

	if err == nil {
		err = l.out.write(line)
	}

	switch {
	case err != nil && !l.failed:
		l.options.Logger.Error("audit log: writing fails, so lines are lost; check the disk",
			"file", l.options.File, "error", err)
	case err == nil && l.failed:
		l.options.Logger.Warn("audit log: writing works again", "file", l.options.File)
	}
	l.failed = err != nil

	if err != nil {
		l.lost++
		l.activity.dropped.Inc()
		return
	}
	l.lines.WithLabelValues("written").Inc()
}

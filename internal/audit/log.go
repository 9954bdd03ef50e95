package audit

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Limits.
const (
	queueLines    = 4096    // waiting for the disk
	ValueBytesMax = 1 << 10 // of one value in a line
)

// Options of a Log.
type Options struct {
	Node     string    // written into every line
	File     string    // created if it is missing, else appended to; "" = use Writer
	BytesMax int64     // a larger file is renamed to FILE.1, which replaces the previous one; 0 = no limit
	Writer   io.Writer // used instead of a file

	Logger     *slog.Logger // for errors of the audit log itself
	Registerer prometheus.Registerer
}

// Log writes audit lines one by one. Run must be running. Any goroutine may call its methods.
type Log struct {
	options  Options
	repeats  repeatCounter
	lines    *prometheus.CounterVec
	queue    chan []byte
	lost     atomic.Int64  // lost lines that the file does not mention yet
	reopened chan struct{} // cap 1

	// Owned by Run.
	out    file
	own    slog.Handler // writes to buf
	buf    bytes.Buffer
	failed bool // the last line could not be written
}

// New makes a log without opening the file.
func New(o Options) *Log {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	l := &Log{options: o, queue: make(chan []byte, queueLines), reopened: make(chan struct{}, 1)}
	l.lines = promauto.With(o.Registerer).NewCounterVec(prometheus.CounterOpts{
		Name: "waxwing_audit_lines_total", Help: "Lines of the audit log, by what became of them."}, []string{"result"})
	for _, result := range []string{"written", "repeated", "lost"} {
		l.lines.WithLabelValues(result)
	}
	l.out = file{name: o.File, most: o.BytesMax, writer: o.Writer}
	l.own = l.handler(&l.buf)
	return l
}

// Logger is the logger for other packages. The message is the event; identity and remote are attributes of each call.
func (l *Log) Logger() *slog.Logger { return slog.New(&limitedHandler{l, l.handler(l)}) }

func (l *Log) handler(w io.Writer) slog.Handler {
	h := slog.NewJSONHandler(w, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: plain})
	return h.WithAttrs([]slog.Attr{slog.String("node", l.options.Node)})
}

// plain renames the message to "event", drops the level and empty values, and escapes unprintable text.
func plain(_ []string, a slog.Attr) slog.Attr {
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

// Write queues a line of the JSON handler. It never blocks.
func (l *Log) Write(line []byte) (int, error) {
	select {
	case l.queue <- bytes.Clone(line):
	default:
		l.lose()
	}
	return len(line), nil
}

func (l *Log) lose() {
	l.lost.Add(1)
	l.lines.WithLabelValues("lost").Inc()
}

// Reopen makes the next line open the file again, after logrotate has moved it.
func (l *Log) Reopen() { tick.Wake(l.reopened) }

// Run writes lines until ctx ends, and then the rest of the queue.
func (l *Log) Run(ctx context.Context) error {
	ticker := time.NewTicker(period)
	defer ticker.Stop()
	for {
		select {
		case line := <-l.queue:
			l.write(line)
		case <-l.reopened:
			l.out.close()
		case now := <-ticker.C:
			l.writeSuppressed(now)
		case <-ctx.Done():
			for len(l.queue) > 0 {
				l.write(<-l.queue)
			}
			l.writeSuppressed(time.Now().Add(period))
			return l.out.close()
		}
	}
}

// writeSuppressed writes how many lines were suppressed for each caller.
func (l *Log) writeSuppressed(now time.Time) {
	for _, r := range l.repeats.take(now) {
		l.lines.WithLabelValues("repeated").Add(float64(r.count))
		l.write(l.line("repeated", "of", r.event, "identity", r.identity, "remote", r.remote, "count", r.count))
	}
}

// line writes a line about the log itself.
func (l *Log) line(event string, attributes ...any) []byte {
	l.buf.Reset()
	slog.New(l.own).Info(event, attributes...)
	return bytes.Clone(l.buf.Bytes())
}

// write writes a line. If lines were lost before it, it first writes how many.
func (l *Log) write(line []byte) {
	var err error
	if n := l.lost.Load(); n > 0 {
		if err = l.out.write(l.line("lost", "count", n)); err == nil {
			l.lost.Add(-n)
		}
	}
	if err == nil {
		err = l.out.write(line)
	}
	if failed := err != nil; failed != l.failed {
		l.failed = failed
		l.options.Logger.Error("audit log", "lines_are_lost", failed, "file", l.options.File, "error", err)
	}
	if err != nil {
		l.lose()
		return
	}
	l.lines.WithLabelValues("written").Inc()
}

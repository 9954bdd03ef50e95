package pubsub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// pubOptions are the flags of pub.
type pubOptions struct {
	topic         string
	lines         bool
	jsonl         bool
	file          string
	count         int
	key           string
	hasKey        bool
	headers       []string
	rate          float64
	ttl           string
	eventTime     string
	tombstone     bool
	partition     int
	atomic        bool
	expect        int64
	delay         string
	at            string
	noCreate      bool
	noCompression bool
}

// NewPubCommand returns `waxwing pub`.
func NewPubCommand(a *cli.App) *cobra.Command {
	var o pubOptions
	c := &cobra.Command{
		Use:   "pub [TOPIC] [BODY]",
		Short: "Publish records",
		Long: `Publish records, and wait until the broker acknowledges each one. Acknowledged records have been
fsynced to disk.

The record body is BODY, or standard input if BODY is omitted or '-'. With --lines, each input line
is a record. With --jsonl, each line is a JSON object with "body" or "body_base64" and, optionally,
"key" or "key_base64", "headers", "ttl", "event_time" and "partition". This is the format that 'sub'
and 'dlq peek' print with -o jsonl. "body": null publishes a tombstone, and blank lines are skipped.
Lines are published as they arrive, and may be UTF-8, or UTF-16 with a byte order mark. With -o
json, the command prints one line for each acknowledged record.

The command checks the topic before it reads from a pipe. It continues after an invalid or oversized
record, but stops after 20 such records in a row. A malformed line or any other error stops it.

With --delay or --at, the records are scheduled: the broker stores them and delivers them when they
are due, at most one year later.

With --atomic, either all lines are published or none are, and each line can specify its own topic.
With --expect-offset, the record is published only if it would be assigned that offset, that is, if
nothing else was published to the partition in the meantime.

If a record is not acknowledged, the command prints which record failed and why, and exits with a
nonzero code. A "rejected" record never appears in the topic. A record with an "unknown" outcome
appears at most once.`,
		Example: `  waxwing pub greetings.en hello
  tail -f app.log | waxwing pub logs.app --lines
  waxwing pub orders.eu -k 42 -H source=shop -f order.json
  waxwing pub orders.eu 'paid' --expect-offset 17
  waxwing pub --atomic -f bookings.jsonl`,
		Args: cli.Args(cobra.MaximumNArgs(2)),
		RunE: func(c *cobra.Command, args []string) error {
			if c.Flags().Changed("expect-offset") && o.expect < 0 {
				return cli.UsageError("pub: --expect-offset must not be negative; the first record gets offset 0")
			}

			o.hasKey = c.Flags().Changed("record-key") // an empty key differs from no key
			if len(args) > 0 {
				o.topic, args = args[0], args[1:]
			}
			return publish(c.Context(), a, &o, args)
		},
	}

	f := c.Flags()
	f.BoolVar(&o.lines, "lines", false, "one record per line of input")
	f.BoolVar(&o.jsonl, "jsonl", false, "one JSON object per line of input")
	f.StringVarP(&o.file, "file", "f", "", "read from a file instead of standard input")
	f.IntVarP(&o.count, "count", "n", 1, "publish the body `N` times")
	f.StringVarP(&o.key, "record-key", "k", "", "key of the records")
	f.StringArrayVarP(&o.headers, "header", "H", nil, "header NAME=VALUE, repeatable")
	f.Float64Var(&o.rate, "rate", 0, "publish at most this many records per second (default: no limit)")
	f.StringVar(&o.ttl, "ttl", "", "time to live of the records, such as 30s")
	f.StringVar(&o.eventTime, "event-time", "", "when the event happened, such as 2026-12-24T18:00:00Z")
	f.BoolVar(&o.tombstone, "tombstone", false,
		"publish a tombstone: a record without a body that marks its key as deleted")
	f.IntVar(&o.partition, "partition", -1, "publish to this partition instead of choosing one by key")
	f.BoolVar(&o.atomic, "atomic", false,
		"publish all JSON lines or none; each line can have its own topic and expect_offset")
	f.StringVar(&o.delay, "delay", "", "deliver the records after this delay, such as 10m (see: waxwing schedule ls)")
	f.StringVar(&o.at, "at", "", "deliver the records at this time, such as 2026-12-24T18:00:00Z")
	f.BoolVar(&o.noCompression, "no-compression", false, "never compress batches")
	f.BoolVar(&o.noCreate, "no-create", false, "fail if the topic is missing, even if the policy would create it")
	f.Int64Var(&o.expect, "expect-offset", -1, "publish only if the record would be assigned this offset")
	f.Lookup("expect-offset").DefValue = "0" // The help then shows no default, instead of one that is refused.
	return c
}

// check checks combinations of flags.
func (o *pubOptions) check(body []string) error {
	input := o.stream()
	switch {
	case o.lines && o.jsonl:
		return cli.UsageError("pub: use --lines or --jsonl, not both")
	case o.file != "" && len(body) > 0 && body[0] != "-":
		return cli.UsageError("pub: give a body or -f FILE, not both")
	case input && len(body) > 0 && body[0] != "-":
		return cli.UsageError("pub: --lines and --jsonl read from standard input or -f FILE; leave out the argument %q",
			body[0])
	case o.count < 1 || input && o.count > 1:
		return cli.UsageError("pub: -n must be at least 1, and does not work with --lines, --jsonl or --atomic")
	case o.tombstone && (input || o.file != "" || len(body) > 0):
		return cli.UsageError(`pub: --tombstone takes no body and no input; in JSON lines, write "body": null`)
	case o.partition > math.MaxInt32:
		return cli.UsageError("pub: --partition %d is too large for any topic", o.partition)
	case o.partition < -1:
		return cli.UsageError("pub: --partition must not be negative")
	case o.rate < 0:
		return cli.UsageError("pub: --rate must not be negative")
	}

	if o.scheduled() {
		if _, err := o.when(); err != nil {
			return err
		}
	}
	return o.checkAtomic()
}

// record returns the parts of a record that the flags set.
func (o *pubOptions) record() (client.Record, error) {
	r := client.Record{}
	if o.hasKey {
		r.Key = []byte(o.key)
	}

	for _, text := range o.headers {
		h, err := recordjson.ParseHeader(text)
		if err != nil {
			return r, cli.UsageError("-H %q: %w", text, err)
		}
		r.Headers = append(r.Headers, h)
	}

	if o.ttl != "" {
		d, err := units.ParseDuration(o.ttl)
		if err != nil || d <= 0 {
			return r, cli.UsageError("pub: --ttl %q: give a duration above zero, such as 30s", o.ttl)
		}
		r.TTL = d
	}

	if o.eventTime != "" {
		t, err := parseEventTime(o.eventTime)
		if err != nil {
			return r, err
		}
		r.EventTime = t
	}
	return r, nil
}

// parseEventTime reads what the field event_time of JSON can have, or what any flag for a time takes.
func parseEventTime(text string) (time.Time, error) {
	if t, err := recordjson.ParseEventTime(text); err == nil {
		return t, nil
	}

	t, err := cli.ParseTime("--event-time", text, units.Past)
	return batch.EventTime(t.UnixMilli()), err
}

// publish publishes the input and reports the outcome of every record.
func publish(ctx context.Context, a *cli.App, o *pubOptions, body []string) error {
	in, err := newInput(a, o, body)
	if err != nil {
		return err
	}
	defer in.close()

	// A single ordinary record is sent while connecting, without waiting for the broker's first answer. That uses up the
	// input. A pipe must not be read so early, because its content would be lost if the topic is wrong.
	var first *item
	if !in.piped && !o.stream() && o.count == 1 && !o.isAtomic() && !o.scheduled() {
		first, err = in.read(ctx)
		if err != nil {
			return err
		}
	}

	var single *client.Future
	dial := func(ctx context.Context, options client.Options) (c *client.Client, err error) {
		options.DisableCompression = o.noCompression
		options.DisableAutoCreate = o.noCreate
		options.AcceptFenced = false // A fenced cluster takes no records.
		if first == nil {
			return client.Dial(ctx, options)
		}

		c, single, err = client.DialPublish(ctx, options, o.topic, first.record, first.options()...)
		return c, err
	}

	return a.WithDial(ctx, dial, func(ctx context.Context, c *client.Client) error {
		if first == nil && o.topic != "" {
			if err := o.checkTarget(ctx, c); err != nil {
				return err
			}
		}

		in.limitLines(new(c.Welcome().Limits))
		progress := startProgress(a, in)
		defer progress.Stop()

		switch {
		case o.isAtomic():
			return publishAtomic(ctx, a, c, o, in, progress)
		case o.scheduled():
			return publishScheduled(ctx, a, c, o, in, progress)
		}

		p := newPublisher(ctx, a, c, o, progress)
		if single != nil {
			p.futures <- sent{1, single} // record number 1
		}
		err := p.send(ctx, in)
		return p.finish(ctx, err)
	})
}

// checkTarget checks the topic, the permission to publish to it, and the partition of --partition.
func (o *pubOptions) checkTarget(ctx context.Context, c *client.Client) error {
	target := item{partition: o.partition, expect: -1}
	return c.PreparePublish(ctx, o.topic, target.options()...)
}

// startProgress shows how much of the input is read, unless that would disturb what is typed or printed.
func startProgress(a *cli.App, in *input) *cli.Progress {
	progress := a.StartProgress("publishing")
	if cli.IsTerminal(in.source) || a.Flags.Output == "json" && cli.IsTerminal(a.Stdout) {
		progress.Stop()
	} else if in.source != nil {
		in.source = progress.Reader("publishing", in.source)
	}
	return progress
}

// publisher pipelines a publish: send passes records to the client without waiting, while collect awaits their
// acknowledgements, in order, in another goroutine.
type publisher struct {
	a        *cli.App
	c        *client.Client
	o        *pubOptions
	progress *cli.Progress
	futures  chan sent
	done     chan struct{} // closed when collect has returned

	sending context.Context // ends when further records would fail for the same reason
	abort   context.CancelFunc

	// Owned by collect until done is closed.
	acked        int
	printErr     error      // the first error in printing an acknowledgement
	failed       cli.Ranges // the numbers of the records that were not acknowledged
	unknown      cli.Ranges // those of them that may be stored
	failedInARow int
	firstErr     error // the error of the first failed record

	// Owned by send until futures is closed.
	unread int // the number of the first record that was not sent, or 0
}

// sent is a record that is not acknowledged yet.
type sent struct {
	number int
	future *client.Future
}

// futuresMax limits how many records may wait in collect.
const futuresMax = 4096

func newPublisher(ctx context.Context, a *cli.App, c *client.Client, o *pubOptions, progress *cli.Progress) *publisher {
	p := &publisher{a: a, c: c, o: o, progress: progress, futures: make(chan sent, futuresMax), done: make(chan struct{})}
	p.sending, p.abort = context.WithCancel(ctx)
	go p.collect(ctx)
	return p
}

// send publishes the whole input. An abort stops it, even while it waits for input.
func (p *publisher) send(ctx context.Context, in *input) error {
	defer close(p.futures)
	limiter := p.o.limiter()
	for last := 0; ; {
		item, err := in.next(p.sending)
		if item != nil {
			err = limiter.Wait(p.sending)
		}

		// Note where the input was left, so that the summary can say which records were not sent.
		if err != nil && (p.o.stream() || 0 < last && last < p.o.count) {
			p.unread = last + 1
		}
		if errors.Is(err, context.Canceled) && ctx.Err() == nil {
			return nil
		}
		if err != nil || item == nil {
			return err
		}

		p.futures <- sent{item.number, p.c.PublishAsync(ctx, p.o.topic, item.record, item.options()...)}
		last = item.number
	}
}

// collect waits for each acknowledgement, and prints it with -o json. Once ctx has ended, it reports the remaining
// records as unknown without waiting.
func (p *publisher) collect(ctx context.Context) {
	defer close(p.done)
	for s := range p.futures {
		ack, err := s.future.Wait(ctx)
		if err != nil {
			p.fail(ctx, s.number, err)
			continue
		}

		p.acked++
		p.failedInARow = 0
		if p.o.count > 1 {
			p.progress.Setf("publishing: %d of %d records", p.acked, p.o.count)
		}
		if p.a.Flags.Output == "json" {
			p.printErr = cmp.Or(p.printErr, printAck(p.a, &ack))
		}
	}
}

// failuresShown limits how many failed records are listed.
const failuresShown = 20

// failuresInARowMax is how many invalid records in a row show that the fault is in the whole input.
const failuresInARowMax = 20

// fail counts a failed record. Sending stops unless the error concerns only this record.
func (p *publisher) fail(ctx context.Context, number int, err error) {
	p.firstErr = cmp.Or(p.firstErr, err)
	p.failed.Add(number)
	if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); unknown {
		p.unknown.Add(number)
	}

	p.failedInARow++
	if p.sending.Err() == nil && (p.failedInARow == failuresInARowMax || !p.concernsOneRecord(ctx, err)) {
		p.abort()
	}

	// After an interrupt, the summary says all that is known.
	if p.failed.Count <= failuresShown && (ctx.Err() == nil || !errors.Is(err, context.Canceled)) {
		p.progress.Stop()
		fmt.Fprintf(p.a.Stderr, "waxwing: %s %d was not acknowledged: %v\n", p.o.unit(), number, err)
	}
}

// concernsOneRecord reports whether other records can succeed after this error.
func (p *publisher) concernsOneRecord(ctx context.Context, err error) bool {
	if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); unknown {
		return false
	}
	if errors.Is(err, client.ErrNotFound) { // Either the topic is gone, or the line names a wrong partition.
		return p.o.jsonl && p.o.checkTarget(ctx, p.c) == nil
	}
	return errors.Is(err, client.ErrTooLarge) || errors.Is(err, client.ErrInvalid)
}

// finish waits for the last acknowledgement and prints a summary. The exit code is that of sendErr, or else of the
// first failed record.
func (p *publisher) finish(ctx context.Context, sendErr error) error {
	<-p.done
	p.abort()
	p.progress.Stop()

	if p.failed.Count == 0 && p.unread == 0 {
		if p.a.Flags.Output != "json" {
			p.a.Infof("%d acknowledged", p.acked)
		}
		return cmp.Or(sendErr, p.printErr)
	}

	// fail has printed the reason of each failed record.
	err := cmp.Or[error](sendErr, &cli.ExitError{Code: cli.ExitCode(ctx, p.firstErr)})
	if p.failed.Count+p.acked == 1 && p.unread == 0 && ctx.Err() == nil {
		return err
	}

	text := fmt.Sprintf("%d acknowledged", p.acked)
	if p.failed.Count > 0 {
		text += fmt.Sprintf("; not acknowledged: %s %s (%d of %d)", p.o.unit(), &p.failed, p.failed.Count,
			p.failed.Count+p.acked)
	}
	if p.unknown.Count > 0 {
		text += fmt.Sprintf("; of these, the outcome is unknown for %s %s", p.o.unit(), &p.unknown)
	}
	if p.unread > 0 {
		text += "; " + p.o.notSent(p.unread)
	}
	return &cli.UnfinishedError{Err: err, Summary: text}
}

// notSent says with which record the user must resume.
func (o *pubOptions) notSent(first int) string {
	return fmt.Sprintf("not sent: %s %d and everything after it", o.unit(), first)
}

// limiter returns a limiter for --rate.
func (o *pubOptions) limiter() *rate.Limiter {
	return rate.NewLimiter(cmp.Or(rate.Limit(o.rate), rate.Inf), 1)
}

// stream reports whether the input is a stream of lines.
func (o *pubOptions) stream() bool { return o.lines || o.jsonl || o.atomic }

// unit says what the numbers in messages count.
func (o *pubOptions) unit() string {
	if o.stream() {
		return "line"
	}
	return "record"
}

package pubsub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/position"
	"github.com/waxwing-mq/waxwing/protocol/search"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// SubOptions are the flags of sub.
type SubOptions struct {
	Topics       []string
	From         string
	Count        int
	StopAtEnd    bool
	wait         time.Duration
	Headers      bool
	partition    int
	hasPartition bool

	local       bool
	latestByKey bool

	group       string
	exec        string
	execFormat  string
	concurrency int
	grace       time.Duration
	ack         string

	query  search.Query
	filter *search.Filter // nil if query is empty
}

// NewSubCommand returns `waxwing sub`. It either subscribes to topics or, with -g, joins a consumer group. Flags that
// would select or settle records in another mode are refused.
func NewSubCommand(a *cli.App) *cobra.Command {
	o := SubOptions{grace: client.DefaultConsumeGrace}
	var wait string
	c := &cobra.Command{
		Use:   "sub TOPIC... | sub -g GROUP",
		Short: "Read new or existing records",
		Long: `Read records from topics or patterns. In a pattern, '*' matches one segment of the name, and a
trailing '>' matches one or more segments. Quote patterns so that the shell does not expand them.

--from sets the start position:
  latest                 new records only (default)
  earliest               the oldest record
  OFFSET                 this offset; requires --partition or a single-partition topic
  -1h                    records from the last hour; also 30m, 7d and so on
  2026-11-24T10:00:00Z   records since this time
  tail:N                 the last N records in each partition

With --stop-at-end, the command stops after the last record that existed when it started. The exit
code is 3 if a named topic does not exist, and 1 if records were deleted before they could be read.
With --wait, the command stops when no record has arrived for that long. The exit code is 6 if no
record arrived at all.

-k, --header, --text and --until search all partitions and print the records that match every
condition. --until implies --stop-at-end. A search that stops at the end starts from the oldest
record unless you specify --from, and exits with code 3 if nothing matches.

-o raw prints each body followed by a newline. -o body prints only the exact bytes of each body.

With --latest-by-key, the command reads one topic from the beginning, prints the latest record for
each key that has not been deleted, and then prints new records as they arrive. This is intended for
compacted topics.

With -g, the command joins a consumer group and acknowledges each record after printing it. With
--stop-at-end, it stops when the group has finished all records that existed at the start, and exits
with code 1 if any records became dead in the meantime.

With --ack manual, you settle records by writing commands to standard input:
  ack HANDLE
  nack HANDLE [DELAY [REASON]]
  term HANDLE REASON
HANDLE is TOPIC/PARTITION@OFFSET and is printed with each record. Records that are still unsettled
at the end of the input are returned to the group.

With --ack none, nothing is acknowledged. The group redelivers the records, but each delivery counts
as an attempt, and a record becomes dead after its last attempt. To inspect records without using up
attempts, read the topic directly: waxwing sub TOPIC --from earliest.

With --exec, a shell command runs for each record. It receives the body on standard input or, with
--exec-input jsonl, the whole record as a line that 'pub --jsonl' accepts. Its environment contains
WAXWING_TOPIC, WAXWING_PARTITION, WAXWING_OFFSET, WAXWING_ATTEMPT, WAXWING_PUBLISHER, and one
WAXWING_HEADER_NAME per header. Exit code 0 acknowledges the record. Any other exit code returns the
record to the group, and the end of the command's standard error output is kept in the dead letter.
In a group with --order key, --concurrency never runs two records with the same key concurrently.

After SIGTERM or Ctrl-C, a running --exec command has the --grace period to finish. If it does not
succeed, the record is returned and the delivery does not count as an attempt. If the record's lease
is lost, the command receives SIGTERM immediately. The command and its child processes never outlive
sub.`,
		Example: `  waxwing sub 'orders.>' --from earliest --stop-at-end
  waxwing sub logs.app --from -1h -o jsonl
  waxwing sub orders.eu -k order-17 --stop-at-end
  waxwing sub orders.eu -n 1 --wait 5s`,
		Args: cli.Args(cobra.ArbitraryArgs),
		RunE: func(c *cobra.Command, args []string) error {
			o.Topics, o.hasPartition = args, c.Flags().Changed("partition")
			if wait != "" {
				d, err := units.ParseDuration(wait)
				if err != nil || d <= 0 {
					return cli.UsageError("--wait %q: give a duration above zero, such as 5s", wait)
				}
				o.wait = d
			}

			if err := o.compileSearch(c.Flags().Changed("from")); err != nil {
				return err
			}

			choosesPosition := c.Flags().Changed("from") || o.hasPartition || o.local
			switch {
			case o.latestByKey && (len(args) != 1 || o.group != "" || choosesPosition):
				return cli.UsageError("sub --latest-by-key reads one whole topic; omit other topics, -g, --from, " +
					"--partition and --local")
			case o.group == "" && len(args) == 0:
				return cli.UsageError("sub: name at least one topic, or a consumer group with -g")
			case o.group == "" && (o.exec != "" || c.Flags().Changed("ack")):
				return cli.UsageError("sub: --exec and --ack require -g")
			case o.exec == "" && (c.Flags().Changed("grace") || c.Flags().Changed("concurrency")):
				return cli.UsageError("sub: --grace and --concurrency require --exec")
			case o.exec == "" && c.Flags().Changed("exec-input"):
				return cli.UsageError("sub: --exec-input requires --exec")
			case o.group == "":
				return Subscribe(c.Context(), a, &o)
			case len(args) > 0 || choosesPosition:
				return cli.UsageError("sub -g: the group defines the topics and positions; omit topics, --from, --partition "+
					"and --local. To move the group, run: waxwing group reset %s --to POSITION", o.group)
			}
			return consume(c.Context(), a, &o)
		},
	}

	f := c.Flags()
	f.StringVarP(&o.group, "group", "g", "", "consume as a member of this consumer group")
	f.StringVar(&o.exec, "exec", "", "with -g: run this shell command for each record")
	f.StringVar(&o.execFormat, "exec-input", "body", "with --exec: the command's standard input, body or jsonl")
	f.IntVar(&o.concurrency, "concurrency", 1, "with --exec: run up to `N` commands at once")
	f.Var((*units.Duration)(&o.grace), "grace",
		"with --exec: time that a running command has to finish after a stop signal")
	f.StringVar(&o.ack, "ack", "auto", "with -g: auto, manual (commands on standard input) or none")
	f.StringVar(&o.From, "from", "latest", "start position: latest, earliest, OFFSET, -1h, a timestamp or tail:N")
	f.IntVarP(&o.Count, "count", "n", 0, "stop after `N` records (default: no limit)")
	f.BoolVar(&o.StopAtEnd, "stop-at-end", false, "stop after the last record that exists now")
	f.BoolVar(&o.latestByKey, "latest-by-key", false, "print the latest record of each key, then new records")
	f.StringVar(&wait, "wait", "", "stop when no record has arrived for this long, such as 5s")
	f.BoolVar(&o.Headers, "headers", false, "show headers with -o pretty")
	o.addSearchFlags(f)
	cli.LocalFlag(c, &o.local)
	f.IntVar(&o.partition, "partition", 0, "read only this partition (default: all)")
	return c
}

// ParseStart parses a flag that names a start position.
func ParseStart(flag, s string) (client.Start, error) {
	kind, value, err := position.Parse(cmp.Or(s, "latest"))
	if err != nil {
		return client.Start{}, cli.UsageError("%s %q: %w", flag, s, err)
	}

	switch kind {
	case protocol.StartEarliest:
		return client.Earliest(), nil
	case protocol.StartTail:
		return client.Tail(value), nil
	case protocol.StartAgo:
		return client.Since(time.Duration(value) * time.Millisecond), nil
	case protocol.StartOffset:
		return client.AtOffset(value), nil
	case protocol.StartTime:
		return client.At(time.UnixMilli(value)), nil
	}

	return client.Latest(), nil
}

// options returns the options for the client.
func (o *SubOptions) options() (client.SubscribeOptions, error) {
	from, err := ParseStart("--from", o.From)
	if err != nil {
		return client.SubscribeOptions{}, err
	}

	s := client.SubscribeOptions{Topics: o.Topics, From: from, StopAtEnd: o.StopAtEnd, Local: o.local}
	if o.hasPartition {
		if o.partition < 0 || o.partition > math.MaxInt32 {
			return s, cli.UsageError("--partition %d: partitions are numbered from 0", o.partition)
		}
		n := uint32(o.partition)
		s.Partition = &n
	}

	if o.Count < 0 {
		return s, cli.UsageError("-n %d: the number must not be negative", o.Count)
	}
	return s, nil
}

// errIdle ends a subscription that received nothing for --wait.
var errIdle = errors.New("no record arrived")

// Subscribe prints records until ctx ends or a limit is reached.
func Subscribe(ctx context.Context, a *cli.App, o *SubOptions) error {
	options, err := o.options()
	if err != nil {
		return err
	}
	if !slices.Contains([]string{"", "pretty", "raw", "body", "jsonl", "json", "table"}, a.Flags.Output) {
		return cli.UsageError("-o %q: sub prints pretty, raw, body or jsonl", a.Flags.Output)
	}

	switch {
	case o.StopAtEnd && o.filter != nil && cli.IsTerminal(a.Stdout):
		a.ShowWaiting() // A search can print nothing for minutes.
	case o.StopAtEnd:
		a.ShowWaitingBesideOutput()
	}

	return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		if o.latestByKey {
			return printLatest(ctx, a, c, o)
		}

		var incomplete atomic.Pointer[error]
		var deleted error // OnEvent runs in the goroutine that reads.
		options.OnEvent = func(e client.Event) {
			a.Infof("note: %v", e)
			if err := lostTopic(e); err != nil && o.StopAtEnd {
				incomplete.Store(&err)
			}
			if gap, ok := e.(*client.GapEvent); ok && o.StopAtEnd && deleted == nil {
				deleted = checkGap(ctx, c, &options, gap)
			}
		}
		ctx, cancel, idle := o.withIdleTimer(ctx)
		defer cancel(nil)

		sub, err := c.Subscribe(ctx, options)
		if err != nil {
			return err
		}
		defer sub.Close()

		if err := o.checkTopics(a, sub.Assignments()); err != nil {
			return err
		}

		var found *recordSearch
		if o.filter != nil {
			found = newRecordSearch(o.filter, sub.Assignments())
		}

		shown, err := printMessages(ctx, a, sub, o, idle, found)
		if lost := incomplete.Load(); lost != nil && err == nil {
			return *lost
		}
		if deleted != nil && err == nil && !o.reachedCount(shown) {
			return deleted
		}
		if found != nil && err == nil && ctx.Err() == nil && shown == 0 {
			return found.errNotFound()
		}
		return finalError(ctx, c, err, shown)
	})
}

// checkTopics reports the topics and patterns that match nothing. With --stop-at-end, a missing topic is an error. A
// subscription without an end waits for it.
func (o *SubOptions) checkTopics(a *cli.App, assigned []client.Assignment) error {
	for _, text := range o.Topics {
		pattern, err := topic.ParsePattern(text)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(assigned, func(p client.Assignment) bool { return pattern.Match(topic.Name(p.Topic)) }) {
			continue
		}

		missing := "topic " + text
		if o.hasPartition {
			missing = fmt.Sprintf("partition %d of %s", o.partition, missing)
		}
		if _, named := pattern.Literal(); named && o.StopAtEnd {
			return &cli.ExitError{Code: cli.ExitNotFound, Err: fmt.Errorf("%s does not exist; see: waxwing topic ls", missing)}
		}
		a.Infof("there is no %s yet", missing)
	}
	return nil
}

// lostTopic returns an error if the event says that the rest of a topic can no longer be read.
func lostTopic(e client.Event) error {
	switch e := e.(type) {
	case *client.RecreatedEvent:
		return &cli.ExitError{Code: cli.ExitNotFound, Err: fmt.Errorf("the output may be incomplete: %w", e)}
	case *client.TopicDeniedEvent:
		return &cli.ExitError{Code: cli.ExitDenied, Err: fmt.Errorf("the output may be incomplete: %w", e)}
	}
	return nil
}

// checkGap returns an error if the records of a gap were deleted during the read.
func checkGap(ctx context.Context, c *client.Client, options *client.SubscribeOptions, gap *client.GapEvent) error {
	if options.From == client.AtOffset(gap.From) {
		return nil // The requested offset is gone, so the output only starts later.
	}

	// A purge and retention delete from the start of a partition. Later records were given up as unreadable.
	topics := c.Topics()
	if options.Local {
		topics = topics.Local()
	}
	info, err := topics.Get(ctx, gap.Topic)
	if err == nil && int(gap.Partition) < len(info.Offsets) && gap.From >= info.Offsets[gap.Partition].Low {
		return nil
	}
	return fmt.Errorf("the output is incomplete: %w", gap)
}

// reachedCount reports whether -n ends the command after this many records.
func (o *SubOptions) reachedCount(shown int) bool { return o.Count > 0 && shown == o.Count }

// printMessages shows messages and counts them. Unless found is nil, it shows only those that match.
func printMessages(ctx context.Context, a *cli.App, sub *client.Subscription, o *SubOptions,
	idle *idleTimer, found *recordSearch) (int, error) {
	reading, failOutput := context.WithCancelCause(ctx)
	defer failOutput(nil)

	// Nothing is acknowledged here, so a record need not be written before the next one is read. On a terminal, it must
	// keep its place among the notes.
	p := NewPrinter(a, o.Headers)
	if !cli.IsTerminal(a.Stdout) {
		out := newDelayedWriter(a.Stdout, failOutput)
		defer out.Flush()
		p.Out.Reset(out)
	}

	shown := 0
	for m, err := range sub.Messages(reading) {
		if reading.Err() != nil && ctx.Err() == nil {
			return shown, context.Cause(reading)
		}
		if err != nil {
			return shown, err
		}

		if found == nil || found.match(m) {
			// Time spent on a slow reader of the output must not count towards --wait.
			idle.Stop()
			if err := p.Print(m); err != nil {
				return shown, err
			}
			idle.restart()
			shown++
		}

		switch {
		case o.reachedCount(shown):
			return shown, nil
		case found == nil:
			a.Waitingf("records read: %d", shown)
		case found.isBehind():
			idle.restart() // Otherwise --wait would end the search before it has seen the stored records.
			found.showProgress(a, shown)
		case o.StopAtEnd:
			return shown, nil
		}
	}

	return shown, nil
}

// finalError returns the command's result once a subscription has ended with err. An end through --wait is a success if
// some records were shown and a broker still answers.
func finalError(ctx context.Context, c *client.Client, err error, shown int) error {
	if !errors.Is(context.Cause(ctx), errIdle) {
		return err
	}
	if errors.Is(err, errNotSettled) {
		return err
	}
	if shown == 0 {
		return &cli.ExitError{Code: cli.ExitTimeout, Err: errors.New("no record arrived within --wait")}
	}

	// Silence means that there are no more records only if a broker could have sent them.
	_, connected := c.ConnectionState()
	if connected {
		_, err = c.WhoAmI(context.WithoutCancel(ctx))
	}
	if !connected || err != nil {
		return &cli.ExitError{Code: cli.ExitConnect,
			Err: errors.New("no broker responded at the end of --wait, so records may be missing; try: waxwing doctor")}
	}
	return nil
}

// idleTimer ends a context with errIdle when nothing has arrived for a while.
type idleTimer struct {
	*time.Timer
	limit time.Duration
}

// withIdleTimer starts the timer of --wait. Without that flag it never fires.
func (o *SubOptions) withIdleTimer(ctx context.Context) (context.Context, context.CancelCauseFunc, *idleTimer) {
	ctx, cancel := context.WithCancelCause(ctx)
	limit := cmp.Or(o.wait, math.MaxInt64)
	idle := &idleTimer{time.AfterFunc(limit, func() { cancel(errIdle) }), limit}
	context.AfterFunc(ctx, func() { idle.Stop() })
	return ctx, cancel, idle
}

func (t *idleTimer) restart() { t.Reset(t.limit) }

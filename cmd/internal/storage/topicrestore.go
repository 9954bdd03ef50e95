package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/topicimport"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/topicrestore"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

const (
	// restoreMemoryBytes is the limit for the garbage collector that keeps the whole process below 512 MiB.
	restoreMemoryBytes = 384 << 20

	// progressLineInterval is the time between two lines of progress where there is no terminal.
	progressLineInterval = 5 * time.Second
)

// topicRestore is `waxwing topic restore`. It is in this package because it shares the flags of the archive.
type topicRestore struct {
	a       *cli.App
	command *cobra.Command

	archive   archiveFlags
	settings  cli.Settings[client.TopicSpec]
	options   topicrestore.Options
	bucketURL string
	abort     bool

	progress *cli.Progress
	lastStep string    // of the last line of progress
	lastLine time.Time // when that was printed
}

// NewTopicRestoreCommand returns `waxwing topic restore`. usage has the help text of each setting of a topic.
func NewTopicRestoreCommand(a *cli.App, usage map[string]string) *cobra.Command {
	r := &topicRestore{a: a}
	r.command = &cobra.Command{
		Use:   "restore NAME URL|FILE",
		Short: "Restore a deleted topic into a running cluster",
		Long: `Restore a topic from the archive at URL, as it was immediately before it was removed. Records keep
their offsets and timestamps, and groups resume at their previous offsets. The command reserves the
name, lists anything that it cannot restore, and prompts for confirmation. The topic is not visible
until the restore is complete.

If the command is interrupted, run it again to resume. It waits up to 5 minutes for an unresponsive
cluster; --timeout applies to the whole command.

To restore another point in time (--at, --before, or a snapshot FILE), specify a new name with --as,
so that offsets are never reused. Such a copy is never a queue, and group positions are not
restored.

Requires the 'import', 'manage' and 'publish' permissions on the topic name, and 'manage' on its
groups. You become the publisher of the restored records, and their "origin" field identifies the
original publisher. The private key never leaves this machine. See docs/runbooks/deleted-topic.md.`,
		Args: cli.Args(cobra.RangeArgs(1, 2)),
		RunE: r.run,
	}

	r.archive.add(r.command)
	r.archive.addEntry(r.command)

	f := r.command.Flags()
	f.Uint64Var(&r.options.Removal, "removal", 0,
		"`index` of the removal to undo, if the topic was removed more than once")
	f.StringVar(&r.options.As, "as", "", "restore a copy with this `name`")
	f.BoolVar(&r.options.RepeatForGroups, "repeat-for-groups", false,
		"with --as: allow existing groups whose patterns match the copy to receive all its records")
	f.StringVar(&r.options.Scratch, "scratch", "",
		"`directory` for an encrypted temporary file (default: $TMPDIR or /tmp)")
	f.StringVar(&r.bucketURL, "bucket", "",
		"with a snapshot: the archive `URL`, for tiered records that the snapshot omits")
	f.BoolVar(&r.abort, "abort", false, "abort an unfinished restore and release its name; no URL is required")

	// Only the settings that act at once have a flag. The others can be altered afterwards.
	var all cobra.Command
	r.settings.AddFlags(&all, setting.Topic, usage, true)
	for _, name := range []string{"max-age", "max-bytes", "max-records", "tiered", "local-age"} {
		f.AddFlag(all.Flags().Lookup(name))
	}

	return r.command
}

func (r *topicRestore) run(c *cobra.Command, args []string) error {
	r.options.Topic = args[0]
	r.options.Settings = r.settings.Spec
	r.options.Changed = r.settings.Given
	r.options.TrustRevoked = r.archive.trustRevoked
	r.options.Confirm = r.confirm
	r.options.Progress = r.showProgress

	name := cmp.Or(r.options.As, r.options.Topic)
	if _, err := topic.ParseName(name); err != nil {
		return cli.UsageError("topic restore: %w", err)
	}

	ctx, cancel := r.a.SlowRequest(c.Context())
	defer cancel()

	switch {
	case r.abort:
		question := "Give up the restore of " + name + ", and free its name?"
		return r.a.WithConfirmation(ctx, question, func(ctx context.Context, c *client.Client) error {
			_, err := topicimport.Step(ctx, c, name, &protocol.ImportAbort{Name: name})
			return err
		})
	case len(args) < 2:
		return cli.UsageError("topic restore: after the name, give the URL in archive.url, or a snapshot file")
	case r.options.RepeatForGroups && r.options.As == "":
		return cli.UsageError("--repeat-for-groups needs --as")
	}

	from := r.fromSnapshot
	if strings.Contains(args[1], "://") {
		from = r.fromArchive
	}

	return r.a.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return from(ctx, c, args[1]) })
}

// refuseFlags fails if one of the named flags is set, because it would have no effect.
func (r *topicRestore) refuseFlags(with string, names ...string) error {
	for _, name := range names {
		if r.command.Flags().Changed(name) {
			return cli.UsageError("--%s cannot be used with %s", name, with)
		}
	}
	return nil
}

func (r *topicRestore) fromArchive(ctx context.Context, c *client.Client, url string) error {
	if err := r.refuseFlags("an archive", "bucket"); err != nil {
		return err
	}

	r.archive.preferred = c.Welcome().Cluster
	r.options.Archive = func(context.Context) (*archive.Catalog, error) { return r.archive.catalog(r.command, r.a, url) }

	if flags := r.command.Flags(); flags.Changed("at") || flags.Changed("before") {
		if err := r.refuseFlags("--at or --before", "removal"); err != nil {
			return err
		}

		selected, err := r.archive.options(r.command, r.a, url)
		if err != nil {
			return err
		}
		if selected.Index == 0 {
			return cli.UsageError("there was no topic before the first entry; choose a later one with --before or --at")
		}

		r.options.Entry = selected.Index
		if strings.HasPrefix(r.archive.at, "-") {
			r.a.Infof("to resume this restore later, use --before %d instead of --at", selected.Index+1)
		}
	}

	return r.restore(ctx, c)
}

func (r *topicRestore) fromSnapshot(ctx context.Context, c *client.Client, name string) error {
	err := r.refuseFlags("a snapshot", "at", "before", "removal", "cluster", "history", "ignore", "trust-revoked")
	if err != nil {
		return err
	}

	if r.bucketURL != "" {
		b, err := bucket.Open(r.bucketURL)
		if err != nil {
			return cli.UsageError("--bucket: %w", err)
		}
		r.options.Bucket = forCommand(r.a, b)
	}

	file, err := safefile.Open(name)
	if err != nil {
		return cli.UsageError("%w", err)
	}
	defer file.Close()

	r.options.Snapshot = func() (io.Reader, error) {
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return nil, err
		}
		return r.archive.decrypt(r.a, file)
	}

	return r.restore(ctx, c)
}

// restore runs the restore, and prints its result.
func (r *topicRestore) restore(ctx context.Context, c *client.Client) error {
	limit := debug.SetMemoryLimit(-1)
	debug.SetMemoryLimit(min(limit, restoreMemoryBytes))
	defer debug.SetMemoryLimit(limit)

	r.progress = r.a.StartProgress("starting")
	result, err := topicrestore.Run(ctx, c, r.options)
	r.progress.Stop()

	// After an interrupt, the program does not print the error.
	if r.command.Context().Err() != nil && errors.Is(err, topicrestore.ErrUnfinished) {
		r.a.Warnf("%v", topicrestore.ErrUnfinished)
	}
	if err != nil {
		return withRestoreAdvice(err)
	}

	if result.AlreadyDone {
		r.a.Warnf("an earlier run has restored %s; this one has changed nothing, not even the topic's settings", result.Name)
	}

	t := &cli.Table{}
	t.Add("restored", result.Name)
	t.Add("as of", cli.FormatTime(result.Time))
	t.Add("partitions", result.Partitions)
	t.Add("offsets", result.Offsets)
	return r.a.Print(result, t)
}

// withRestoreAdvice adds to an error which flag helps.
func withRestoreAdvice(err error) error {
	choice, mustChoose := errors.AsType[*topicrestore.ChoiceError](err)

	switch {
	case mustChoose:
		t := &cli.Table{Head: []string{"INDEX", "TIME", "BY", "RECORDS"}}
		for _, removal := range choice.Removals {
			records := fmt.Sprint(removal.Records)
			if removal.Err != nil {
				records = "cannot be read"
			}
			t.Add(removal.Index, cli.FormatTime(removal.Time), cli.OrDash(removal.By), records)
		}
		return cli.UsageError("%w:\n%s", err, strings.Join(t.Lines(0), "\n"))
	case errors.Is(err, recovery.ErrNoTopic):
		return &cli.ExitError{Code: cli.ExitNotFound, Err: err}
	case errors.Is(err, recovery.ErrNeedsBucket):
		return cli.UsageError("%w; give the URL in archive.url with --bucket", err)
	}

	return withAdvice(err)
}

// confirm prints the plan, and asks. The warnings are printed also with -y and -q.
func (r *topicRestore) confirm(plan *topicrestore.Result) error {
	a := r.a
	r.progress.Stop()

	a.Infof("%s had %s in %s at %s (entry %d)", r.options.Topic, cli.Plural(int(plan.Offsets), "offset"),
		cli.Plural(plan.Partitions, "partition"), cli.FormatTime(plan.Time), plan.Index)
	if plan.RemovedBy != "" {
		a.Infof("it was removed by %s", cli.Printable(plan.RemovedBy))
	}
	if plan.ResumedAt > 0 {
		a.Infof("resuming after %s", cli.Plural(int(plan.ResumedAt), "offset"))
	}
	if len(plan.Groups) > 0 {
		a.Infof("groups that resume at their offsets: %s", cli.Printable(strings.Join(plan.Groups, ", ")))
	}

	a.Infof("you become the publisher of the records; their field 'origin' names the original publisher")
	a.Infof("records that were erased on purpose since then are restored, too; records past their time to live are not")
	a.ShowStakes("running subscribers whose pattern matches " + plan.Name + " get its whole history; if repeats would " +
		"do harm, stop them first")
	for _, warning := range plan.Warnings {
		a.Warnf("warning: %s", cli.Printable(warning))
	}

	err := a.Confirm("Restore topic " + plan.Name + "?")
	r.progress = a.StartProgress("restoring")
	return err
}

// showProgress updates the line on a terminal. Elsewhere it prints a line now and then, as a restore may take hours.
func (r *topicRestore) showProgress(step string, done, total uint64) {
	text := step
	if total > 0 {
		text = fmt.Sprintf("%s: %d of %d (%d %%)", step, done, total, done*100/total)
	}
	r.progress.Setf("%s", text)

	if step == r.lastStep && time.Since(r.lastLine) < progressLineInterval {
		return
	}

	r.lastStep = step
	r.lastLine = time.Now()
	if !cli.IsTerminal(r.a.Stderr) {
		r.a.Infof("%s", text)
	}
}

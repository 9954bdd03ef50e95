package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// deadChunk is how many records are in memory at a time. It is the limit of one request.
	deadChunk = 1_000

	// workerWait is how long a replay waits for room in a group that nobody works on. Workers may be restarting.
	workerWait = 30 * time.Second

	// progressLineInterval is the time between two lines of progress where there is no terminal.
	progressLineInterval = 5 * time.Second
)

func newDeadReplay(a *cli.App) *cobra.Command {
	s := &deadSelection{a: a}
	var republish bool
	c := &cobra.Command{Use: "replay GROUP", Short: "Redeliver dead records to this group only",
		Args: cli.Args(cobra.ExactArgs(1)),
		Long: `Redeliver dead records to this group only. The records are not published again, and their delivery
counts restart at 1.

Up to 10,000 replayed records can be pending per partition. The command continues as workers consume
them, and fails after 30 s without a worker. --timeout applies to the whole command.

If you lack permission to see some records, or some are no longer in their topic, the command
replays the others and then fails. The dead letters of the skipped records are kept.

With --republish, each dead letter whose original record no longer exists is published to the
original topic under your identity, and then purged. Other groups and subscribers also receive the
new record. It keeps its key, headers and partition, and has no TTL. You need permission both to
publish and to purge; this is checked first. If the command fails, run it again within ten minutes
and as the same identity, so that no record is published twice.`,
		RunE: s.runWith(func(ctx context.Context) error { return s.replay(ctx, republish) })}

	s.filter.addFlags(c)
	c.Flags().BoolVar(&republish, "republish", false,
		"if the original record no longer exists, publish the dead letter as a new record for all groups, and purge it")
	return c
}

func newDeadPurge(a *cli.App) *cobra.Command {
	s := &deadSelection{a: a}
	c := &cobra.Command{Use: "purge GROUP",
		Short: "Discard a group's dead records, so that they cannot be replayed",
		Args:  cli.Args(cobra.ExactArgs(1)),
		Long: `Remove records from the group's list of dead records. They cannot be replayed afterward.

Dead letters are deleted only from the beginning of the dead-letter topic. A purged dead letter
remains readable in that topic if any other record precedes it, such as another group's dead letter,
or if another group has not yet consumed it. The command reports when this happens.`,
		RunE: s.runWith(s.purge)}

	s.filter.addFlags(c)
	return c
}

// deadSelection is the dead records that a filter has selected when the command began. There may be millions, so it
// keeps only their bounds. Records that die later are outside these, or a replay of failing jobs would never end.
type deadSelection struct {
	a      *cli.App
	filter deadFilter
	client *client.Client
	group  string

	count    uint64
	orphans  uint64           // how many of them are dead letters that cannot be replayed
	ends     map[uint64]int64 // by the ID of a partition, the offset after the last record that is listed there
	lastDied time.Time
	first    []*client.DeadRecord // the first chunk, for a preview

	deadLetterTopic string // "" if all the records are parked
}

// placeOf returns where a record is listed: in the dead-letter topic, or else in its own.
func placeOf(r *client.DeadRecord) (partition uint64, offset int64) {
	if r.Item.DeadLetterID != 0 {
		return r.Item.DeadLetterID, r.Item.DeadLetterOffset
	}
	return r.Item.ID, r.Item.Offset
}

// runWith returns the RunE of a command that selects the records, and then calls act.
func (s *deadSelection) runWith(act func(context.Context) error) func(*cobra.Command, []string) error {
	return s.a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
		s.client = c
		s.group = args[0]
		s.ends = map[uint64]int64{}

		for r, err := range s.filter.apply(c.Groups().DeadRecords(ctx, s.group)) {
			if err != nil {
				return err
			}

			partition, offset := placeOf(r)
			s.ends[partition] = offset + 1
			s.deadLetterTopic = cmp.Or(s.deadLetterTopic, r.DeadLetterTopic)
			s.count++
			if len(s.first) < deadChunk {
				s.first = append(s.first, r)
			}
			if isOrphan(r) {
				s.orphans++
			}
			if r.Died.After(s.lastDied) {
				s.lastDied = r.Died
			}
		}

		incomplete := s.filter.checkComplete(ctx, c, s.group)
		return errors.Join(act(ctx), incomplete)
	})
}

// stillDead yields the selected records that are in a new list of the dead ones.
func (s *deadSelection) stillDead(all iter.Seq2[*client.DeadRecord, error]) iter.Seq2[*client.DeadRecord, error] {
	return func(yield func(*client.DeadRecord, error) bool) {
		// The bounds replace -n, which would also count the records that have died since.
		filter := s.filter
		filter.count = 0
		left := s.count

		for r, err := range filter.apply(all) {
			if err != nil {
				yield(nil, err)
				return
			}

			if partition, offset := placeOf(r); offset < s.ends[partition] && !r.Died.After(s.lastDied) {
				left--
				if !yield(r, nil) {
					return
				}
			}
			if left == 0 {
				return
			}
		}
	}
}

// eachChunk passes those of the records that are still dead to visit, and returns the sum of its results.
func (s *deadSelection) eachChunk(ctx context.Context,
	visit func([]*client.DeadRecord) (uint64, error)) (sum uint64, _ error) {
	var chunk []*client.DeadRecord
	flush := func() error {
		n, err := visit(chunk)
		sum += n
		chunk = nil
		return err
	}

	for r, err := range s.stillDead(s.client.Groups().DeadRecords(ctx, s.group)) {
		if err != nil {
			return sum, err
		}

		chunk = append(chunk, r)
		if len(chunk) == deadChunk {
			if err := flush(); err != nil {
				return sum, err
			}
		}
	}

	err := flush()
	return sum, err
}

func (s *deadSelection) purge(ctx context.Context) error {
	lines, err := s.client.Groups().PreviewPurge(ctx, s.group, s.first...)
	if err != nil {
		return err
	}
	if s.count > deadChunk && len(lines) > 0 {
		s.a.ShowStakes(fmt.Sprintf("For the first %d records:", deadChunk))
	}

	s.a.ShowPreview(lines)
	question := fmt.Sprintf("Purge %d dead records of group %s? This cannot be undone.", s.count, s.group)
	if err := s.a.Confirm(question); err != nil {
		return err
	}

	purged, err := s.eachChunk(ctx, func(chunk []*client.DeadRecord) (uint64, error) {
		return s.client.Groups().Purge(ctx, s.group, chunk...)
	})
	if err == nil && s.deadLetterTopic != "" {
		s.warnOfReadable(ctx)
	}

	t := &cli.Table{}
	t.Add("purged", purged)
	return errors.Join(s.a.Print(map[string]uint64{"purged": purged}, t), err)
}

// warnOfReadable says if purged dead letters are still in their topic, which can delete records only from its front.
func (s *deadSelection) warnOfReadable(ctx context.Context) {
	info, err := s.client.Topics().Get(ctx, s.deadLetterTopic)
	if err != nil {
		s.a.Warnf("purged dead letters may stay readable: their topic could not be checked: %v", err)
		return
	}

	for _, p := range info.Offsets {
		if p.Low < s.ends[p.ID] {
			s.a.Warnf("purged dead letters stay readable in %s, because other records come before them, or another "+
				"group has not consumed them; when no group needs any of its records, delete them all with: "+
				"waxwing topic purge %[1]s", s.deadLetterTopic)
			return
		}
	}
}

// replay delivers the records again. With republish, it then publishes the dead letters whose originals are gone.
func (s *deadSelection) replay(ctx context.Context, republish bool) error {
	ctx, cancel := s.a.SlowRequest(ctx)
	defer cancel()

	if s.count == 0 {
		s.noteMissingDeadLetterTopic(ctx)
	}

	publisher := &republisher{deadSelection: s, targets: map[string]*republishTarget{}}
	publishes := republish && s.orphans > 0
	if publishes {
		if err := publisher.check(ctx); err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		if err := publisher.warn(); err != nil {
			return err
		}
	}

	replayed, err := s.replayOriginals(ctx)
	if err == nil && publishes {
		err = publisher.run(ctx)
	}
	if handled := replayed + publisher.published; err == nil && handled < s.count {
		err = s.explainRest(ctx, s.count-handled)
	}

	t := &cli.Table{}
	t.Add("replayed", replayed)
	counts := map[string]uint64{"replayed": replayed}
	if republish {
		t.Add("republished", publisher.published)
		counts["republished"] = publisher.published
	}
	return errors.Join(s.a.Print(counts, t), err)
}

// noteMissingDeadLetterTopic explains an empty list if the group may have lost its dead-letter topic by mistake.
func (s *deadSelection) noteMissingDeadLetterTopic(ctx context.Context) {
	if info, err := s.client.Groups().Get(ctx, s.group); err == nil && info.DeadLetter == "" {
		s.a.Infof("note: group %s has no dead-letter topic; if it had one, its dead letters are listed again after: "+
			"waxwing group alter %[1]s --dead-letter TOPIC", s.group)
	}
}

// replayOriginals replays the records that are still in a topic of the group, and returns their number.
func (s *deadSelection) replayOriginals(ctx context.Context) (uint64, error) {
	var done uint64
	var lastLine time.Time
	progress := s.a.StartProgress("replaying")
	defer progress.Stop()

	showWaiting := func() {
		text := fmt.Sprintf("replayed %d of %d; waiting for the workers to make room", done, s.count)
		progress.Setf("%s", text)
		if !cli.IsTerminal(s.a.Stderr) && time.Since(lastLine) >= progressLineInterval {
			lastLine = time.Now()
			s.a.Infof("%s", text)
		}
	}

	return s.eachChunk(ctx, func(chunk []*client.DeadRecord) (uint64, error) {
		// The broker would accept a parked record that compaction has removed, and then deliver nothing.
		chunk = slices.DeleteFunc(chunk, func(r *client.DeadRecord) bool { return r.Gone })

		n, err := s.replayWhenRoom(ctx, chunk, showWaiting)
		done += n
		progress.Setf("replayed %d of %d", done, s.count)
		return n, err
	})
}

// replayWhenRoom replays records as soon as the limits of the group allow it. It calls waiting before each pause.
func (s *deadSelection) replayWhenRoom(ctx context.Context, chunk []*client.DeadRecord,
	waiting func()) (uint64, error) {
	backoff := tick.Backoff{Min: 100 * time.Millisecond, Max: 5 * time.Second}
	lastWork := time.Now()
	var lastPending uint64

	for {
		n, refusal := s.client.Groups().Replay(ctx, s.group, chunk...)
		if !errors.Is(refusal, client.ErrLimit) {
			return n, refusal
		}

		info, err := s.client.Groups().Get(ctx, s.group)
		if err != nil {
			return 0, err
		}

		// Workers over HTTPS are members only now and then, so a falling number counts as work, too.
		var pending uint64
		for _, p := range info.Positions {
			pending += p.Replayed
		}
		if pending < lastPending || pending > 0 && info.Members.Count > 0 && !info.Paused {
			lastWork = time.Now()
		}
		lastPending = pending

		if time.Since(lastWork) > workerWait {
			return 0, fmt.Errorf("%w; no worker has consumed the replayed records for %v; start workers or resume the group, "+
				"and run this command again", refusal, workerWait)
		}

		waiting()
		if !tick.Pause(ctx, backoff.Next()) {
			return 0, fmt.Errorf("%w while waiting for the workers to consume replayed records; to go on, "+
				"run this command again", context.Cause(ctx))
		}
	}
}

// explainRest says why some records were not replayed. That is an error if they are still dead.
func (s *deadSelection) explainRest(ctx context.Context, missing uint64) error {
	var gone, orphans uint64
	for r, err := range s.stillDead(s.client.Groups().DeadRecords(ctx, s.group)) {
		if err != nil {
			return err
		}

		gone++
		if isOrphan(r) {
			orphans++
		}
	}

	if gone < missing {
		s.a.Warnf("%d records were not replayed now: they were replayed, purged or deleted meanwhile", missing-gone)
	}
	if gone == 0 {
		return nil
	}

	text := cli.Plural(int(gone), "record") + " cannot be replayed, because the original is no longer in a topic of " +
		"the group"
	if orphans == 0 {
		return fmt.Errorf("%s; add that topic again with 'waxwing group alter', "+
			"or discard the dead records with 'waxwing dlq purge %s'", text, s.group)
	}
	return fmt.Errorf("%s; to publish %s anew, also for other groups, run this command with --republish", text,
		cli.Plural(int(orphans), "dead letter"))
}

package storage

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// NewCommand returns `waxwing storage`.
func NewCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("storage", "Inspect and verify a node's on-disk data", newStorageStatus(a),
		newStorageVerify(a), newStorageScrub(a), newStorageErase(a), newStorageSkip(a))
}

// segmentHead are the column titles of a list of segments.
var segmentHead = []string{"SEGMENT", "STATE", "ENTRIES", "PARTITIONS", "RECORDS", "BATCHES", "BYTES", "DISK", "DIGEST",
	"CHECKED", "ERROR"}

func segmentCells(s *admin.SegmentInfo) []any {
	entries := "-"
	if s.Index > 0 {
		entries = fmt.Sprintf("%d..%d", s.From, s.Index)
	}
	return []any{s.Name, s.State, entries, s.Partitions, s.Records, s.Batches, cli.Bytes(s.Bytes),
		cli.Bytes(s.DiskBytes), cli.OrDash(s.Digest), cli.FormatTime(s.Checked), cli.OrDash(s.Error)}
}

func newStorageStatus(a *cli.App) *cobra.Command {
	var extents bool
	c := &cobra.Command{Use: "status", Short: "List a node's segments with their state, directory, files and ranges",
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			return storageStatus(ctx, a, c, extents)
		})}
	c.Flags().BoolVar(&extents, "extents", false,
		"with -o json, also show which records of each partition a segment contains")
	return c
}

func storageStatus(ctx context.Context, a *cli.App, c *client.Client, extents bool) error {
	info, err := admin.New(c).Storage().Status(ctx)
	if err != nil {
		return err
	}

	for i := 0; extents && i < len(info.Segments); i++ {
		segment := &info.Segments[i]
		segment.Extents, err = client.Collect(admin.New(c).Storage().Extents(ctx, segment.Name))
		if err != nil {
			return err
		}
	}

	if err := a.Print(info, segmentTable(info.Segments)); err != nil {
		return err
	}

	a.Infof("node %s: %s free of %s, publishes are refused below %s; Raft log %d..%d; %d of %d sealed segments wait to "+
		"be checked, %d corrupt",
		info.Node, cli.Bytes(info.Free), cli.Bytes(info.Total), cli.Bytes(info.Guard),
		info.LogFirst, info.LogLast, info.Scrub.Due, info.Scrub.Sealed,
		info.Scrub.Damaged)

	for _, k := range info.Keys {
		a.Infof("key %s: %s", k.ID, describeKey(&k))
	}
	return nil
}

// describeKey says what an operator may do with an encryption key.
func describeKey(k *admin.KeyInfo) string {
	use := cli.Plural(k.Segments, "segment")
	if k.RaftLog {
		use += " and the Raft log"
	}

	switch {
	case k.Current:
		return "current, used by " + use
	case !k.Needed:
		return "not needed by this node"
	case k.ID == "none":
		return "still unencrypted: " + use
	case !k.Given:
		return "REMOVED TOO EARLY: put it back before a restart; still needed by " + use
	}

	return "still needed by " + use
}

func segmentTable(list []admin.SegmentInfo) *cli.Table {
	t := &cli.Table{
		Head:     segmentHead,
		Optional: []string{"RECORDS", "DISK", "ENTRIES", "CHECKED", "BYTES", "PARTITIONS", "BATCHES", "DIGEST"},
	}
	for i := range list {
		t.Add(segmentCells(&list[i])...)
	}
	return t
}

func newStorageScrub(a *cli.App) *cobra.Command {
	var show, wait bool
	c := &cobra.Command{
		Use:   "scrub",
		Short: "Check a node's sealed segments for corruption in the background, or show the progress",
		Long: `Start a background check of all sealed segments on the node. The node reads them at
storage.scrub_bytes_per_second and compares them with the checksums recorded when they were sealed.
Without this command, the node checks each segment once per storage.scrub_interval. With --wait or
--show, the exit code is 1 if a segment is corrupt.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			if show && wait {
				return cli.UsageError("storage scrub: use --show or --wait, not both")
			}
			return a.WithClient(c.Context(), func(ctx context.Context, c *client.Client) error {
				return storageScrub(ctx, a, c, !show, wait)
			})
		},
	}

	c.Flags().BoolVar(&show, "show", false, "only show the progress of the current check")
	c.Flags().BoolVar(&wait, "wait", false, "wait until all segments are checked")
	return c
}

// scrubPollInterval is how often --wait checks the progress.
const scrubPollInterval = time.Second

// storageScrub prints the state of the node's scrub. With start it begins a new one first, and with wait it waits for
// the end.
func storageScrub(ctx context.Context, a *cli.App, c *client.Client, start, wait bool) error {
	first := admin.New(c).Storage().ScrubStatus
	if start {
		first = admin.New(c).Storage().StartScrub
	}

	s, err := first(ctx)
	for err == nil && wait && s.Due > 0 {
		a.Infof("%d of %d segments left, %s", s.Due, s.Sealed, cli.Bytes(s.DueBytes))
		if !tick.Pause(ctx, scrubPollInterval) {
			return context.Cause(ctx)
		}
		s, err = admin.New(c).Storage().ScrubStatus(ctx)
	}

	if err != nil {
		return err
	}

	t := &cli.Table{Head: []string{"SEALED", "DUE", "DUE_SIZE", "CORRUPT", "READING", "OLDEST", "PER_SECOND"}}
	t.Add(s.Sealed, s.Due, cli.Bytes(s.DueBytes), s.Damaged, cli.OrDash(s.Segment), cli.FormatTime(s.Oldest),
		cli.Bytes(s.BytesPerSecond))
	err = a.Print(s, t)

	// A command that has only started a scrub has no result yet, so earlier damage does not make it fail.
	if err == nil && s.Damaged > 0 && (wait || !start) {
		err = &cli.ExitError{Code: cli.ExitFailure,
			Err: fmt.Errorf("%d segments are corrupt; see: waxwing storage status", s.Damaged)}
	}
	return err
}

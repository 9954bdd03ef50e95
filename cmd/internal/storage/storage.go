package storage

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

func NewCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("storage", "Inspect and check the data of a node on disk", newStorageStatus(a),
		newStorageVerify(a), newStorageScrub(a), newStorageSkip(a))
}

// SegmentJSON is a segment as -o json prints it.
type SegmentJSON struct {
	Name string `json:"name"`
	Dir  string `json:"dir"`
	// active, sealing, sealed, damaged, repairing; of a stopped node also unsealed
	State      string       `json:"state"`
	First      uint64       `json:"first"` // First and Last are the rotations that it covers
	Last       uint64       `json:"last"`
	From       uint64       `json:"from"` // raft indexes; 0 = not sealed
	Index      uint64       `json:"index"`
	Partitions int          `json:"partitions"`
	Batches    uint64       `json:"batches"` // 0 = not sealed
	Records    uint64       `json:"records"`
	Bytes      uint64       `json:"bytes"`
	DiskBytes  uint64       `json:"disk_bytes"`
	Digest     string       `json:"digest"`
	Checked    string       `json:"checked"`
	Error      string       `json:"error"`
	Files      []fileJSON   `json:"files"`
	Extents    []extentJSON `json:"extents,omitempty"` // with --extents
}

type fileJSON struct {
	Name string `json:"name"`
	Size uint64 `json:"size"`
	CRC  string `json:"crc32c"` // "" = none: batches have their own
}

type extentJSON struct {
	Partition uint64 `json:"partition"` // id
	Base      int64  `json:"base"`
	Next      int64  `json:"next"`
	Bytes     uint64 `json:"bytes"`
	First     string `json:"first"` // append times
	Last      string `json:"last"`
}

// segmentHead are the column titles of a list of segments.
var segmentHead = []string{"SEGMENT", "STATE", "ENTRIES", "PARTITIONS", "RECORDS", "BATCHES", "BYTES", "DISK", "DIGEST",
	"CHECKED", "ERROR"}

func (s *SegmentJSON) cells() []any {
	entries := "-"
	if s.Index > 0 {
		entries = fmt.Sprintf("%d..%d", s.From, s.Index)
	}
	return []any{s.Name, s.State, entries, s.Partitions, s.Records, s.Batches, cli.Bytes(s.Bytes),
		cli.Bytes(s.DiskBytes), cli.OrDash(s.Digest), cli.OrDash(s.Checked), cli.OrDash(s.Error)}
}

func crcText(sum uint32) string {
	if sum == 0 {
		return ""
	}
	return fmt.Sprintf("%08x", sum)
}

func segmentOf(s *client.SegmentInfo) SegmentJSON {
	j := SegmentJSON{Name: s.Name, Dir: s.Dir, State: s.State.String(), First: s.First, Last: s.Last, From: s.From,
		Index: s.Index, Partitions: int(s.Partitions), Batches: s.Batches, Records: s.Records,
		Bytes: s.Bytes, DiskBytes: s.DiskBytes, Digest: s.Digest, Checked: cli.FormatTime(s.Checked), Error: s.Error,
		Files: []fileJSON{}}
	for _, f := range s.Files {
		j.Files = append(j.Files, fileJSON{f.Name, f.Size, crcText(f.Sum)})
	}
	return j
}

// scrubJSON is a scrub as -o json prints it.
type scrubJSON struct {
	Segment        string `json:"segment"` // being read
	Asked          string `json:"asked"`
	Oldest         string `json:"oldest"`
	Due            uint32 `json:"due"`
	DueBytes       uint64 `json:"due_bytes"`
	Sealed         uint32 `json:"sealed"`
	Damaged        uint32 `json:"damaged"`
	BytesPerSecond uint64 `json:"bytes_per_second"`
	IntervalMs     int64  `json:"interval_ms"`
}

func scrubOf(s *client.ScrubInfo) scrubJSON {
	return scrubJSON{s.Segment, cli.FormatTime(s.Asked), cli.FormatTime(s.Oldest), s.Due, s.DueBytes, s.Sealed,
		s.Damaged, s.BytesPerSecond, s.Interval.Milliseconds()}
}

func newStorageStatus(a *cli.App) *cobra.Command {
	var extents bool
	c := &cobra.Command{Use: "status", Short: "List the segments of a node with state, folder, files and ranges",
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			return storageStatus(ctx, a, c, extents)
		})}
	c.Flags().BoolVar(&extents, "extents", false,
		"with -o json, also show which records of each partition a segment contains")
	return c
}

func storageStatus(ctx context.Context, a *cli.App, c *client.Client, extents bool) error {
	info, err := c.Storage().Status(ctx)
	if err != nil {
		return err
	}
	list := []SegmentJSON{}
	for i := range info.Segments {
		s := segmentOf(&info.Segments[i])
		if extents {
			if s.Extents, err = extentsOf(ctx, c, s.Name); err != nil {
				return err
			}
		}
		list = append(list, s)
	}
	out := struct {
		Node     string        `json:"node"`
		Free     uint64        `json:"free_bytes"`
		Total    uint64        `json:"total_bytes"`
		Guard    uint64        `json:"guard_bytes"`
		LogFirst uint64        `json:"log_first"`
		LogLast  uint64        `json:"log_last"`
		Scrub    scrubJSON     `json:"scrub"`
		Segments []SegmentJSON `json:"segments"`
	}{info.Node, info.Free, info.Total, info.Guard, info.LogFirst, info.LogLast, scrubOf(&info.Scrub), list}
	if err := a.Print(out, segmentTable(list)); err != nil {
		return err
	}
	a.Infof("node %s: %s free of %s, publishes are refused below %s; raft log %d..%d; %d of %d sealed segments "+
		"wait to be checked, %d damaged",
		info.Node, cli.Bytes(info.Free), cli.Bytes(info.Total), cli.Bytes(info.Guard),
		info.LogFirst, info.LogLast, info.Scrub.Due, info.Scrub.Sealed,
		info.Scrub.Damaged)
	return nil
}

func segmentTable(list []SegmentJSON) *cli.Table {
	t := &cli.Table{Head: segmentHead}
	for i := range list {
		t.Add(list[i].cells()...)
	}
	return t
}

func extentsOf(ctx context.Context, c *client.Client, segment string) ([]extentJSON, error) {
	list, err := c.Storage().Extents(ctx, segment)
	out := []extentJSON{}
	for _, e := range list {
		out = append(out, extentJSON{e.Partition, e.Base, e.Next, e.Bytes, cli.FormatTime(e.First),
			cli.FormatTime(e.Last)})
	}
	return out, err
}

func newStorageScrub(a *cli.App) *cobra.Command {
	var show, wait bool
	c := &cobra.Command{
		Use:   "scrub",
		Short: "Check all sealed segments in the background, or show the progress",
		Long: `Make the node check all its sealed segments now, in the background. It reads them at
storage.scrub_bytes_per_second and compares them with the checksums from when they were sealed.
Without this command, the node checks each segment once per storage.scrub_interval. With --wait or
--show, the exit code is 1 if a segment is damaged.`,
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

// scrubLookAgain is how often --wait checks the progress.
const scrubLookAgain = time.Second

func storageScrub(ctx context.Context, a *cli.App, c *client.Client, start, wait bool) error {
	s, err := c.Storage().Scrub(ctx, start)
	for err == nil && wait && s.Due > 0 {
		a.Infof("%d of %d segments left, %s", s.Due, s.Sealed, cli.Bytes(s.DueBytes))
		if !tick.Pause(ctx, scrubLookAgain) {
			return context.Cause(ctx)
		}
		s, err = c.Storage().Scrub(ctx, false)
	}
	if err != nil {
		return err
	}
	j := scrubOf(&s)
	t := &cli.Table{Head: []string{"SEALED", "DUE", "DUE_SIZE", "DAMAGED", "READING", "OLDEST", "PER_SECOND"}}
	t.Add(j.Sealed, j.Due, cli.Bytes(j.DueBytes), j.Damaged, cli.OrDash(j.Segment), j.Oldest,
		cli.Bytes(j.BytesPerSecond))
	err = a.Print(j, t)
	if err == nil && s.Damaged > 0 && (wait || !start) {
		err = &cli.ExitError{Code: cli.ExitFailure,
			Err: fmt.Errorf("%d segments are damaged; see: waxwing storage status", s.Damaged)}
	}
	return err
}

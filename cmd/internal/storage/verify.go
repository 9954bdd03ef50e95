package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// newStorageVerify returns `waxwing storage verify`. It checks the folder of a stopped node itself, or asks a running
// broker to check its segments.
func newStorageVerify(a *cli.App) *cobra.Command {
	var rate string
	var loadKeys func() (*keyring.Ring, error)
	c := &cobra.Command{
		Use:   "verify [DIR]",
		Short: "Check a node's sealed segments for corruption now (exit code 1 if any is found)",
		Long: `Check a node's data for corruption. Without DIR, the running broker reads and verifies its sealed
segments immediately, one at a time.

DIR is the data directory of a stopped node (node.data_dir). With DIR, the command verifies the
segments, every Raft log entry, and node.json. It does not modify the directory, and no broker can
start on the directory while the command is running. It cannot detect that an entire segment is
missing; the node detects this at its next start.`,
		Args: cli.Args(cobra.MaximumNArgs(1)),
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 1 {
				if rate != "" {
					return cli.UsageError("storage verify DIR: --rate only works without DIR")
				}
				keys, err := loadKeys()
				if err != nil {
					return err
				}
				return verifyFolder(c.Context(), a, args[0], keys)
			}

			perSecond := uint64(0)
			if rate != "" {
				var err error
				if perSecond, err = units.ParseSize(rate); err != nil || perSecond == 0 {
					return cli.UsageError("--rate %q: give a number of bytes per second, such as 64MiB", rate)
				}
			}

			return a.WithClient(c.Context(), func(ctx context.Context, c *client.Client) error {
				return verifyNode(ctx, a, c, perSecond)
			})
		},
	}

	c.Flags().StringVar(&rate, "rate", "", "read at most this many bytes per second, such as 64MiB (default: no limit)")
	loadKeys = a.KeyFlag(c)
	return c
}

// errDamaged returns the error of a verification that found damage.
func errDamaged(n int) error {
	return &cli.ExitError{Code: cli.ExitFailure, Err: fmt.Errorf("corruption found: %d; see above", n)}
}

// verifyNode makes a running broker check its segments, with one request for each. It goes on after a damaged segment,
// so that all damage is listed, and fails at the end.
func verifyNode(ctx context.Context, a *cli.App, c *client.Client, perSecond uint64) error {
	info, err := admin.New(c).Storage().Status(ctx)
	if err != nil {
		return err
	}

	list := []admin.SegmentInfo{}
	damaged := 0
	progress := a.StartProgress("verifying")
	defer progress.Stop()

	for i := range info.Segments {
		progress.Setf("verifying segment %d of %d", i+1, len(info.Segments))
		request, cancel := a.SlowRequest(ctx)
		s, err := admin.New(c).Storage().Verify(request, info.Segments[i].Name,
			admin.VerifyOptions{BytesPerSecond: perSecond})
		cancel()
		if errors.Is(err, client.ErrNotFound) {
			progress.Infof("%s was deleted or merged in the meantime", info.Segments[i].Name)
			continue
		}
		if err != nil {
			return err
		}

		if s.Error != "" {
			damaged++
		}

		progress.Infof("%d of %d: %s %s", i+1, len(info.Segments), s.Name, s.State)
		list = append(list, s)
	}

	progress.Stop()
	out := struct {
		Node     string              `json:"node"`
		Damaged  int                 `json:"damaged"`
		Segments []admin.SegmentInfo `json:"segments"`
	}{info.Node, damaged, list}

	if err := a.Print(out, segmentTable(list)); err != nil || damaged == 0 {
		return err
	}
	return errDamaged(damaged)
}

// folderJSON is a stopped node's data folder as -o json prints it.
type folderJSON struct {
	Dir      string              `json:"dir"`
	Node     string              `json:"node"`
	Damaged  int                 `json:"damaged"`
	Errors   []string            `json:"errors"` // damage outside the segments
	Log      folderLogJSON       `json:"log"`
	Segments []admin.SegmentInfo `json:"segments"`
}

type folderLogJSON struct {
	First   uint64 `json:"first"`
	Last    uint64 `json:"last"`
	Mark    uint64 `json:"mark"` // the end that the log must reach
	Entries uint64 `json:"entries"`
	Bytes   uint64 `json:"bytes"`
	Error   string `json:"error"`
}

// verifyFolder checks the segments, the raft log and the files of a stopped node, and changes nothing. It goes on after
// damage, so that all of it is listed, and fails at the end.
func verifyFolder(ctx context.Context, a *cli.App, dir string, keys *keyring.Ring) error {
	// Check these first, so that neither another layout nor a missing key is reported as damage.
	if err := cluster.CheckLayout(dir, keys); err != nil {
		return err
	}
	if err := cluster.CheckKeys(dir, keys); err != nil {
		return cli.UsageError("%w", err)
	}

	// The lock keeps a broker from starting on the folder meanwhile.
	lock, err := datadir.LockReadOnly(dir)
	if err != nil {
		return err
	}
	defer lock.Close()

	out := folderJSON{Dir: dir, Errors: []string{}, Segments: []admin.SegmentInfo{}}
	progress := a.StartProgress("verifying the segments")
	defer progress.Stop()

	err = storage.Verify(ctx, filepath.Join(dir, "storage"), keys, func(s storage.SegmentStatus) {
		progress.Infof("%s %s %s", s.Name, s.State, s.Error)
		out.add(&s)
	})

	// An interrupt, or a shortage of memory or file descriptors, says nothing about the data. Any other error counts as
	// damage.
	if ctx.Err() != nil || durable.IsShortage(err) {
		return err
	}

	// The check of the raft log needs to know at which entry the sealed segments end.
	head, sealed, headErr := storage.ReadHead(filepath.Join(dir, "storage"), keys)
	for _, err := range []error{err, headErr} {
		if err != nil {
			out.Errors = append(out.Errors, fmt.Sprint(err))
		}
	}

	progress.Setf("verifying the Raft log")
	r, err := recovery.CheckDataDir(ctx, lock, keys, func() (storage.Head, bool) { return head, sealed })
	if err != nil {
		return err
	}

	progress.Stop()
	out.report(&r)
	out.Damaged += len(out.Errors)
	if err := a.Print(out, out.table()); err != nil || out.Damaged == 0 {
		return err
	}
	return errDamaged(out.Damaged)
}

// add adds a segment to the result.
func (f *folderJSON) add(s *storage.SegmentStatus) {
	if s.Error != "" {
		f.Damaged++
	}
	f.Segments = append(f.Segments, s.Info())
}

// report adds the raft log and the node's files to the result.
func (f *folderJSON) report(r *recovery.DataDirReport) {
	f.Node = r.Node
	f.Log = folderLogJSON{r.First, r.Last, r.ExpectedLast, r.Entries, r.Bytes, r.LogError}
	for _, problem := range []string{r.NodeError, r.LogError} {
		if problem != "" {
			f.Errors = append(f.Errors, problem)
		}
	}
}

// table lists the segments, the raft log and the node's files.
func (f *folderJSON) table() *cli.Table {
	t := segmentTable(f.Segments)
	state := func(problem string) string {
		if problem != "" {
			return string(storage.StateCorrupt)
		}
		return "good"
	}

	l := &f.Log
	t.Add("raft log", state(l.Error), fmt.Sprintf("%d..%d", l.First, l.Last),
		"-", "-", "-", cli.Bytes(l.Bytes), "-", "-", "-", cli.OrDash(l.Error))
	for _, problem := range f.Errors {
		if problem != l.Error {
			t.Add("folder", string(storage.StateCorrupt), "-", "-", "-", "-", "-", "-", "-", "-", problem)
		}
	}
	return t
}

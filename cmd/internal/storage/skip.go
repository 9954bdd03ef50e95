package storage

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/owner"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// newStorageSkip returns `waxwing storage skip-entry`.
func newStorageSkip(a *cli.App) *cobra.Command {
	var dir string
	var index uint64
	var loadKeys func() (*keyring.Ring, error)
	c := &cobra.Command{
		Use:   "skip-entry --data-dir DIR --index N",
		Short: "Make a stopped node skip a Raft log entry that it cannot apply",
		Long: `Make a stopped node skip an entry in its Raft log. This is a last resort for a node that fails at
every start with "apply entry N". A skipped entry has no effect, so any records in it are lost, even
if they were acknowledged. If the error message mentions a newer version, upgrade the node instead.

All nodes must skip the same entry. Stop all nodes, run this command on each, and compare the
checksums that it prints. If only some nodes skip the entry, their states diverge, which the nodes
detect and report. The file skip.json in the data directory records who ran the command and when,
and the node logs this at every start. See docs/runbooks/bad-entry.md.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(*cobra.Command, []string) error {
			if dir == "" || index == 0 {
				return cli.UsageError("storage skip-entry: --data-dir and --index are required")
			}

			keys, err := loadKeys()
			if err != nil {
				return err
			}
			return skipEntry(a, dir, keys, index)
		},
	}

	c.Flags().StringVar(&dir, "data-dir", "", "data directory of the node (node.data_dir)")
	c.Flags().Uint64Var(&index, "index", 0, "index of the entry, from the last line of the node's log")
	loadKeys = a.KeyFlag(c)
	return c
}

// entryJSON is an entry of the raft log as -o json prints it.
type entryJSON struct {
	Node     string   `json:"node"`
	Index    uint64   `json:"index"`
	Term     uint64   `json:"term"`
	Time     string   `json:"time"`
	Bytes    int      `json:"bytes"`
	SHA256   string   `json:"sha256"`
	Commands []string `json:"commands"`
	Error    string   `json:"error"` // of the entry as a whole
}

func entryOf(e *recovery.StoppedEntry) *entryJSON {
	j := &entryJSON{Node: e.Node, Index: e.Index, Term: e.Term, Time: cli.FormatTime(time.UnixMilli(e.Contents.TimeMs)),
		Bytes: e.Bytes, SHA256: e.SHA256, Commands: append([]string{}, e.Contents.Commands...)}
	if e.Contents.Err != nil {
		j.Error = e.Contents.Err.Error()
	}
	return j
}

func (j *entryJSON) table() *cli.Table {
	t := &cli.Table{}
	t.Add("node", j.Node)
	t.Add("entry", fmt.Sprintf("%d of term %d, %s, %s", j.Index, j.Term, j.Time, cli.Bytes(j.Bytes)))
	t.Add("sha256", j.SHA256)
	for _, c := range j.Commands {
		t.Add("command", c)
	}
	if j.Error != "" {
		t.Add("error", j.Error)
	}
	return t
}

// skipEntry shows an entry of a stopped node's raft log and, after confirmation, makes the node skip it. The entry is
// shown even if it is skipped already, so that the operator can compare its checksum between nodes.
func skipEntry(a *cli.App, dir string, keys *keyring.Ring, index uint64) (err error) {
	if err := owner.Become(dir, datadir.LockFile); err != nil {
		return err
	}

	cli.SetUmask()
	e, err := recovery.OpenStoppedEntry(dir, keys, index)
	if err != nil {
		return err
	}
	defer e.Close()

	j := entryOf(e)
	if err := a.Print(j, j.table()); err != nil {
		return err
	}
	if e.Skipped {
		a.Infof("node %s skips entry %d already", e.Node, index)
		return nil
	}
	if err := a.Confirm(fmt.Sprintf("Skip entry %d and lose everything in it?", index)); err != nil {
		return err
	}

	if err := e.Skip(cli.Operator()); err != nil {
		return err
	}

	a.AuditOffline(dir, e.Node, "storage skip-entry", fmt.Sprintf("entry %d, sha256 %s", index, j.SHA256), nil)
	a.Infof("node %s will skip entry %d; run the same command on every other node before any of them starts", e.Node,
		index)
	return nil
}

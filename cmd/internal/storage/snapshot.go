package storage

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/losttail"
	"github.com/waxwing-mq/waxwing/cmd/internal/owner"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// NewSnapshotCommand returns `waxwing snapshot`.
func NewSnapshotCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("snapshot", "Back up a running broker, and check and restore backups",
		newSnapshotSave(a), newSnapshotInspect(a), newSnapshotVerify(a), newSnapshotRestore(a))
}

// snapshotJSON is a snapshot as -o json prints it.
type snapshotJSON struct {
	File        string             `json:"file,omitempty"`
	Cluster     string             `json:"cluster"`
	Node        string             `json:"node"`
	Program     string             `json:"program,omitempty"`
	Index       uint64             `json:"index"`
	Term        uint64             `json:"term,omitempty"`
	Taken       string             `json:"taken"`
	Records     uint64             `json:"records"`
	Bytes       uint64             `json:"bytes,omitempty"`
	SHA256      string             `json:"sha256,omitempty"`
	Verified    bool               `json:"verified"`
	Topics      *int               `json:"topics,omitempty"`
	Partitions  *int               `json:"partitions,omitempty"`
	Policy      *uint64            `json:"policy_version,omitempty"`
	Revocations *int               `json:"revocations,omitempty"`
	Segments    []snapshot.Segment `json:"segments,omitempty"`
	NewCluster  string             `json:"new_cluster,omitempty"`
	DataDir     string             `json:"data_dir,omitempty"`

	TieredRecords uint64               `json:"tiered_records,omitempty"` // how many records only the bucket has
	Tier          *recovery.Tiered     `json:"tier,omitempty"`           // their ranges, if the file was verified
	Recovered     *recovery.Descendant `json:"recovered,omitempty"`
}

// headJSON converts the header of a snapshot.
func headJSON(name string, h *snapshot.Head) *snapshotJSON {
	j := &snapshotJSON{File: name, Cluster: h.Cluster, Node: h.Node, Program: h.Program, Index: h.Index, Term: h.Term,
		Taken: cli.FormatTime(h.Time()), Segments: h.Segments}
	j.Records, _ = h.Totals()
	return j
}

// reportJSON converts the report on a verified snapshot.
func reportJSON(name string, r *recovery.SnapshotReport) *snapshotJSON {
	j := headJSON(name, &r.Head)
	j.SHA256 = r.Digest
	j.Verified = true
	j.Records = r.Contents.Records
	j.Topics = &r.Topics
	j.Partitions = &r.Partitions
	j.Policy = &r.Policy
	j.Revocations = &r.Revocations
	j.Tier = r.Tiered
	if j.Tier != nil {
		j.TieredRecords = j.Tier.Records
	}
	return j
}

// showSnapshot prints a snapshot.
func showSnapshot(a *cli.App, j *snapshotJSON) error {
	t := &cli.Table{}
	t.Add("cluster", j.Cluster)
	if j.NewCluster != "" {
		t.Add("new cluster", j.NewCluster)
	}

	t.Add("node", j.Node)
	t.Add("taken", j.Taken)
	t.Add("index", j.Index)
	t.Add("records", j.Records)
	if j.TieredRecords > 0 {
		t.Add("lacks", cli.Plural(int(j.TieredRecords), "tiered record"))
	}

	// These numbers are not in the header, so they are known only if the whole backup was read.
	for _, v := range []struct {
		name  string
		value *int
	}{{"topics", j.Topics}, {"partitions", j.Partitions}, {"revocations", j.Revocations}} {
		if v.value != nil {
			t.Add(v.name, *v.value)
		}
	}

	if j.SHA256 != "" {
		t.Add("sha256", j.SHA256)
	}

	t.Add("verified", cli.YesNo(j.Verified))
	for _, s := range j.Segments {
		t.Add("segment", fmt.Sprintf("%d to %d: entries %d to %d, %d records, %s", s.First, s.Last, s.From,
			s.Index, s.Records, cli.Bytes(s.Bytes)))
	}
	return a.Print(j, t)
}

// saveFlags are the flags of snapshot save.
type saveFlags struct {
	keyFlags
	force       bool
	withoutTier bool
	plaintext   bool
	recipients  []string
}

// newSnapshotSave returns `waxwing snapshot save`.
func newSnapshotSave(a *cli.App) *cobra.Command {
	var f saveFlags
	c := &cobra.Command{
		Use:   "save FILE",
		Short: "Write a backup of a running broker to a file",
		Long: `Write a backup of a running broker to FILE. The backup contains all records that were acknowledged
before the command started, with their publishers, offsets and timestamps. It also contains the
topics, policy, revocations, and the producer state used for deduplication. Requires the 'backup'
permission.

Records that are only in tiered storage are not included. If there are any, the broker rejects the
request unless you specify --without-tier. A cluster restored from the file reads those records from
the bucket. However, once the backup is older than archive.keep, the original cluster may delete
objects that the restored cluster needs.

The backup is written to FILE.tmp with mode 0600, fsynced, read back and verified, and then renamed
to FILE. If FILE is -, the backup is written to standard output and verified as it is written.

A node with an archive encrypts the backup for archive.recipients and signs it. With --recipient,
any node encrypts and signs the backup, for that public key instead. The command then verifies the
signature of FILE, but verifies its records only with --decrypt-key. An encrypted backup that is
written to standard output is not verified. A node that uses encryption at rest produces an
unencrypted backup only with --allow-plaintext.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			return saveSnapshot(ctx, a, c, args[0], &f)
		}),
	}

	c.Flags().BoolVar(&f.force, "force", false, "replace FILE if it exists")
	c.Flags().BoolVar(&f.withoutTier, "without-tier", false,
		"allow a backup that omits records that are only in tiered storage")
	c.Flags().BoolVar(&f.plaintext, "allow-plaintext", false,
		"allow an unencrypted backup of a node that uses encryption at rest")
	c.Flags().StringArrayVar(&f.recipients, "recipient", nil,
		"encrypt for this public `key` from 'archive keygen', and sign; repeatable")
	f.add(c)
	return c
}

// saveSnapshot writes a backup to the file name, or to standard output for "-", and prints a summary. A file is read
// back and verified before it gets its final name. If it is encrypted and there is no --decrypt-key (f.files), only its
// signature is checked.
func saveSnapshot(ctx context.Context, a *cli.App, c *client.Client, name string, f *saveFlags) error {
	switch _, err := archive.ParseRecipients(f.recipients); {
	case len(f.recipients) > 0 && err != nil:
		return cli.UsageError("--recipient: %w", err)
	case len(f.files) > 0 && name == "-":
		return cli.UsageError("snapshot save: --decrypt-key verifies an encrypted file; it needs a FILE")
	case len(f.files) > 0:
		// Find a problem with the keys now, not after the whole download.
		if _, _, err = f.load(a); err != nil {
			return err
		}
	}

	cli.SetUmask()
	progress := a.StartProgress("the broker prepares the backup")
	defer progress.Stop()

	var saved admin.Snapshot
	download := func(w io.Writer) (err error) {
		buffered := bufio.NewWriterSize(w, 1<<20)
		saved, err = admin.New(c).SaveSnapshot(ctx, buffered, admin.SnapshotOptions{Recipients: f.recipients,
			WithoutTier: f.withoutTier, AllowPlaintext: f.plaintext,
			Progress: func(done, total uint64) { progress.SetBytes("saving", done, total) }})
		return errors.Join(err, buffered.Flush())
	}

	// Standard output cannot be read back, and carries the backup. So the summary goes to standard error.
	if name == "-" {
		if cli.IsTerminal(a.Stdout) {
			return cli.UsageError("snapshot save -: standard output is a terminal; redirect it to a file or pipe")
		}
		if err := download(a.Stdout); err != nil {
			return err
		}

		progress.Infof("snapshot of cluster %s at index %d: %d records, %s, sha256 %s", saved.Cluster, saved.Index,
			saved.Records, cli.Bytes(saved.Bytes), cli.Or(saved.SHA256, "unknown, as it is encrypted"))
		if saved.TieredRecords > 0 {
			progress.Infof("it lacks %s", cli.Plural(int(saved.TieredRecords), "tiered record"))
		}
		return nil
	}

	var summary *snapshotJSON
	err := storage.WriteBackup(name, f.force, download, func(r io.Reader) error {
		r = progress.Reader("verifying", r)

		// The client learns no digest of an encrypted backup. Without the private key only the signature can be checked, and
		// reading to the end does that.
		encrypted := saved.SHA256 == ""
		if encrypted && len(f.files) == 0 {
			o, err := archive.OpenSnapshot(r, nil)
			if err == nil {
				summary = &snapshotJSON{File: name, Cluster: saved.Cluster, Node: o.Node, Index: saved.Index,
					Taken: cli.FormatTime(o.Signed), Records: saved.Records}
				_, err = io.Copy(io.Discard, o)
			}
			return err
		}

		report, err := f.verify(ctx, a, r)
		if err != nil {
			return err
		}

		summary = reportJSON(name, report)
		if !encrypted && report.Digest != saved.SHA256 {
			return fmt.Errorf("%w: the file has sha256 %s, the broker sent %s", snapshot.ErrCorrupt, report.Digest,
				saved.SHA256)
		}
		return nil
	})

	progress.Stop()
	if errors.Is(err, storage.ErrExists) {
		return cli.UsageError("%w", err)
	}
	if err != nil {
		return err
	}

	summary.Bytes = saved.Bytes
	summary.TieredRecords = saved.TieredRecords
	return showSnapshot(a, summary)
}

// decrypt returns the plain content of a backup. If keys were given, it refuses a backup that is not encrypted: such a
// file is not signed either, so anybody could have written it.
func (k *keyFlags) decrypt(a *cli.App, in io.Reader) (io.Reader, error) {
	buffered := bufio.NewReader(in)
	magic, err := buffered.Peek(len(snapshot.EncryptedMagic))
	switch encrypted := string(magic) == snapshot.EncryptedMagic; {
	case err != nil && !errors.Is(err, io.EOF):
		return nil, err
	case !encrypted && len(k.files) == 0:
		return buffered, nil
	case !encrypted:
		return nil, errors.New("it is neither encrypted nor signed; if you expect that, leave out --decrypt-key")
	case len(k.files) == 0:
		return nil, cli.UsageError("it is encrypted; give its private key with --decrypt-key")
	}

	keys, trust, err := k.load(a)
	if err != nil {
		return nil, err
	}

	o, err := archive.OpenSnapshot(buffered, &trust)
	if err == nil {
		in, err = o.Decrypt(keys)
	}
	return in, withAdvice(err)
}

// verify reads and checks a whole backup.
func (k *keyFlags) verify(ctx context.Context, a *cli.App, in io.Reader) (*recovery.SnapshotReport, error) {
	in, err := k.decrypt(a, in)
	if err != nil {
		return nil, err
	}
	return recovery.VerifySnapshot(ctx, in)
}

func newSnapshotInspect(a *cli.App) *cobra.Command {
	var keys keyFlags
	c := &cobra.Command{
		Use:   "inspect FILE",
		Short: "Show a backup's header without reading the whole file",
		Args:  cli.Args(cobra.ExactArgs(1)),
		RunE: func(_ *cobra.Command, args []string) error {
			f, err := safefile.Open(args[0])
			if err != nil {
				return cli.UsageError("%w", err)
			}
			defer f.Close()

			var r *snapshot.Reader
			in, err := keys.decrypt(a, f)
			if err == nil {
				r, err = snapshot.NewReader(in)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			return showSnapshot(a, headJSON(args[0], r.Head()))
		},
	}

	keys.add(c)
	return c
}

// newSnapshotVerify returns `waxwing snapshot verify`.
func newSnapshotVerify(a *cli.App) *cobra.Command {
	var keys keyFlags
	c := &cobra.Command{
		Use:   "verify FILE",
		Short: "Verify the integrity of a backup",
		Long: `Read an entire backup and verify that the file and batch checksums are correct, that no record is
missing, and that the state matches the records. If FILE is -, the backup is read from standard
input. Exit code 0 means that the backup can be restored.

An encrypted backup requires --decrypt-key, and its signature is verified against the root
certificates from --ca, -c or the context. The command lists the tiered records that the backup
omits, but does not check that they are still in the bucket.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(c *cobra.Command, args []string) error {
			in := a.InterruptibleStdin()
			if args[0] != "-" {
				f, err := safefile.Open(args[0])
				if err != nil {
					return cli.UsageError("%w", err)
				}
				defer f.Close()
				in = f
			}

			progress := a.StartProgress("verifying")
			report, err := keys.verify(c.Context(), a, progress.Reader("verifying", in))
			progress.Stop()
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			if report.Tiered != nil {
				losttail.ListTiered(a, "The file", report.Tiered)
			}
			return showSnapshot(a, reportJSON(args[0], report))
		},
	}

	keys.add(c)
	return c
}

// newSnapshotRestore returns `waxwing snapshot restore`. Two kinds of keys are involved: --decrypt-key reads the
// backup, and the keys for encryption at rest protect the new data folder.
func newSnapshotRestore(a *cli.App) *cobra.Command {
	var to recovery.RestoreOptions
	var loadKeys func() (*keyring.Ring, error)
	var decrypt keyFlags
	c := &cobra.Command{
		Use:   "restore FILE --data-dir DIR --node-id ID",
		Short: "Restore a backup into the data directory of a new cluster",
		Long: `Create a data directory from a backup. The result is a new single-node cluster with a new cluster
ID. It contains the backup's records, offsets, publishers, topics, policy, revocations and
producers. Open transactions are aborted, and the command prints the remaining steps for clients.
Start the node with 'waxwing serve'.

The command verifies the entire backup before it writes anything. DIR must be empty or not exist,
and its parent directory must exist. If the restore is interrupted, no broker can start on DIR. Run
the command again, or delete DIR.

When the command runs as root, the files are owned by the owner of DIR or, if DIR does not exist, by
the owner of its parent.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(c *cobra.Command, args []string) (err error) {
			if to.Dir == "" || to.NodeID == "" {
				return cli.UsageError("snapshot restore: --data-dir and --node-id are required")
			}
			if err := identity.CheckNode(to.NodeID); err != nil {
				return cli.UsageError("--node-id %q cannot be part of an identity: %w", to.NodeID, err)
			}

			if to.Keys, err = decrypt.folderKeys(c.Context(), a, loadKeys); err != nil {
				return err
			}
			return restoreSnapshot(c.Context(), a, &decrypt, args[0], to)
		},
	}

	decrypt.add(c)
	f := c.Flags()
	f.StringVar(&to.Dir, "data-dir", "", "data directory to create (node.data_dir)")
	f.StringVar(&to.NodeID, "node-id", "", "ID of the node that will use the data directory (node.id)")
	losttail.AddMinEpoch(c, &to.MinEpoch)
	loadKeys = a.KeyFlag(c)
	return c
}

// restoreSnapshot creates the data folder and prints a summary.
func restoreSnapshot(ctx context.Context, a *cli.App, k *keyFlags, name string, to recovery.RestoreOptions) error {
	cli.SetUmask()
	f, err := safefile.Open(name)
	if err != nil {
		return cli.UsageError("%w", err)
	}
	defer f.Close()

	progress := a.StartProgress("verifying")
	defer progress.Stop()

	// Restore reads the backup twice: it verifies all of it before it writes anything.
	backup := &restoreReader{file: f, open: func(step string) (io.Reader, error) {
		return k.decrypt(a, progress.Reader(step, f))
	}}
	if backup.Reader, err = backup.open("verifying"); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	if err := owner.Become(to.Dir, datadir.LockFile); err != nil {
		return err
	}

	to.File = backup
	restored, err := recovery.Restore(ctx, to)
	progress.Stop()
	if err != nil {
		// A failure is not audited: the folder may belong to something else, and must not change.
		return fmt.Errorf("%s: %w", name, err)
	}

	a.AuditOffline(to.Dir, to.NodeID, "snapshot restore", name+" as cluster "+restored.Cluster, nil)
	j := reportJSON(name, &restored.SnapshotReport)
	j.NewCluster = restored.Cluster
	j.DataDir = to.Dir
	j.Recovered = restored.Descendant
	a.Infof("restored into %s as cluster %s; start it with: waxwing serve, node.id %s, node.data_dir %s", to.Dir,
		restored.Cluster, to.NodeID, to.Dir)
	adviseOnOwner(a, to.Dir)
	losttail.Advise(a, restored.Descendant) // prints what is left to do for clients
	return showSnapshot(a, j)
}

// restoreReader lets a restore read a backup twice. A decrypting reader cannot seek, so Seek rewinds the file and opens
// a new reader. It works only for a seek to the beginning.
type restoreReader struct {
	io.Reader
	file *os.File
	open func(step string) (io.Reader, error)
}

func (r *restoreReader) Seek(offset int64, whence int) (at int64, err error) {
	if at, err = r.file.Seek(offset, whence); err == nil {
		r.Reader, err = r.open("restoring")
	}
	return at, err
}

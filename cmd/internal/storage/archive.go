package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/losttail"
	"github.com/waxwing-mq/waxwing/cmd/internal/owner"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// NewArchiveCommand returns waxwing archive.
func NewArchiveCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("archive", "Inspect and restore continuous backups (point-in-time recovery)",
		newArchiveKeygen(a), newArchiveList(a), newArchiveVerify(a), newArchiveRestore(a), newArchiveResume(a))
}

// archiveFlags select an archive, and an entry in it.
type archiveFlags struct {
	keyFlags
	cluster string
	history string
	ignore  []string
	at      string
	before  uint64

	trustRevoked []string
	preferred    string // the cluster to use if the bucket has several; "" lets the user choose
}

func (f *archiveFlags) add(c *cobra.Command) {
	f.keyFlags.add(c)
	c.Flags().StringVar(&f.cluster, "cluster", "", "cluster `ID`, if the bucket contains archives of several clusters")
	c.Flags().StringVar(&f.history, "history", "",
		"`ID` of the branch to use, if both the cluster and a copy of it have written to the archive")
	c.Flags().StringArrayVar(&f.ignore, "ignore", nil,
		"skip the object with this `name`, or all objects with a suffix such as .w1a2b3c4d; repeatable")
}

func (f *archiveFlags) addEntry(c *cobra.Command) {
	c.Flags().StringVar(&f.at, "at", "", "use the state at this `time`, such as 2026-11-24T10:00:00Z or -1h")
	c.Flags().Uint64Var(&f.before, "before", 0, "use the state before the entry with this `index`, from 'archive ls'")
	c.Flags().StringArrayVar(&f.trustRevoked, "trust-revoked", nil,
		"accept objects signed by this revoked `key`, serial or identity; repeatable")
}

// parsePastMs reads the value of a flag for a time in the past, and returns unix ms.
func parsePastMs(flag, text string) (int64, error) {
	t, err := cli.ParseTime(flag, text, units.Past)
	return t.UnixMilli(), err
}

// catalogs returns a catalog for each cluster with an archive at url, or only for that of --cluster. It fails if there
// is none.
func (f *archiveFlags) catalogs(ctx context.Context, a *cli.App, url string) (list []*archive.Catalog, err error) {
	r := archive.Reader{Ignore: f.ignore}
	if r.Bucket, err = bucket.Open(url); err != nil {
		return nil, cli.UsageError("%w", err)
	}
	r.Bucket = forCommand(a, r.Bucket)

	if len(f.files) > 0 {
		if r.Keys, r.Trust, err = f.load(a); err != nil {
			return nil, err
		}
	}

	if list, err = r.Catalogs(ctx, f.cluster); err == nil && len(list) == 0 {
		problem := "there is no archive at this URL; use the one in archive.url"
		if f.cluster != "" {
			problem = fmt.Sprintf("there is no archive of cluster %s at this URL; 'archive ls' lists them", f.cluster)
		}
		err = &cli.ExitError{Code: cli.ExitNotFound, Err: errors.New(problem)}
	}
	return list, err
}

// catalog chooses the cluster, and then one history of that cluster. If there are several, the user must choose.
func (f *archiveFlags) catalog(c *cobra.Command, a *cli.App, url string) (*archive.Catalog, error) {
	// files are the private keys of --decrypt-key.
	if len(f.files) == 0 {
		return nil, cli.UsageError("%s %s: --decrypt-key is required", c.Parent().Name(), c.Name())
	}

	list, err := f.catalogs(c.Context(), a, url)
	if err != nil {
		return nil, err
	}

	chosen := slices.IndexFunc(list, func(c *archive.Catalog) bool { return len(list) == 1 || c.Cluster == f.preferred })
	if chosen < 0 {
		return nil, cli.UsageError("the bucket has the archives of %d clusters; choose one with --cluster:\n%s", len(list),
			strings.Join(clusterTable(list).Lines(0), "\n"))
	}

	// A cluster has several histories if a copy of a data folder has written to the same archive.
	return list[chosen].Choose(c.Context(), f.history)
}

// options turns the flags into the options of a restore or a verification: the catalog, and the last entry to apply.
func (f *archiveFlags) options(c *cobra.Command, a *cli.App, url string) (o recovery.ArchiveOptions, err error) {
	at := c.Flags().Changed("at")
	before := c.Flags().Changed("before")
	var atMs int64
	switch {
	case at && before:
		err = cli.UsageError("give --at or --before, not both")
	case before && f.before == 0:
		err = cli.UsageError("--before 0: the first entry has the index 1")
	case at:
		atMs, err = parsePastMs("--at", f.at)
	}

	if err != nil {
		return o, err
	}

	if o.Catalog, err = f.catalog(c, a, url); err != nil {
		return o, err
	}

	o.TrustRevoked = f.trustRevoked
	switch {
	case at:
		o.Index, err = o.Catalog.At(c.Context(), atMs)
	case before:
		o.Index = f.before - 1
	default:
		if o.Index, err = o.Catalog.Latest(); err == nil && o.Index < o.Catalog.Newest {
			fmt.Fprintf(a.Stderr, "warning: the cluster had reached entry %d, but its log was archived only up to entry "+
				"%d, so a restore lacks the later entries; see docs/runbooks/archive.md\n", o.Catalog.Newest, o.Index)
		}
	}

	return o, withAdvice(err)
}

// startProgress shows the progress of o.
func startProgress(a *cli.App, o *recovery.ArchiveOptions) *cli.Progress {
	progress := a.StartProgress("reading the base")
	o.Progress = func(step recovery.ArchiveStep, done, total uint64) {
		switch step {
		case recovery.ArchiveSegments:
			progress.SetBytes("segments", done, total)
		case recovery.ArchiveLog:
			progress.Setf("log: %d of %d entries", done, total)
		case recovery.ArchiveTier:
			progress.SetBytes("tiered storage", done, total)
		}
	}

	return progress
}

// showArchive prints the result of a restore into dir, or of a verification.
func showArchive(a *cli.App, o recovery.ArchiveOptions, r *recovery.ArchiveReport, dir string) error {
	// The warnings bypass Infof, so that -q does not hide what a restore loses.
	if r.RevocationsGap {
		fmt.Fprintln(a.Stderr, "warning: later entries are missing from the archive; revocations in them are not "+
			"restored, and changes of the policy are not listed")
	}
	for _, c := range r.PolicyChanges {
		fmt.Fprintf(a.Stderr, "warning: a restore takes back the policy that %s set in entry %d (%s); apply it again "+
			"before clients connect\n", cli.OrDash(c.By), c.Index, cli.FormatTime(c.Time))
	}
	for _, l := range r.Lost {
		fmt.Fprintf(a.Stderr, "warning: a restore loses offsets %d to %d of topic %s, partition %d, because --ignore "+
			"skips the object that has them\n", l.First, l.Last, l.Topic, l.Partition)
	}

	j := struct {
		Cluster          string `json:"cluster"`
		NewCluster       string `json:"new_cluster,omitempty"`
		DataDir          string `json:"data_dir,omitempty"`
		Resumed          bool   `json:"resumed,omitempty"`
		Base             string `json:"base"`
		Index            uint64 `json:"index"`
		Time             string `json:"time"`
		Topics           int    `json:"topics"`
		Partitions       int    `json:"partitions"`
		LaterRevocations int    `json:"later_revocations"`
		RevocationsGap   bool   `json:"revocations_gap,omitempty"`
		Digest           string `json:"state_digest"`

		PolicyChanges []archive.Change     `json:"policy_changes_taken_back,omitempty"`
		Lost          []recovery.Range     `json:"lost,omitempty"`
		Recovered     *recovery.Descendant `json:"recovered,omitempty"`
		Tier          *recovery.TierReport `json:"tier,omitempty"`
	}{o.Catalog.Cluster, r.Cluster, dir, r.Resumed, r.Base, o.Index, cli.FormatTime(time.UnixMilli(r.TimeMs)), r.Topics,
		r.Partitions, r.LaterRevocations, r.RevocationsGap, r.Digest, r.PolicyChanges, r.Lost, r.Descendant, r.Tier}

	t := &cli.Table{}
	t.Add("cluster", j.Cluster)
	if j.NewCluster != "" {
		t.Add("new cluster", j.NewCluster)
	}
	t.Add("index", j.Index)
	t.Add("time", j.Time)
	t.Add("topics", j.Topics)
	t.Add("partitions", j.Partitions)
	t.Add("later revocations", j.LaterRevocations)
	t.Add("state digest", j.Digest)
	if r.Tier != nil {
		addTier(a, t, r.Tier)
	}
	return a.Print(j, t)
}

var tierChecks = map[recovery.TierCheck]string{
	recovery.TierMarker:   "only the marker; 'archive verify' checks the objects",
	recovery.TierSizes:    "that the objects exist, and their sizes; the records were not read",
	recovery.TierContents: "the objects with all their records",
}

// addTier adds what was checked of the tier to a table, and warns of what is wrong with it.
func addTier(a *cli.App, t *cli.Table, r *recovery.TierReport) {
	t.Add("tiered records", r.Records)
	t.Add("tiered bytes", cli.Bytes(r.Bytes))
	t.Add("checked in the tier", tierChecks[r.Checked])
	if r.MarkerError != "" {
		fmt.Fprintf(a.Stderr, "warning: no tiered record can be read: %s; see docs/runbooks/archive.md\n", r.MarkerError)
	}
	for _, d := range r.Damaged {
		fmt.Fprintf(a.Stderr, "warning: offsets %d to %d of topic %s, partition %d cannot be read: %s %s; see "+
			"docs/operations/tiering.md\n", d.First, d.Last, d.Topic, d.Partition, d.Object, d.Problem)
	}
}

// newArchiveVerify returns `waxwing archive verify`.
func newArchiveVerify(a *cli.App) *cobra.Command {
	var f archiveFlags
	var sizesOnly bool
	c := &cobra.Command{
		Use:   "verify URL --decrypt-key FILE",
		Short: "Verify that an archive can be restored, without writing anything",
		Long: `Perform 'archive restore' in memory: download and decrypt the objects, verify their signatures and
every batch, and apply the log. Exit code 0 means that the selected entry can be restored.

Without --at or --before, the command verifies the newest entry, and checks that no older base is
missing a segment. A base is a full copy from which a restore starts. The command warns about past
gaps, and about periods that require an earlier root certificate or key.

It then downloads and verifies all tiered records as of that entry, and lists those that are
unreadable. With --tier-sizes-only, it reads only the object lists, and checks that each object
exists and is large enough.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(c *cobra.Command, args []string) error {
			o, err := f.options(c, a, args[0])
			if err != nil {
				return err
			}
			if sizesOnly {
				o.Tier = recovery.TierSizes
			}

			// If no entry is selected, the question is about the whole archive, so gaps and older bases count, too. A base is a
			// snapshot from which a restore starts before it applies the archived log.
			whole := f.at == "" && f.before == 0
			progress := startProgress(a, &o)
			var unread archive.Unread
			if whole {
				unread, err = o.Catalog.CheckBases(c.Context())
			}
			var report *recovery.ArchiveReport
			if err == nil {
				report, err = recovery.VerifyArchive(c.Context(), o)
			}
			progress.Stop()

			// An error with a report means that only tiered objects are damaged. The report lists them, so it is printed before
			// the command fails.
			if report == nil {
				return withAdvice(err)
			} else if err != nil {
				err = fmt.Errorf("%w; put them back from a copy of the bucket, see docs/runbooks/archive.md", err)
			}

			if unread.Objects > 0 {
				a.Warnf("warning: %v", withAdvice(unread.Err()))
			}
			if whole {
				for _, g := range gapsOf(o.Catalog) {
					fmt.Fprintf(a.Stderr, "warning: entries %d to %d cannot be restored, because the archive has a gap there; "+
						"choose a time outside it, from 'waxwing archive ls'\n", g.First, g.Last)
				}
			}
			return cmp.Or(showArchive(a, o, report, ""), err)
		},
	}

	f.add(c)
	f.addEntry(c)
	c.Flags().BoolVar(&sizesOnly, "tier-sizes-only", false,
		"for records that are only in tiered storage, check object sizes instead of downloading the objects")
	return c
}

// newArchiveRestore returns `waxwing archive restore`. Two kinds of keys are involved: --decrypt-key reads the archive,
// and the keys for encryption at rest protect the new data folder.
func newArchiveRestore(a *cli.App) *cobra.Command {
	var f archiveFlags
	var to recovery.RestoreOptions
	var loadKeys func() (*keyring.Ring, error)
	c := &cobra.Command{
		Use:   "restore URL --decrypt-key FILE --data-dir DIR --node-id ID",
		Short: "Restore an archive into the data directory of a new cluster",
		Long: `Create a data directory from the archive at URL. The result is a new single-node cluster with a new
cluster ID. It contains the topics, records, groups, policy and producers as of the newest entry or,
for point-in-time recovery, the entry selected by --at or --before. Certificates that were revoked
after that entry remain revoked. Open transactions are aborted, and the command prints the remaining
steps for clients. Tiered records are not copied; the new cluster reads them from the bucket. Start
the node with 'waxwing serve'.

Signatures are verified against the root certificates from --ca, -c or the context. DIR is encrypted
with --encryption-key-file or, by default, with the key configured in -c. DIR must be empty or not
exist, and its parent directory must exist. If the restore is interrupted, no broker can start on
DIR. Run the command again; segments that were already restored are kept.

When the command runs as root, the files are owned by the owner of DIR or, if DIR does not exist, by
the owner of its parent.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(c *cobra.Command, args []string) error {
			if to.Dir == "" || to.NodeID == "" {
				return cli.UsageError("archive restore: --data-dir and --node-id are required")
			}
			if err := identity.CheckNode(to.NodeID); err != nil {
				return cli.UsageError("--node-id %q cannot be part of an identity: %w", to.NodeID, err)
			}

			o, err := f.options(c, a, args[0])
			if err != nil {
				return err
			}
			if to.Keys, err = f.folderKeys(c.Context(), a, loadKeys); err != nil {
				return err
			}

			if err := owner.Become(to.Dir, datadir.LockFile); err != nil {
				return err
			}

			cli.SetUmask()
			to.Logger = slog.New(slog.NewTextHandler(a.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
			progress := startProgress(a, &o)
			report, err := recovery.RestoreArchive(c.Context(), o, to)
			progress.Stop()
			if err != nil {
				// A failure is not audited: the folder may belong to something else, and must not change.
				return withAdvice(err)
			}

			a.AuditOffline(to.Dir, to.NodeID, "archive restore",
				fmt.Sprintf("entry %d of cluster %s as cluster %s", o.Index, o.Catalog.Cluster, report.Cluster), nil)
			a.Infof("restored into %s as cluster %s; start it with: waxwing serve, node.id %s, node.data_dir %s", to.Dir,
				report.Cluster, to.NodeID, to.Dir)
			adviseOnOwner(a, to.Dir)
			losttail.Advise(a, report.Descendant)
			return showArchive(a, o, report, to.Dir)
		},
	}

	f.add(c)
	f.addEntry(c)
	c.Flags().StringVar(&to.Dir, "data-dir", "", "data directory to create (node.data_dir)")
	c.Flags().StringVar(&to.NodeID, "node-id", "", "ID of the node that will use the data directory (node.id)")
	losttail.AddMinEpoch(c, &to.MinEpoch)
	loadKeys = a.KeyFlag(c)
	return c
}

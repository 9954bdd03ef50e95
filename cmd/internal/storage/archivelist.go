package storage

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// archiveJSON is the archive of a cluster as -o json prints it.
type archiveJSON struct {
	Cluster string       `json:"cluster"`
	Periods []periodJSON `json:"periods"`
	Gaps    []gap        `json:"gaps"`
}

type periodJSON struct {
	First   uint64           `json:"first"`
	Last    uint64           `json:"last"`
	From    string           `json:"from"`
	To      string           `json:"to"`
	Changes []archive.Change `json:"changes,omitempty"`
	Unread  *gap             `json:"unread,omitempty"` // Changes may lack some in this range.
}

// gap is a range of entries that cannot be restored, or read.
type gap struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

// gapsOf returns the gaps. The i-th follows the i-th period.
func gapsOf(c *archive.Catalog) []gap {
	gaps := []gap{}
	for i, p := range c.Periods {
		if i+1 < len(c.Periods) {
			gaps = append(gaps, gap{p.Last + 1, c.Periods[i+1].First - 1})
		} else if c.Stranded() {
			gaps = append(gaps, gap{p.Last + 1, c.Newest})
		}
	}
	return gaps
}

func describeArchive(c *archive.Catalog) archiveJSON {
	j := archiveJSON{c.Cluster, []periodJSON{}, gapsOf(c)}
	for _, p := range c.Periods {
		j.Periods = append(j.Periods, periodJSON{First: p.First, Last: p.Last,
			From: cli.FormatTime(time.UnixMilli(p.FirstMs)), To: cli.FormatTime(time.UnixMilli(p.LastMs))})
	}
	return j
}

// addChanges adds the administrative changes to each period. It warns of the time that it cannot read, and fails only
// if the keys and roots seem to fit no time at all.
func addChanges(ctx context.Context, a *cli.App, j *archiveJSON, c *archive.Catalog, sinceMs int64) error {
	var warnings []error
	found := 0

	for i, p := range c.Periods {
		var unread archive.Unread
		changes, err := c.ReadableChanges(ctx, p, sinceMs, &unread)
		if err != nil {
			return err
		}

		j.Periods[i].Changes = changes
		found += len(changes)
		if unread.Objects > 0 {
			j.Periods[i].Unread = &gap{unread.First, unread.Last}
			warnings = append(warnings, unread.Err())
		}
	}

	if found == 0 && len(warnings) > 0 {
		if err := c.CheckKeys(ctx); err != nil {
			return err
		}
	}

	for _, warning := range warnings {
		a.Warnf("warning: the list is incomplete: %v", withAdvice(warning))
	}
	return nil
}

// clusterTable has a row for each archive.
func clusterTable(list []*archive.Catalog) *cli.Table {
	t := &cli.Table{
		Head:     []string{"CLUSTER", "FROM", "TO", "GAPS"},
		Optional: []string{"FROM"},
	}
	for _, c := range list {
		if j := describeArchive(c); len(j.Periods) == 0 {
			t.Add(j.Cluster, "-", "-", "-")
		} else {
			t.Add(j.Cluster, j.Periods[0].From, j.Periods[len(j.Periods)-1].To, len(j.Gaps))
		}
	}
	return t
}

// eventTable has the periods, gaps and changes of one archive, in the order of the log.
func eventTable(j *archiveJSON) *cli.Table {
	t := &cli.Table{
		Head:     []string{"INDEX", "TIME", "EVENT", "TARGET", "BY"},
		Optional: []string{"BY"},
	}
	for i, p := range j.Periods {
		t.Add(p.First, p.From, "restorable from here", "-", "-")
		for _, c := range p.Changes {
			t.Add(c.Index, cli.FormatTime(c.Time), c.Action, cli.OrDash(c.Target), cli.OrDash(c.By))
		}
		t.Add(p.Last, p.To, "restorable up to here", "-", "-")
		if i < len(j.Gaps) {
			t.Add(j.Gaps[i].First, "-", fmt.Sprintf("gap up to entry %d", j.Gaps[i].Last), "-", "-")
		}
	}

	return t
}

// newArchiveList returns `waxwing archive ls`. It lists the clusters if the bucket has several, and otherwise the
// periods that can be restored.
func newArchiveList(a *cli.App) *cobra.Command {
	var f archiveFlags
	var since string
	c := &cobra.Command{
		Use:   "ls URL",
		Short: "List the restorable range and the administrative changes in it",
		Long: `List the entries that can be restored, and any gaps between them. This command reads only object
names; use 'archive verify' to check that the objects are intact.

With --decrypt-key, the command also lists administrative changes, including those that the cluster
rejected. To undo a change, pass its index to 'archive restore --before'. If the bucket contains
archives of several clusters, the command lists the clusters instead; select one with --cluster.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(c *cobra.Command, args []string) (err error) {
			var sinceMs int64
			if since != "" {
				if sinceMs, err = parsePastMs("--since", since); err != nil {
					return err
				}
			}

			catalogs, err := f.catalogs(c.Context(), a, args[0])
			if err != nil {
				return err
			}

			// A cluster has several histories if a copy of a data folder has written to the same archive. Telling them apart
			// means reading objects, which needs the keys of --decrypt-key (f.files).
			if len(catalogs) == 1 && len(f.files) > 0 {
				if catalogs[0], err = catalogs[0].Choose(c.Context(), f.history); err != nil {
					return err
				}
			} else if len(catalogs) == 1 && f.history != "" {
				return cli.UsageError("--history needs --decrypt-key")
			}

			var list []archiveJSON
			for _, catalog := range catalogs {
				list = append(list, describeArchive(catalog))
			}
			if len(list) > 1 {
				a.Infof("the bucket has the archives of %d clusters; choose one with --cluster", len(list))
				return a.Print(list, clusterTable(catalogs))
			}

			switch only := catalogs[0]; {
			case len(only.Periods) == 0:
				// Without a period, Latest returns the error that says that nothing can be restored.
				_, err := only.Latest()
				return err
			case len(f.files) == 0:
				a.Infof("cluster %s; add --decrypt-key to see its administrative changes", only.Cluster)
			default:
				a.Infof("cluster %s", only.Cluster)
				if err := addChanges(c.Context(), a, &list[0], only, sinceMs); err != nil {
					return withAdvice(err)
				}
			}
			return a.Print(list, eventTable(&list[0]))
		},
	}

	f.add(c)
	c.Flags().StringVar(&since, "since", "", "list only changes since this `time`, such as -1h")
	return c
}

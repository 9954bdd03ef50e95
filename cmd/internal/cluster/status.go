package cluster

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

const (
	statusColumns  = 100 // the width of the status without --wide
	versionColumns = 14  // a build between releases has a much longer version
)

func newClusterStatus(a *cli.App) *cobra.Command {
	var check, okToStop bool
	c := &cobra.Command{
		Use:   "status",
		Short: "Show cluster health and the state of each node",
		Long: `Show cluster health and the state of each node. The connected node queries the other nodes, and
waits up to 2 s for their responses. The first line begins with "ok" or "NOT OK".

Problems are listed below the table. They include a missing leader; a node that is unreachable,
stuck, catching up or not ready; clock skew; a full disk; a certificate, key or peer link error; a
fence; and archive or tiered storage failures.

Warnings do not affect the exit code. They report:
  - a zone whose loss would leave the voters without a majority, if they span several zones
  - groups that are throttled by a limit, and limits that are at least 80% used
  - revocation lists that nodes cannot fetch
  - voters that differ in their ports or their current encryption key
  - an upgrade that has not been finalized

Columns:
  LAG               number of Raft entries by which the node trails the leader
  BEHIND_MS         time between the node's last applied entry and the newest entry
  CLOCK_MS          how far the node's clock is ahead of log time, on which a majority agrees
  ZONE              the node's node.zone setting
  TO_FETCH          size of the segments that the node must fetch to catch up
  CLUSTER_VERSION   determines the formats that the node writes; see 'cluster finalize-upgrade'

--wide shows all columns, and writes the verdict and the problems to standard error.

If an archive is configured, the last line on standard error shows the latest restorable entry, how
far behind the archive is, and any gap or failure. If there are tiered topics, the preceding lines
show how much data is in the bucket, on disk and due to be moved, and any tiered storage errors on
each node.

The exit code is 7 if the connected node knows of no leader; the table is still printed. With
--check, any other problem results in exit code 1.

--ok-to-stop reports only whether it is safe to stop a node now. The exit code is 1 unless the
cluster could lose any one voter and continue immediately, which requires at least three voters. A
voter counts if it is ready, has free disk space, intact data and the keys for a restart, and
catches up with the leader within 2 s.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			var problems []string
			var stopErr error
			err := printCluster(c.Context(), a, func(info *admin.ClusterInfo) error {
				problems = clusterProblems(info)
				stopErr = checkRedundancy(info)
				return printStatus(a, info, problems)
			})

			switch {
			case err != nil:
				return err
			case okToStop && stopErr != nil:
				return &cli.ExitError{Code: cli.ExitFailure, Err: stopErr}
			case check && len(problems) > 0:
				return &cli.ExitError{Code: cli.ExitFailure}
			case okToStop:
				a.Infof("any one node can be stopped")
			}
			return nil
		},
	}

	c.Flags().BoolVar(&check, "check", false, "exit with code 1 unless the cluster is healthy")
	c.Flags().BoolVar(&okToStop, "ok-to-stop", false, "exit with code 1 unless any one node can be stopped now")
	return c
}

// printStatus prints the verdict, the table of nodes, and the problems.
func printStatus(a *cli.App, info *admin.ClusterInfo, problems []string) error {
	if a.Flags.Output == "json" {
		return a.PrintJSON(struct {
			OK       bool     `json:"ok"`
			Problems []string `json:"problems"`
			Warnings []string `json:"warnings,omitempty"`
			*admin.ClusterInfo
			OKToStop bool `json:"ok_to_stop"`
		}{len(problems) == 0, problems, clusterWarnings(info), info, checkRedundancy(info) == nil})
	}

	table, out := shortTable(info), a.Stdout
	if a.Flags.Wide {
		table, out = statusTable(info), a.Stderr
	}
	if hasZones(info.Members) {
		table.InsertColumn("ROLE", "ZONE", func(row int) any { return cli.OrDash(info.Members[row].Zone) })
	}

	if _, err := fmt.Fprintln(out, verdict(info, problems)); err != nil {
		return err
	}
	if err := a.Print(info, table); err != nil {
		return err
	}

	for _, problem := range problems {
		if _, err := fmt.Fprintln(out, a.Wrap("problem: "+cli.Printable(problem), statusColumns)); err != nil {
			return err
		}
	}

	for _, warning := range clusterWarnings(info) {
		a.Warnf("warning: %s", cli.Printable(warning))
	}
	return nil
}

// clusterWarnings lists what an operator should know, but what must not make --check fail. A rolling restart waits for
// that check, also while the nodes get their zones.
func clusterWarnings(info *admin.ClusterInfo) (warnings []string) {
	for _, m := range info.Members {
		for _, problem := range slices.Concat(m.CRLProblems, m.OIDCProblems) {
			warnings = append(warnings, "node "+m.ID+": "+problem)
		}
		if m.LimitedGroups != "" {
			warnings = append(warnings, "limits hold groups back: "+m.LimitedGroups+"; see waxwing group show NAME")
		}
	}

	for _, limit := range info.NearLimits {
		warnings = append(warnings, "a limit is nearly reached: "+limit+"; see docs/reference/limits.md")
	}

	if pending := info.UpgradeWarning(); pending != "" {
		warnings = append(warnings, pending)
	}

	return slices.Concat(warnings, zoneWarnings(info.Members), differenceWarnings(info.Members))
}

// shortTable has the figures that an operator needs every day.
func shortTable(info *admin.ClusterInfo) *cli.Table {
	t := &cli.Table{
		WidthMax: statusColumns,
		Head:     []string{"NODE", "ROLE", "LAG", "BEHIND_MS", "CLOCK_MS", "CERT_UNTIL", "DISK_FREE", "VERSION"},
		Optional: []string{"CERT_UNTIL", "DISK_FREE", "VERSION", "BEHIND_MS", "CLOCK_MS"},
	}

	for _, m := range info.Members {
		var behind any = m.BehindMs
		if m.AppliedMs == 0 {
			behind = "-"
		}

		until := "-"
		if !m.CertUntil.IsZero() {
			until = m.CertUntil.UTC().Format("2006-01-02T15:04Z")
		}

		version := m.Version
		if len(version) > versionColumns {
			version = version[:versionColumns-len("...")] + "..."
		}

		figures := []any{m.Lag, behind, m.AheadMs, until, cli.Bytes(m.DiskFree), cli.OrDash(version)}
		if m.Error != "" {
			figures = slices.Repeat([]any{"-"}, len(figures))
		}
		t.Add(append([]any{m.ID, m.Role}, figures...)...)
	}

	return t
}

package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// NewCommand returns `waxwing cluster`.
func NewCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("cluster", "Set up a cluster and manage its membership", newClusterInit(a),
		newClusterAddHost(a), newClusterUpdateHosts(a),
		newClusterStatus(a), newClusterMembers(a), newClusterJoin(a), newClusterReplace(a), newClusterRemove(a),
		newClusterTransfer(a), newClusterAcceptClock(a), newClusterFinalize(a), newClusterRecover(a), newClusterFence(a),
		newClusterUnfence(a))
}

// statusTable is the table of cluster status --wide.
func statusTable(c *admin.ClusterInfo) *cli.Table {
	t := &cli.Table{Head: []string{"NODE", "ROLE", "TERM", "APPLIED", "LAG", "BEHIND_MS", "TO_FETCH", "CONTACT_MS",
		"VERSION", "PID", "CERT_UNTIL", "DISK_FREE", "CLOCK_MS", "CLUSTER_VERSION", "ERROR"}}
	for _, m := range c.Members {
		var contact, behind any = m.ContactMs, m.BehindMs
		if m.AppliedMs == 0 {
			behind = "-"
		}
		if m.ContactMs < 0 {
			contact = "-"
		}

		figures := []any{m.Term, m.Applied, m.Lag, behind, cli.Bytes(m.ToFetchBytes), contact, cli.OrDash(m.Version),
			m.PID, cli.FormatTime(m.CertUntil), cli.Bytes(m.DiskFree), m.AheadMs, clusterVersion(&m)}
		if m.Error != "" {
			figures = slices.Repeat([]any{"-"}, len(figures))
		}
		t.Add(slices.Concat([]any{m.ID, m.Role}, figures, []any{cli.OrDash(problemsOf(&m))})...)
	}

	return t
}

// problemsOf returns the column ERROR of a node.
func problemsOf(m *admin.MemberInfo) string {
	problems := []string{m.Error, m.Stuck, m.BreakingLinks, m.PolicyWarning}
	if m.SlowDisk {
		problems = append(problems, fmt.Sprintf("its disk is slow: a write takes up to %d ms", m.AppendUs/1000))
	}
	if m.RenewalError != "" {
		problems = append(problems, "nothing renews its certificate: "+m.RenewalError)
	}
	if m.ReloadError != "" {
		problems = append(problems, "its last reload failed, and its next start may fail, too: "+m.ReloadError)
	}

	problems = slices.DeleteFunc(problems, func(p string) bool { return p == "" })
	return strings.Join(problems, "; ")
}

func archiveLine(s *protocol.ArchiveStatus) string {
	line := "archive: nothing can be restored"
	if s.Restorable > 0 {
		line = fmt.Sprintf("archive: restorable up to entry %d (%s), %.1f s behind", s.Restorable,
			cli.FormatTime(s.RestorableTime), float64(s.AgeMs)/1000)
	}

	if s.GapOpen() {
		line += fmt.Sprintf("; gap since %s", cli.FormatTime(s.GapFrom))
	} else if !s.GapFrom.IsZero() {
		line += fmt.Sprintf("; gap from %s to %s", cli.FormatTime(s.GapFrom), cli.FormatTime(s.GapTo))
	}

	if s.Error != "" {
		line += "; it fails: " + s.Error
	}
	return line
}

// tierLines describes the tier: one line with its sizes, and then one for each problem.
func tierLines(s *protocol.TierSummary) []string {
	lines := []string{fmt.Sprintf("tiered storage: %v in the bucket, %v on the disk of %s", cli.Bytes(s.Bytes),
		cli.Bytes(s.LocalBytes), s.Node)}
	if s.HasBacklog {
		lines[0] += fmt.Sprintf(", %v due to move", cli.Bytes(s.BacklogBytes))
	}

	for _, problem := range s.Errors {
		lines = append(lines, "tiered storage: failing on "+cli.Printable(problem))
	}

	for _, l := range s.Losses {
		lines = append(lines, cli.Printable(fmt.Sprintf("tiered storage: cannot be read: %s --partition %d --offsets "+
			"%d-%d (%s %s)",
			l.Topic, l.Partition, l.First, l.Last, l.Object, l.Problem)))
	}

	for _, advice := range s.Advice {
		lines = append(lines, "tiered storage: "+cli.Printable(advice))
	}
	return lines
}

func membersTable(c *admin.ClusterInfo) *cli.Table {
	t := &cli.Table{
		Head:     []string{"NODE", "ROLE", "VOTER", "PEER", "CLIENT", "DISK", "CHANGED"},
		Optional: []string{"CLIENT", "CHANGED", "DISK"},
	}
	for _, m := range c.Members {
		t.Add(m.ID, m.Role, m.Voter, cli.OrDash(m.Peer), cli.OrDash(m.Client), cli.OrDash(m.Disk),
			cli.FormatTime(m.Changed))
	}
	for _, r := range c.Removed {
		t.Add(r.ID, "removed", "false", "-", "-", "-", cli.FormatTime(r.Removed))
	}
	return t
}

func newClusterMembers(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "members",
		Short: "List the nodes with their voting status, addresses and disks, and the IDs of removed nodes",
		Args:  cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			return printCluster(c.Context(), a, func(info *admin.ClusterInfo) error {
				if err := a.Print(info, membersTable(info)); err != nil {
					return err
				}

				warnOfKeys(a, info.Members)
				for _, problem := range fenceProblems(info) {
					a.Infof("%s", problem)
				}
				return nil
			})
		},
	}
}

// printCluster fetches the status of the cluster and lets show print it, followed by the tier and the archive.
// It also works without a quorum, when an operator needs it most, and then fails after printing.
func printCluster(ctx context.Context, a *cli.App, show func(*admin.ClusterInfo) error) error {
	dial := func(ctx context.Context, o client.Options) (*client.Client, error) {
		o.WithoutQuorum = true
		return client.Dial(ctx, o)
	}

	return a.WithDial(ctx, dial,
		func(ctx context.Context, c *client.Client) error {
			info, err := probeStatus(ctx, admin.New(c).Cluster().Status)
			if err != nil {
				return err
			}
			if err := show(&info); err != nil {
				return err
			}

			if a.Flags.Output != "json" {
				printImports(a, &info)
			}
			if s := info.Tier(); s != nil && a.Flags.Output != "json" {
				for _, line := range tierLines(s) {
					a.Infof("%s", a.Wrap(line, statusColumns))
				}
			}
			if s := info.Archive(); s != nil && a.Flags.Output != "json" {
				a.Infof("%s", a.Wrap(archiveLine(s), statusColumns))
			}
			if info.Leader == "" {
				text := fmt.Sprintf("no quorum: node %s knows no leader; %s", info.Node, info.Advice)
				text = a.Wrap(text, statusColumns-len("waxwing: "))
				return &cli.ExitError{Code: cli.ExitNoQuorum, Err: errors.New(text)}
			}
			return nil
		})
}

// printImports prints a line for each topic that is being restored.
func printImports(a *cli.App, info *admin.ClusterInfo) {
	for _, s := range info.Imports {
		line := fmt.Sprintf("restoring topic %s: %d of %d offsets, last step at %s, by %s", cli.OrDash(s.Topic), s.Offsets,
			s.Total, cli.FormatTime(s.Progress), cli.Printable(s.By))
		a.Infof("%s", a.Wrap(line, statusColumns))
	}
}

func warnOfKeys(a *cli.App, members []admin.MemberInfo) {
	for _, problem := range keyProblems(members) {
		a.Infof("warning: %s", problem)
	}
}

// keyProblems names each node that lacks the current encryption key of another node, and so cannot copy its segments.
// A node's current key is the first in its list.
func keyProblems(members []admin.MemberInfo) (problems []string) {
	for _, m := range members {
		i := slices.IndexFunc(members, func(o admin.MemberInfo) bool {
			return len(o.Keys) > 0 && o.Keys[0] != "none" && !slices.Contains(m.Keys, o.Keys[0])
		})
		if i >= 0 && m.Error == "" {
			problems = append(problems, fmt.Sprintf(
				"node %s lacks the encryption key %s, so it cannot copy segments from node %s; add the key",
				m.ID, members[i].Keys[0], members[i].ID))
			if len(m.Keys) == 0 {
				problems = append(problems, "node "+m.ID+" stores its data unencrypted; set its encryption.key_file or "+
					"encryption.key_command, and send it SIGHUP")
			}
		}
	}
	return problems
}

// newClusterJoin returns `waxwing cluster join`. The request only registers the node, which catches up afterwards.
func newClusterJoin(a *cli.App) *cobra.Command {
	var wait, standby, force bool
	c := &cobra.Command{
		Use:   "join NODE@HOST:PORT",
		Short: "Add a node to the cluster, or change a member's address",
		Long: `Add a node to the cluster. HOST:PORT is the peer address at which the other nodes reach it. Start
the new node before or after running this command, with cluster.bootstrap_expect set to 0 and a
cluster.join that lists the node itself and at least one existing member.

The leader replicates all data to the node, which becomes a voter once it has stayed within 1,000
entries of the leader for 3 s. A previously removed node must start with an empty data directory.
The command fails if the node is reachable and would be rejected. For a member that has lost its
disk, use 'cluster replace'.

If NODE is already a member, the command changes its address. Start the node at the new address with
its existing data directory. The command is idempotent.

With --standby, the node replicates all data but never votes, so it can run at a remote site. If the
other nodes are lost, 'cluster recover' turns the standby into a new cluster. An existing voter that
is joined with --standby stops voting and keeps its data. A node remains a standby until it is
removed.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(c *cobra.Command, args []string) error {
			n, err := config.ParseNode(args[0])
			if err != nil {
				return cli.UsageError("cluster join: %w", err)
			}
			if force && !standby {
				return cli.UsageError("cluster join: --force needs --standby")
			}

			return a.WithClient(c.Context(), func(ctx context.Context, c *client.Client) error {
				join := admin.New(c).Cluster().Join
				role := "it votes once it runs and has caught up"
				if standby {
					join = admin.New(c).Cluster().JoinStandby
					role = "it is a standby"
				}
				if force {
					join = admin.New(c).Cluster().ForceStandby
				}

				// --timeout limits only this request, not the wait for the node.
				request, cancel := a.SlowRequest(ctx)
				defer cancel()

				if err := join(request, n.ID, n.Address); err != nil {
					return err
				}
				a.Infof("node %s is expected at %s; %s; see: waxwing cluster status", n.ID, n.Address, role)

				if standby {
					info, _ := admin.New(c).Cluster().Status(request) // an admin may lack the right to observe
					warnOfIssuingStandby(a, info.Members, n.ID)
				}
				if !wait {
					return nil
				}
				return awaitNode(ctx, a, admin.New(c).Cluster().Status, n.ID, standby)
			})
		},
	}

	c.Flags().BoolVar(&wait, "wait", false, waitUsage)
	c.Flags().BoolVar(&standby, "standby", false,
		"add the node as a standby, which never votes or delays acknowledgements")
	c.Flags().BoolVar(&force, "force", false,
		"with --standby: proceed even if no other voter issues certificates")
	return c
}

// warnOfIssuingStandby says that a former voter still has the issuing key, which only an operator can take away.
func warnOfIssuingStandby(a *cli.App, members []admin.MemberInfo, node string) {
	if slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return m.ID == node && m.IssuingCA != "" }) {
		a.Infof("warning: the standby %s still has the issuing key; docs/runbooks/nodes.md says how to remove it", node)
	}
}

func newClusterReplace(a *cli.App) *cobra.Command {
	var wait bool
	c := &cobra.Command{
		Use:   "replace NODE",
		Short: "Rejoin a node that has lost its disk, and replicate the data to it again",
		Long: `Replace a member's lost disk with an empty one. Start the node first, with its certificate, its
configuration and an empty data directory. The leader removes the old member and adds the new one,
which becomes a voter once it has caught up. A standby remains a standby. The old data directory is
rejected from then on.

The cluster must have a reachable majority without this node, and no other node may be catching up.
With cluster.replace_lost_nodes, the leader performs the replacement automatically.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			if err := replaceNode(ctx, a, c, args[0], wait); err != nil {
				return err
			}
			a.Infof("node %s is a member with its new disk; it votes once it has caught up, unless it is a standby",
				args[0])
			if !wait {
				return nil
			}
			return awaitNode(ctx, a, admin.New(c).Cluster().Status, args[0], false)
		}),
	}

	c.Flags().BoolVar(&wait, "wait", false, waitUsage)
	return c
}

// newClusterRemove returns `waxwing cluster remove`. With --all-but it removes the nodes one by one, in the order that
// allBut chooses, and stops at the first failure.
func newClusterRemove(a *cli.App) *cobra.Command {
	var force, revoke bool
	var keep []string
	c := &cobra.Command{
		Use:   "remove NODE | --all-but NODE,...",
		Short: "Remove a node from the cluster permanently",
		Long: `Remove a node from the cluster permanently. The other nodes reject its data directory from then on,
but its ID can rejoin with an empty directory. A running node exits with code 76 when it is removed.
The leader transfers leadership before it is removed. No acknowledged records are lost.

The node's certificate remains valid but is no longer renewed. If its key may be compromised, add
--revoke to revoke the node's identity. The ID can then rejoin only after 'waxwing revoke rm'.

--all-but removes all members that are not listed, one at a time, and also requires the 'observe'
permission. It succeeds if there is nothing to remove. Otherwise, every listed node must be a
member. Combined with --revoke, it also revokes nodes that were removed earlier.

The command fails if the leader cannot reach a majority of the remaining voters, because the cluster
would become unavailable. --force removes the node anyway; the cluster then resumes without data
loss once enough of the other nodes return. The last reachable node cannot be removed. Removing the
last voter that issues certificates also requires --force.`,
		Args: cli.Args(cobra.MaximumNArgs(1)),
		RunE: func(c *cobra.Command, nodes []string) error {
			if (len(nodes) > 0) == (len(keep) > 0) {
				return cli.UsageError("cluster remove: name either one node, or the nodes that stay with --all-but")
			}

			question := fmt.Sprintf("Remove node %s permanently?", cmp.Or(nodes...))
			if len(keep) > 0 {
				question = fmt.Sprintf("Remove all nodes except %s permanently?", strings.Join(keep, ", "))
			}

			return a.WithConfirmation(c.Context(), question, func(ctx context.Context, c *client.Client) error {
				if len(keep) > 0 {
					info, err := admin.New(c).Cluster().Status(ctx)
					if err != nil {
						return err
					}
					if nodes, err = allBut(&info, keep); err != nil {
						return err
					}
					if !force && removesAllIssuers(info.Members, keep) {
						return cli.UsageError("cluster remove: --all-but names no voter that issues certificates, so nothing " +
							"was removed; keep one, or use --force")
					}

					// An earlier run may have ended between a removal and its revocation.
					for _, removed := range info.Removed {
						if revoke && !slices.Contains(keep, removed.ID) {
							nodes = slices.Insert(nodes, 0, removed.ID)
						}
					}
				}
				if len(nodes) == 0 {
					a.Infof("there is no other member")
				}

				for _, node := range nodes {
					if err := removeNode(ctx, a, c, node, admin.RemoveOptions{Force: force}, revoke); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}

	c.Flags().StringSliceVar(&keep, "all-but", nil, "remove every member except these `nodes`")
	c.Flags().BoolVar(&revoke, "revoke", false, "also revoke the identity of the node")
	c.Flags().BoolVar(&force, "force", false,
		"remove the node even if the cluster becomes unavailable or no remaining voter issues certificates")
	return c
}

// removeNode removes a node. It revokes it, or says that its certificate is still valid.
func removeNode(ctx context.Context, a *cli.App, c *client.Client, node string, o admin.RemoveOptions,
	revoke bool) error {
	// This comes first, because the client may be connected to the node that is removed.
	own, err := c.WhoAmI(ctx)
	if err != nil {
		return err
	}

	request, cancel := a.SlowRequest(ctx)
	defer cancel()
	if err := admin.New(c).Cluster().Remove(request, node, o); err != nil {
		return err
	}
	if !revoke {
		a.Infof("node %[1]s is removed, but not revoked; for that, run: waxwing cluster remove %[1]s --revoke", node)
		return nil
	}

	entry := admin.Revocation{Identity: identity.BrokerID(own.TrustDomain, node), Reason: "removed from the cluster"}
	if err := revokeRemoved(ctx, a, c, node, entry); err != nil {
		return fmt.Errorf("node %s is removed, but not revoked; repeat the command at another node: %w", node, err)
	}

	a.Infof("node %s is removed and revoked", node)
	return nil
}

// revokeRemoved adds the revocation of a removed node. If the client is connected to that node, it is refused there
// until the node exits, and the client moves to another one.
func revokeRemoved(ctx context.Context, a *cli.App, c *client.Client, node string, entry admin.Revocation) error {
	ctx, cancel := a.SlowRequest(ctx)
	defer cancel()

	// The client may reach no other node, as through a forwarded port, and would reconnect forever.
	ctx, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()

	for {
		asked := c.Welcome().Node
		_, err := admin.New(c).Revocations().Add(ctx, entry, admin.RevokeOptions{})
		if err == nil || asked != node || !tick.Pause(ctx, 200*time.Millisecond) {
			return err
		}
	}
}

// allBut returns the members that are not to be kept. Those that do not answer come first, so that no step needs them
// for a majority. The leader comes late, so that leadership seldom moves. The node that was asked comes last, because
// it may be the only one that this client knows.
func allBut(info *admin.ClusterInfo, keep []string) ([]string, error) {
	var silent, others, leader, asked []string
	voterStays := false
	for _, m := range info.Members {
		switch {
		case slices.Contains(keep, m.ID):
			voterStays = voterStays || m.Voter
		case m.Error != "":
			silent = append(silent, m.ID)
		case m.ID == info.Node:
			asked = append(asked, m.ID)
		case m.ID == info.Leader:
			leader = append(leader, m.ID)
		default:
			others = append(others, m.ID)
		}
	}

	if !voterStays {
		return nil, cli.UsageError("cluster remove: --all-but names no node that votes; list them: waxwing cluster members")
	}

	list := slices.Concat(silent, others, leader, asked)

	// A misspelt name would remove the very node that should stay. If nothing is removed, it does no harm.
	for _, name := range keep {
		if len(list) > 0 && !slices.ContainsFunc(info.Members, func(m protocol.MemberInfo) bool { return m.ID == name }) {
			return nil, cli.UsageError("cluster remove: --all-but: %q is not a member, so nothing was removed; "+
				"list them: waxwing cluster members", name)
		}
	}
	return list, nil
}

// removesAllIssuers reports whether the leader would refuse one of the removals, when others have already been made.
func removesAllIssuers(members []admin.MemberInfo, keep []string) (removes bool) {
	for _, m := range members {
		switch {
		case m.IssuingCA == "":
		case !slices.Contains(keep, m.ID):
			removes = true
		case m.Voter:
			return false
		}
	}
	return removes
}

func newClusterAcceptClock(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "accept-clock",
		Short: "Advance log time to the node clocks after a cluster shutdown of more than 7 days",
		Long: `Set log time, the cluster's clock for timestamps and retention, to the time of the node clocks. This
is necessary only after the whole cluster was stopped for more than 7 days; after a shorter
shutdown, log time advances automatically. A jump of more than 7 days may indicate wrong clocks, so
an administrator must confirm it. Check the clocks first (CLOCK_MS in 'waxwing cluster status'),
because log time never moves backward.

Until you run this command, records with a TTL or a delay are rejected, and other records receive
timestamps from before the shutdown. The same applies after restoring a backup that is more than 7
days old. Age-based retention does not count downtime, so this command does not cause records to be
deleted by age.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			question := "Set log time to the time of the nodes' clocks? This cannot be undone."
			return a.WithConfirmation(c.Context(), question, func(ctx context.Context, c *client.Client) error {
				request, cancel := a.SlowRequest(ctx)
				defer cancel()

				if err := admin.New(c).Cluster().AcceptClock(request); err != nil {
					return err
				}
				a.Infof("log time now follows the clocks")
				return nil
			})
		},
	}
}

func newClusterTransfer(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "transfer-leader [NODE]",
		Short: "Transfer leadership to NODE, or to the node with the most up-to-date log",
		Args:  cli.Args(cobra.MaximumNArgs(1)),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			request, cancel := a.SlowRequest(ctx)
			defer cancel()

			err := admin.New(c).Cluster().TransferLeader(request, cmp.Or(args...))
			if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); unknown {
				return fmt.Errorf("%w; 'waxwing cluster status' shows the leader", err)
			}
			return err
		}),
	}
}

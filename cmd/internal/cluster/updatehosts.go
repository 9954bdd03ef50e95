package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// newClusterUpdateHosts returns `waxwing cluster update-hosts`. Like add-host, it only writes local files.
func newClusterUpdateHosts(a *cli.App) *cobra.Command {
	var pki string
	c := &cobra.Command{Use: "update-hosts DIR [HOST...]",
		Short: "Generate the files that each host needs after 'pki rotate'",
		Long: `Write the files that each host needs after 'waxwing pki rotate' to the new directory DIR/update.
Copy the contents of DIR/update/HOST to /etc/waxwing/tls on that host, and reload the node. Then
delete DIR/update. For the full procedure, see docs/runbooks/change-root.md.

The CA's roots.crt replaces the one on each host. If the nodes also trust other CAs, append their
root certificates to that file first. Issuing nodes receive the issuing key with a new passphrase.
Standbys never receive the issuing key.

The command queries the cluster's membership, which requires the 'observe' permission. After 'pki
rotate --stolen', you must list the hosts explicitly, because the attacker may have added members.
In that case, non-issuing nodes also receive a new certificate.`,
		Args: cli.Args(cobra.MinimumNArgs(1)),
		RunE: func(c *cobra.Command, args []string) error {
			dir := filepath.Clean(args[0])
			if err := updateHosts(c.Context(), a, dir, cmp.Or(pki, filepath.Join(dir, "pki")), args[1:]); err != nil {
				return fmt.Errorf("cluster update-hosts: %w", err)
			}
			return nil
		}}

	c.Flags().StringVar(&pki, "pki", "", pkiUsage)
	return c
}

func updateHosts(ctx context.Context, a *cli.App, dir, pki string, hosts []string) error {
	settings, err := loadSettings(dir)
	if err != nil {
		return cli.UsageError("%w; DIR must be the directory created by 'waxwing cluster init'", err)
	}

	authority, err := openCA(a, pki)
	if err != nil {
		return err
	}
	if !authority.Stolen().IsZero() && len(hosts) == 0 {
		return cli.UsageError("a key was compromised, and the attacker may have added members; list your hosts as "+
			"arguments after %s", dir)
	}

	info, err := askCluster(ctx, a, authority,
		"if no cluster is running, use 'waxwing cluster add-host --join' for each host")
	if err != nil {
		return err
	}

	members, err := membersAt(info.Members, hosts, authority)
	if err != nil {
		return cli.UsageError("%w", err)
	}

	var written []writtenFolder
	update := filepath.Join(dir, "update")
	next := copyTo(path.Join(settings.ConfigDir, "tls")) + ", and reload"
	err = createFolder(update, "delete it if you have copied it to the hosts", func(unfinished string) error {
		for _, m := range members {
			host := memberHost(&m)
			if err := settings.writeUpdate(filepath.Join(unfinished, host), authority, pki, &m); err != nil {
				return fmt.Errorf("node %s: %w", m.ID, err)
			}
			written = append(written, writtenFolder{filepath.Join(update, host), m.ID, next})
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, m := range members {
		if m.Role == admin.MemberStandby && m.IssuingCA != "" {
			a.Infof("warning: the standby %s issues from the old CA, and receives no new key; replace its files with the "+
				"output of: waxwing cluster add-host %s %s", m.ID, dir, memberHost(&m))
		}
	}
	return printFolders(a, written...)
}

// membersAt returns the members at the hosts, or all if no host is named.
func membersAt(all []admin.MemberInfo, hosts []string, authority *ca.Authority) ([]admin.MemberInfo, error) {
	var named []string
	for _, given := range hosts {
		host, err := parseHost(given)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(all, func(m admin.MemberInfo) bool { return memberHost(&m) == host }) {
			return nil, fmt.Errorf("no member is at %s; list them: waxwing cluster members", host)
		}
		named = append(named, host)
	}

	var members []admin.MemberInfo
	for _, m := range all {
		host := memberHost(&m)
		switch {
		case len(named) > 0 && !slices.Contains(named, host):
			continue
		case host == "" || authority.CheckHosts([]string{host}) != nil:
			// Any admin can join a node at any address. That must not be enough to be sent the issuing key.
			return nil, fmt.Errorf("node %s is at %q, which the CA does not permit; remove the node, or name the other "+
				"hosts, or run 'waxwing pki add-host'", m.ID, host)
		case slices.ContainsFunc(members, func(o admin.MemberInfo) bool { return memberHost(&o) == host }):
			return nil, fmt.Errorf("several nodes are at %s; write their files with 'waxwing pki export'", host)
		}

		members = append(members, m)
	}
	return members, nil
}

// writeUpdate creates a folder with the files of a member that a rotation changes.
func (s *hostSettings) writeUpdate(dir string, authority *ca.Authority, pki string, m *admin.MemberInfo) error {
	err := safefile.Mkdir(dir, 0o700)
	if err != nil {
		return err
	}

	// A silent node cannot say whether it issues. The voters of cluster init and add-host all do.
	issues := m.IssuingCA != "" || m.Error != "" && m.Voter
	if issues && m.Role != admin.MemberStandby {
		err = writeIssuer(dir, authority)
	} else if !authority.Stolen().IsZero() {
		// Its certificate cannot be told from a forged one, so no node will renew it.
		err = s.writeCertificate(dir, authority, m.ID, memberHost(m))
	}
	if err != nil {
		return err
	}

	return copyRoots(dir, pki)
}

// openCA opens the folder of the CA, which is usually kept offline.
func openCA(a *cli.App, pki string) (*ca.Authority, error) {
	_, err := os.Stat(filepath.Join(pki, ca.MetaFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, cli.UsageError("%s has no CA; restore the CA directory that you took offline, or specify it with --pki",
			pki)
	}
	if err := a.CheckKeyModes(filepath.Join(pki, ca.KeyFile)); err != nil {
		return nil, err
	}

	authority, err := ca.Open(pki)
	if err != nil {
		return nil, cli.UsageError("%w", err)
	}
	return authority, nil
}

// askCluster returns the status of the cluster, if that belongs to the authority. advice follows an error of the
// request.
func askCluster(ctx context.Context, a *cli.App, authority *ca.Authority, advice string) (admin.ClusterInfo, error) {
	var info admin.ClusterInfo
	err := a.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
		info, err = admin.New(c).Cluster().Status(ctx)

		// A node without peers does not record its address, but announces it as that of the leader.
		if len(info.Members) == 1 {
			info.Members[0].Client = cmp.Or(c.Welcome().Leader, info.Members[0].Client)
		}
		return err
	})
	if err != nil {
		return info, fmt.Errorf("cannot list the cluster's members (%s): %w", advice, err)
	}

	if info.ReplacedBy != "" {
		return info, cli.UsageError("node %s belongs to a fenced cluster; name a node of the new one with --server",
			info.Node)
	}

	if err := checkCAFits(authority, info.Members); err != nil {
		return info, cli.UsageError("%w", err)
	}
	return info, nil
}

// checkCAFits refuses a CA that would do harm on the members. The context may be that of another cluster, the folder a
// copy from before a rotation, or the clock of the offline machine wrong.
func checkCAFits(authority *ca.Authority, members []admin.MemberInfo) error {
	known := []string{authority.Issuer().Subject.String()}
	for _, former := range authority.Former() {
		known = append(known, former.Subject.String())
	}

	if !slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return slices.Contains(known, m.CertIssuer) }) {
		return fmt.Errorf("no node has a certificate from this CA (%s); use the latest copy of the CA directory, and the "+
			"admin of the same cluster; if the nodes' CA is lost, use 'waxwing pki export'", known[0])
	}

	for _, m := range members {
		// A member that a thief has added must not hold up the replacement of the stolen key.
		movedOn := m.IssuingCA != "" && m.IssuingCA == m.CertIssuer && !slices.Contains(known, m.IssuingCA)
		if movedOn && authority.Stolen().IsZero() {
			return fmt.Errorf("node %s issues from %s, which is not in this CA directory; the directory is outdated, so use "+
				"its latest copy", m.ID, m.IssuingCA)
		}
	}

	begins := authority.Issuer().NotBefore
	if !slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return m.ClockMs >= begins.UnixMilli() }) {
		return fmt.Errorf("the issuing CA is not valid until %s, which no node's clock has reached, so nothing would be "+
			"renewed; wait until then, or correct the wrong clock and run 'waxwing pki rotate' on an earlier copy of "+
			"the CA directory",
			cli.FormatTime(begins))
	}
	return nil
}

package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
)

const pkiUsage = "CA directory (default: DIR/pki)"

// addHost has the flags of cluster add-host.
type addHost struct {
	settings         hostSettings // those that differ from the saved ones
	id, pki, rootKey string
	standby, alone   bool
	join             []string
}

// newClusterAddHost returns `waxwing cluster add-host`. It writes local files, and changes nothing in the cluster.
func newClusterAddHost(a *cli.App) *cobra.Command {
	var o addHost
	c := &cobra.Command{Use: "add-host DIR HOST",
		Short: "Generate certificates and configuration for an additional or replacement node",
		Long: `Create the directory DIR/hosts/HOST with the same layout and options that 'cluster init' used for
the initial hosts. Copy its contents to the host, start the node, and run the command shown in the
output. For the full procedure, see docs/runbooks/nodes.md.

The files never change the policy of an existing cluster or data directory, so a host that joins gets
no policy.file. Change the policy with 'waxwing policy apply'.

Voters receive the issuing key; standbys do not. If the issuing CA does not yet permit HOST, the
command adds it, which requires the root key. Other nodes and clients need no changes.

The command queries the cluster's membership, which requires the 'observe' permission. If a member
already exists at HOST, its ID and role are reused. The configuration also includes the settings
that the voters share, such as ports, limits, archive and encryption, and the command lists the
secret files that you must copy yourself. With --join or --alone, the cluster is not contacted, and
you must add the shared settings manually.`,
		Args: cli.Args(cobra.ExactArgs(2)),
		RunE: func(c *cobra.Command, args []string) error {
			if err := o.run(c.Context(), a, filepath.Clean(args[0]), args[1]); err != nil {
				return fmt.Errorf("cluster add-host: %w", err)
			}
			return nil
		}}

	o.settings.addFlags(c)
	p := c.Flags()
	p.BoolVar(&o.standby, "standby", false,
		"configure a standby, which keeps a replica for failover but never votes or issues certificates")
	p.StringVar(&o.id, "id", "", "node ID (default: the ID of the member at HOST, or the next node-N)")
	p.StringVar(&o.pki, "pki", "", pkiUsage)
	p.StringVar(&o.rootKey, "root-key", "", "root key file (default: root.key in the CA directory)")
	p.StringSliceVar(&o.join, "join", nil, "the cluster's voters, as `ID@HOST:PORT,...`; requires --id")
	p.BoolVar(&o.alone, "alone", false, "configure a single node for restoring a backup; requires --id")
	return c
}

func (o *addHost) run(ctx context.Context, a *cli.App, dir, host string) error {
	saved, err := loadSettings(dir)
	if err != nil {
		return cli.UsageError("%w; DIR must be the directory created by 'waxwing cluster init'", err)
	}

	h, err := o.describe(saved, host)
	if err != nil {
		return cli.UsageError("%w", err)
	}

	pki := cmp.Or(o.pki, filepath.Join(dir, "pki"))
	authority, err := openCA(a, pki)
	if err != nil {
		return err
	}

	info, err := o.members(ctx, a, authority)
	if err != nil {
		return err
	}

	next, err := h.place(&info)
	if err != nil {
		return cli.UsageError("%w", err)
	}

	folder := filepath.Join(dir, "hosts", h.host)
	err = createFolder(folder, "delete it if you have copied it to its host", func(unfinished string) error {
		authority, err := o.permit(a, authority, pki, h.withSharedName(h.host))
		if err != nil {
			return err
		}
		if err := h.write(unfinished, authority); err != nil {
			return err
		}
		if err := copyRoots(filepath.Join(unfinished, "tls"), pki); err != nil {
			return err
		}

		saved.noteAdded(h.host, h.id)
		return saved.save(dir)
	})
	if err != nil {
		return err
	}

	err = printFolders(a, writtenFolder{folder, h.id, copyTo(h.ConfigDir)})
	h.warn(a, info.Members)
	a.Infof("%s", next)
	return err
}

// describe checks the flags, and returns what they say about the host.
func (o *addHost) describe(s hostSettings, given string) (*hostFolder, error) {
	s.ConfigDir = cmp.Or(o.settings.ConfigDir, s.ConfigDir)
	s.DataDir = cmp.Or(o.settings.DataDir, s.DataDir)
	s.TTL = cmp.Or(o.settings.TTL, s.TTL)
	s.SharedName = cmp.Or(o.settings.SharedName, s.SharedName)

	host, err := parseHost(given)
	err = errors.Join(err, s.check())
	switch {
	case err != nil:
		return nil, err
	case host == s.SharedName:
		return nil, fmt.Errorf("%s is the name that all nodes share; each node needs a host of its own", host)
	case o.alone && (o.standby || len(o.join) > 0):
		return nil, errors.New("--alone cannot be combined with --standby or --join")
	case o.id == "" && (o.alone || len(o.join) > 0):
		return nil, errors.New("--join and --alone need --id, because only the cluster knows which IDs are free")
	case isLoopback(host) && !o.alone:
		return nil, fmt.Errorf("other hosts cannot reach %s; name the host as they reach it", host)
	}

	if err := identity.CheckNode(o.id); o.id != "" && err != nil {
		return nil, fmt.Errorf("--id: %w", err)
	}
	return &hostFolder{hostSettings: s, id: o.id, host: host, standby: o.standby}, nil
}

// members returns the cluster as the flags describe it, or else as it describes itself.
func (o *addHost) members(ctx context.Context, a *cli.App, authority *ca.Authority) (admin.ClusterInfo, error) {
	if !o.alone && len(o.join) == 0 {
		return askCluster(ctx, a, authority, "if no cluster is running, use --join or --alone")
	}

	var info admin.ClusterInfo
	for _, entry := range o.join {
		n, err := config.ParseNode(entry)
		if err != nil {
			return info, cli.UsageError("--join: %w", err)
		}
		if slices.ContainsFunc(info.Members, func(m admin.MemberInfo) bool { return m.ID == n.ID }) {
			return info, cli.UsageError("--join: node %s is named twice", n.ID)
		}

		info.Members = append(info.Members, admin.MemberInfo{ID: n.ID, Peer: n.Address, Voter: true})
	}
	return info, nil
}

// permit returns an authority that may certify the hosts. It uses the root's key only if that is necessary.
func (o *addHost) permit(a *cli.App, authority *ca.Authority, pki string, hosts []string) (*ca.Authority, error) {
	if authority.CheckHosts(hosts) == nil {
		return authority, nil
	}

	keyFile := cmp.Or(o.rootKey, filepath.Join(pki, ca.RootKeyFile))
	if err := a.CheckKeyModes(keyFile); err != nil {
		return nil, err
	}

	authority, err := ca.AddHosts(pki, keyFile, hosts)
	if err != nil {
		return nil, cli.UsageError("%w", err)
	}

	a.Infof("the issuing CA now permits %s; replace your copies of %s", hosts[0], filepath.Join(pki, ca.CertFile))
	return authority, nil
}

// memberHost returns the host of a member, or "". Its certificate has the host of its client address.
func memberHost(m *admin.MemberInfo) string { return cmp.Or(hostOf(m.Client), hostOf(m.Peer)) }

// nodeNumber returns the N of node-N, and 0 for other IDs.
func nodeNumber(id string) int {
	n, _ := strconv.Atoi(strings.TrimPrefix(id, "node-"))
	return n
}

// chooseID gives the host the ID of the member that is there, or else one that no member has ever had.
func (h *hostFolder) chooseID(info *admin.ClusterInfo) error {
	var used []string
	for _, r := range info.Removed {
		used = append(used, r.ID)
	}

	for _, m := range info.Members {
		used = append(used, m.ID)
		if memberHost(&m) != h.host {
			continue
		}
		if h.id != "" && h.id != m.ID {
			return fmt.Errorf("%s is the host of node %s; use that ID, or remove the node first", h.host, m.ID)
		}
		h.id = m.ID
	}

	if earlier := h.AddedAs[h.host]; !slices.Contains(used, earlier) {
		h.id = cmp.Or(h.id, earlier)
	}

	last := h.LastNode
	for _, id := range used {
		last = max(last, nodeNumber(id))
	}

	h.id = cmp.Or(h.id, nodeID(last+1))
	return identity.CheckNode(h.id) // A member's ID becomes the name of a file.
}

// place fills in the host's ID, its role, its settings and the other nodes. It returns the operator's next step.
func (h *hostFolder) place(info *admin.ClusterInfo) (next string, err error) {
	if err := h.chooseID(info); err != nil {
		return "", err
	}

	h.shared = sharedSettingsOf(info.Members)

	replaces := false
	for _, m := range info.Members {
		host := memberHost(&m)
		switch {
		case m.ID == h.id:
			h.standby = h.standby || m.Role == admin.MemberStandby
			replaces = host == h.host && h.standby == (m.Role == admin.MemberStandby)
			continue
		case host == "" || isLoopback(host):
			return "", fmt.Errorf("other hosts cannot reach node %[1]s at %[2]q; first generate its files for a host name "+
				"that they can reach: waxwing cluster add-host DIR NAME --id %[1]s", m.ID, m.Client)
		case hostOf(m.Peer) == "": // A single node has no peer address yet.
			h.join = append(h.join, joinEntry(m.ID, host, h.shared.peerPort()))
		default:
			h.join = append(h.join, m.ID+"@"+m.Peer)
		}

		if m.Voter {
			h.voters = append(h.voters, cmp.Or(m.Client, net.JoinHostPort(host, h.shared.clientPort())))
		}
	}

	self := joinEntry(h.id, h.host, h.shared.peerPort())
	h.join = append(h.join, self)
	if strings.Contains(self, "[") {
		self = "'" + self + "'" // A shell would take the brackets for a pattern.
	}

	switch {
	case h.standby && len(h.voters) == 0:
		return "", fmt.Errorf("node %s cannot be a standby, because no other node votes; add a voter first", h.id)
	case len(h.join) == 1:
		return "the node runs alone; before you add others, list it and one of them in its cluster.join", nil
	case replaces:
		return "start the node; if its data directory is empty, run: waxwing cluster replace " + h.id + " --wait", nil
	case h.standby:
		return "start the node, and run: waxwing cluster join " + self + " --standby --wait", nil
	}
	return "start the node, and run: waxwing cluster join " + self + " --wait", nil
}

// warn names what the operator must bring or change by hand.
func (h *hostFolder) warn(a *cli.App, members []admin.MemberInfo) {
	for _, line := range h.shared.advice() {
		a.Infof("%s", cli.Printable(line))
	}

	for _, m := range members {
		_, refused := ca.Hosts(m.IssuerHosts).Refused(h.withSharedName(h.host))
		if h.standby && m.IssuingCA != "" && refused {
			a.Infof(`warning: node %s may refuse to renew this certificate; set its issuer.hosts to ["*"]`, m.ID)
		}
	}

	if len(members) == 1 && len(h.join) == 2 {
		a.Infof("if node %s has no cluster.join yet, add this line to its waxwing.yaml, and restart it:\n"+
			"cluster: {join: [%q, %q]}", members[0].ID, h.join[0], h.join[1])
	}
}

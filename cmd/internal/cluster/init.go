package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// setup describes the cluster that cluster init writes.
type setup struct {
	hostSettings
	trustDomain string
	hosts       []string // the hosts of node-1, node-2 and so on
	extraHosts  []string // further hosts that the CA may certify, from --allow-host
	adminTTL    time.Duration
}

// newClusterInit returns `waxwing cluster init`. It only writes local files, which the operator copies to the hosts.
func newClusterInit(a *cli.App) *cobra.Command {
	s := setup{hostSettings: defaultSettings()}
	var adminTTL string
	c := &cobra.Command{Use: "init DIR HOST... --trust-domain NAME",
		Short: "Generate certificates and configuration for each host of a new cluster",
		Long: `Generate the certificates and configuration for a new cluster in the new directory DIR. Each HOST is
the DNS name or IP address at which nodes and clients reach a machine. Specify an odd number of
hosts, usually 3.

  DIR/hosts/HOST   node files; copy the contents to /etc/waxwing on that host
  DIR/admin        the only identity with permissions; use it with WAXWING_CONFIG_DIR=DIR/admin
  DIR/pki          the root key; no host needs it, so store it offline

Nodes renew their own certificates. The admin certificate is renewed when you run commands with it.
The CA can issue certificates only for the listed hosts and those given with --allow-host and
--shared-name; 'cluster add-host' adds more. For the full procedure, see docs/operations/cluster.md.`,
		Args: cli.Args(cobra.MinimumNArgs(2)),
		RunE: func(_ *cobra.Command, args []string) error {
			var err error
			s.adminTTL, err = parseLifetime("--admin-ttl", adminTTL)
			err = errors.Join(s.checkFlags(), s.check(), s.setHosts(args[1:]), err)
			if err != nil {
				return cli.UsageError("cluster init: %w", err)
			}

			dir := filepath.Clean(args[0])
			if err := createFolder(dir, "specify a new directory", s.write); err != nil {
				return fmt.Errorf("cluster init: %w", err)
			}
			return s.print(a, dir)
		}}

	p := c.Flags()
	p.StringVar(&s.trustDomain, "trust-domain", "", "SPIFFE trust domain of all identities, such as example.org")
	p.StringArrayVar(&s.extraHosts, "allow-host", nil,
		"host name, *.DOMAIN, IP address or network to permit for future nodes; repeatable")
	p.StringVar(&adminTTL, "admin-ttl", "365d", "lifetime of the admin's certificate and of each renewal")
	s.addFlags(c)
	return c
}

func (s *setup) checkFlags() error {
	if err := identity.CheckTrustDomain(s.trustDomain); err != nil {
		return fmt.Errorf("--trust-domain needs a name such as example.org: %w", err)
	}
	if err := ca.Hosts(s.extraHosts).Check(); err != nil {
		return fmt.Errorf("--allow-host: %w", err)
	}
	return nil
}

// parseLifetime parses a certificate's lifetime. It accepts only lifetimes that brokers can renew.
func parseLifetime(flag, text string) (time.Duration, error) {
	d, err := units.ParseDuration(text)
	if err != nil || d < 5*time.Second || d > certstate.CertificateLifetimeMax {
		return 0, fmt.Errorf("%s %q: it must be a duration from 5s to 366d", flag, text)
	}
	return d, nil
}

// setHosts checks the hosts, and stores them in canonical form.
func (s *setup) setHosts(hosts []string) error {
	if n := len(hosts); n%2 == 0 || n > cluster.NodesMax {
		return fmt.Errorf("%d hosts: name an odd number up to %d after DIR; an even number tolerates no more failures "+
			"than one node fewer", n, cluster.NodesMax)
	}

	for _, given := range hosts {
		host, err := parseHost(given)
		switch {
		case err != nil:
			return err
		case len(hosts) > 1 && isLoopback(host):
			return fmt.Errorf("other hosts cannot reach %s; for a cluster on one machine, run: waxwing dev --nodes 3", given)
		case slices.Contains(s.hosts, host) || host == s.SharedName:
			return fmt.Errorf("%s is named twice; each node needs a host of its own", given)
		}

		s.hosts = append(s.hosts, host)
	}

	return nil
}

// createFolder creates dir atomically. fill writes into a temporary folder beside it, which is then renamed. So a
// failure or a crash never leaves dir with only some of its files. advice says what to do if dir exists.
func createFolder(dir, advice string, fill func(dir string) error) error {
	exists := cli.UsageError("%s exists, and nothing was changed; %s", dir, advice)
	if _, err := os.Lstat(dir); err == nil {
		return exists
	}

	cli.SetUmask()
	parent := filepath.Dir(dir)
	if err := safefile.MkdirAll(parent, 0o700); err != nil {
		return err
	}

	unfinished, err := os.MkdirTemp(parent, ".unfinished-*")
	if err != nil {
		return err
	}
	defer os.RemoveAll(unfinished)

	if err := fill(unfinished); err != nil {
		return err
	}

	// Sync every subfolder before the rename, so that no file is missing after a power cut.
	err = filepath.WalkDir(unfinished, func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		return durable.SyncDir(name)
	})
	if err == nil {
		err = durable.Rename(unfinished, dir)
	}
	if errors.Is(err, fs.ErrExist) { // another run was faster
		return exists
	}
	return err
}

// write fills dir with a new CA, a folder for each host, and one for the admin.
func (s *setup) write(dir string) error {
	if err := safefile.HideFromGit(dir); err != nil {
		return err
	}

	names := s.withSharedName(s.hosts...)
	authority, err := ca.Init(filepath.Join(dir, "pki"), s.trustDomain, slices.Concat(names, s.extraHosts)...)
	if err != nil {
		return err
	}

	var join []string
	for i, host := range s.hosts {
		join = append(join, joinEntry(nodeID(i+1), host, cli.PeerPort))
	}

	for i, host := range s.hosts {
		h := hostFolder{hostSettings: s.hostSettings, id: nodeID(i + 1), host: host, join: join, founder: true}
		if err := h.write(filepath.Join(dir, "hosts", host), authority); err != nil {
			return err
		}
	}

	s.LastNode = len(s.hosts)
	if err := s.save(dir); err != nil {
		return err
	}

	var servers []string
	for _, name := range names {
		servers = append(servers, net.JoinHostPort(name, cli.ClientPort))
	}

	admin := filepath.Join(dir, "admin")
	err = writeIdentity(admin, authority, ca.Request{Name: "admin", TTL: s.adminTTL})
	if err != nil {
		return err
	}

	err = writePolicy(filepath.Join(admin, "policy.yaml"), s.trustDomain)
	if err != nil {
		return err
	}

	// The paths are relative, so that the context still works after its folder is renamed or copied.
	return cli.SaveContextIn(admin, "admin",
		cli.ContextEntry{Servers: servers, Cert: "admin.crt", Key: "admin.key", CA: ca.RootsFile, Renew: true})
}

// writeIdentity creates a folder with NAME.crt, NAME.key and the roots.
func writeIdentity(dir string, authority *ca.Authority, r ca.Request) error {
	issued, err := authority.Issue(r)
	if err != nil {
		return err
	}

	files := renew.Files{Cert: filepath.Join(dir, r.Name+".crt"), Key: filepath.Join(dir, r.Name+".key")}
	err = safefile.MkdirAll(dir, 0o700)
	if err != nil {
		return err
	}

	err = files.Write(issued.CertPEM, issued.KeyPEM)
	if err != nil {
		return err
	}

	return ca.WriteFile(filepath.Join(dir, ca.RootsFile), authority.RootsPEM(), 0o644)
}

const adminPolicy = `# What no binding allows is denied. Change the cluster's policy with: waxwing policy apply -f FILE
bindings:
  - identity: spiffe://%[1]s/client/admin
    allow:
      - {verbs: [publish, subscribe, consume, manage, describe, import], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin, backup]}
      - {verbs: [issue], identities: ["spiffe://%[1]s/client/*", "spiffe://%[1]s/broker/*"]}
`

func writePolicy(file, trustDomain string) error {
	return ca.WriteFile(file, fmt.Appendf(nil, adminPolicy, trustDomain), 0o644)
}

// print says what to do with each folder.
func (s *setup) print(a *cli.App, dir string) error {
	var list []writtenFolder
	for i, host := range s.hosts {
		list = append(list, writtenFolder{filepath.Join(dir, "hosts", host), nodeID(i + 1), copyTo(s.ConfigDir)})
	}

	list = append(list, writtenFolder{filepath.Join(dir, "admin"), "admin", "set WAXWING_CONFIG_DIR to it"},
		writtenFolder{filepath.Join(dir, "pki"), "no host", "take it offline: it has the root's key"})
	return printFolders(a, list...)
}

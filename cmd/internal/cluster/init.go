package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/renew"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// setup describes the cluster that cluster init writes.
type setup struct {
	trustDomain        string
	hosts              []string // the hosts of node-1, node-2 and so on
	extraHosts         []string // further hosts that the CA may certify, from --allow-host
	configDir, dataDir string   // paths on the hosts, not on this machine
	ttl, adminTTL      time.Duration
}

// newClusterInit returns `waxwing cluster init`. It only writes local files, which the operator copies to the hosts.
func newClusterInit(a *cli.App) *cobra.Command {
	var s setup
	var ttl, adminTTL string
	c := &cobra.Command{Use: "init DIR HOST... --trust-domain NAME",
		Short: "Write the certificates and the configuration of a new cluster: a folder for each host",
		Long: `Write the certificates and the configuration of a new cluster into the new folder DIR. A HOST is the
DNS name or IP address by which nodes and clients reach a machine. Name an odd number, usually 3.

  DIR/hosts/HOST   copy its content to /etc/waxwing on that host
  DIR/admin        the only identity with rights; use it with WAXWING_CONFIG_DIR=DIR/admin
  DIR/pki          the root's key; it goes to no host, so take it offline

The nodes renew their certificates, and the admin's commands renew the admin's. The CA can certify
only these hosts and those of --allow-host. docs/operations/cluster.md has all steps.`,
		Args: cli.Args(cobra.MinimumNArgs(2)),
		RunE: func(_ *cobra.Command, args []string) error {
			err := errors.Join(s.checkFlags(), s.setHosts(args[1:]), setLifetime(&s.ttl, "--ttl", ttl),
				setLifetime(&s.adminTTL, "--admin-ttl", adminTTL))
			if err != nil {
				return cli.UsageError("cluster init: %w", err)
			}

			dir := filepath.Clean(args[0])
			if err := createFolder(dir, s.write); err != nil {
				return fmt.Errorf("cluster init: %w", err)
			}
			return s.print(a, dir)
		}}

	p := c.Flags()
	p.StringVar(&s.trustDomain, "trust-domain", "", "SPIFFE trust domain of all identities, such as example.org")
	p.StringArrayVar(&s.extraHosts, "allow-host", nil,
		"a host name, *.DOMAIN, an IP address or a network that nodes may have later; repeatable")
	p.StringVar(&s.configDir, "config-dir", "/etc/waxwing", "where each host gets its files")
	p.StringVar(&s.dataDir, "data-dir", "/var/lib/waxwing", "where each host keeps its records")
	p.StringVar(&ttl, "ttl", "30d", "lifetime of the nodes' certificates and of each renewal")
	p.StringVar(&adminTTL, "admin-ttl", "365d", "the same for the admin")
	return c
}

func (s *setup) checkFlags() error {
	if err := identity.CheckTrustDomain(s.trustDomain); err != nil {
		return fmt.Errorf("--trust-domain needs a name such as example.org: %w", err)
	}
	if err := ca.Hosts(s.extraHosts).Check(); err != nil {
		return fmt.Errorf("--allow-host: %w", err)
	}
	if !path.IsAbs(s.configDir) || !path.IsAbs(s.dataDir) {
		return errors.New("--config-dir and --data-dir must be absolute paths")
	}
	if rel, _ := filepath.Rel(s.dataDir, path.Join(s.configDir, "tls")); filepath.IsLocal(rel) {
		return errors.New("--config-dir is inside --data-dir, so each copy of the data would have the keys; choose another")
	}
	return nil
}

// setLifetime parses a certificate's lifetime into d. It accepts only lifetimes that brokers can renew.
func setLifetime(d *time.Duration, flag, text string) (err error) {
	if *d, err = units.ParseDuration(text); err != nil || *d < 5*time.Second || *d > state.CertificateLifetimeMax {
		return fmt.Errorf("%s %q: it must be a duration from 5s to 366d", flag, text)
	}
	return nil
}

// setHosts checks the hosts, and stores them in canonical form, so that two spellings of one host are recognised.
func (s *setup) setHosts(hosts []string) error {
	if n := len(hosts); n%2 == 0 || n > cluster.NodesMax {
		return fmt.Errorf("%d hosts: name an odd number up to %d after DIR; an even number tolerates no more failures "+
			"than one node fewer", n, cluster.NodesMax)
	}

	for _, given := range hosts {
		host := strings.ToLower(given)
		ip, err := netip.ParseAddr(strings.Trim(host, "[]"))
		ip = ip.Unmap()
		if err == nil {
			host = ip.String()
		}

		// ca.Hosts also accepts wildcards and networks, which do not name a single host.
		switch {
		case strings.ContainsAny(host, "*/%") || ca.Hosts{host}.Check() != nil || ip.IsUnspecified() || ip.IsMulticast():
			return fmt.Errorf("%q is not the DNS name or IP address of one host, such as n1.example.org, 10.0.0.1 or "+
				"2001:db8::1", given)
		case len(hosts) > 1 && (host == "localhost" || ip.IsLoopback()):
			return fmt.Errorf("other hosts cannot reach %s; for a cluster on one machine, run: waxwing dev --nodes 3", given)
		case slices.Contains(s.hosts, host):
			return fmt.Errorf("%s is named twice; each node needs a host of its own", given)
		}

		s.hosts = append(s.hosts, host)
	}

	return nil
}

// createFolder creates dir atomically. fill writes into a temporary folder beside it, which is then renamed. So a
// failure or a crash never leaves dir with only some of its files.
func createFolder(dir string, fill func(dir string) error) error {
	exists := cli.UsageError("%s exists, and nothing was changed; name a new folder", dir)
	if _, err := os.Lstat(dir); err == nil {
		return exists
	}

	cli.SetUmask()
	parent := filepath.Dir(dir)
	if err := os.MkdirAll(parent, 0o700); err != nil {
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

func nodeID(i int) string { return fmt.Sprint("node-", i+1) }

// write fills dir with a new CA, a folder for each host, and one for the admin.
func (s *setup) write(dir string) error {
	// The folder has private keys, and may lie inside a git repository.
	if err := ca.WriteFile(filepath.Join(dir, ".gitignore"), []byte("*\n"), 0o600); err != nil {
		return err
	}

	authority, err := ca.Init(filepath.Join(dir, "pki"), s.trustDomain, slices.Concat(s.hosts, s.extraHosts)...)
	if err != nil {
		return err
	}

	var servers []string
	for i, host := range s.hosts {
		if err := s.writeHost(filepath.Join(dir, "hosts", host), authority, i); err != nil {
			return err
		}
		servers = append(servers, net.JoinHostPort(host, cli.ClientPort))
	}

	admin := filepath.Join(dir, "admin")
	err = writeIdentity(admin, authority, ca.Request{Name: "admin", TTL: s.adminTTL})
	if err != nil {
		return err
	}

	err = s.writePolicy(admin)
	if err != nil {
		return err
	}

	// The paths are relative, so that the context still works after its folder is renamed or copied.
	return cli.SaveContextIn(admin, "admin",
		cli.ContextEntry{Servers: servers, Cert: "admin.crt", Key: "admin.key", CA: ca.RootsFile, Renew: true})
}

// writeHost writes the folder of the i-th host: its certificate, the issuing key, its configuration and the policy.
func (s *setup) writeHost(dir string, authority *ca.Authority, i int) error {
	r := ca.Request{Name: nodeID(i), Role: identity.RoleBroker, TTL: s.ttl, DNS: s.hosts[i : i+1]}
	if ip := net.ParseIP(s.hosts[i]); ip != nil {
		r.DNS, r.IPs = nil, []net.IP{ip}
	}

	tls := filepath.Join(dir, "tls")
	err := writeIdentity(tls, authority, r)
	if err != nil {
		return err
	}

	err = authority.ExportFile(filepath.Join(tls, "issuer.pem"), filepath.Join(tls, "passphrase"))
	if err != nil {
		return err
	}

	err = ca.WriteFile(filepath.Join(dir, "waxwing.yaml"), s.configuration(i), 0o644)
	if err != nil {
		return err
	}

	return s.writePolicy(dir)
}

// writeIdentity creates a folder with NAME.crt, NAME.key and the roots.
func writeIdentity(dir string, authority *ca.Authority, r ca.Request) error {
	issued, err := authority.Issue(r)
	if err != nil {
		return err
	}

	files := renew.Files{Cert: filepath.Join(dir, r.Name+".crt"), Key: filepath.Join(dir, r.Name+".key")}
	err = os.MkdirAll(dir, 0o700)
	if err != nil {
		return err
	}

	err = files.Write(issued.CertPEM, issued.KeyPEM)
	if err != nil {
		return err
	}

	return ca.WriteFile(filepath.Join(dir, ca.RootsFile), authority.RootsPEM(), 0o644)
}

const nodeConfiguration = `# 'waxwing config init' prints all settings; 'waxwing config check FILE' checks this file.
node: {id: %s, data_dir: %q}
trust_domain: %q
advertise: {client: %q}
tls:
  cert: %q
  key: %q
  ca: %q
issuer: # with this key the node enrols services, and renews their certificates and its own
  file: %q
  passphrase_file: %q
  hosts: [%s]
policy: {file: %q} # only read at the first start
`

// configuration returns the waxwing.yaml of a node.
func (s *setup) configuration(i int) []byte {
	var hosts []string
	for _, host := range slices.Concat(s.hosts, s.extraHosts) {
		hosts = append(hosts, fmt.Sprintf("%q", host))
	}

	id := nodeID(i)
	tls := path.Join(s.configDir, "tls") + "/"
	text := fmt.Appendf(nil, nodeConfiguration, id, s.dataDir, s.trustDomain, net.JoinHostPort(s.hosts[i], cli.ClientPort),
		tls+id+".crt", tls+id+".key", tls+ca.RootsFile, tls+"issuer.pem", tls+"passphrase", strings.Join(hosts, ", "),
		path.Join(s.configDir, "policy.yaml"))
	if len(s.hosts) > 1 {
		text = fmt.Appendf(text, "cluster:\n  bootstrap_expect: %d\n  join:\n", len(s.hosts))
		for i, host := range s.hosts {
			text = fmt.Appendf(text, "    - %q\n", nodeID(i)+"@"+net.JoinHostPort(host, "7421"))
		}
	}
	return text
}

const adminPolicy = `# What no binding allows is denied. Change the cluster's policy with: waxwing policy apply -f FILE
bindings:
  - identity: spiffe://%[1]s/client/admin
    allow:
      - {verbs: [publish, subscribe, consume, manage, describe], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin, backup]}
      - {verbs: [issue], identities: ["spiffe://%[1]s/client/*", "spiffe://%[1]s/broker/*"]}
`

func (s *setup) writePolicy(dir string) error {
	return ca.WriteFile(filepath.Join(dir, "policy.yaml"), fmt.Appendf(nil, adminPolicy, s.trustDomain), 0o644)
}

// print says what to do with each folder.
func (s *setup) print(a *cli.App, dir string) error {
	type folder struct {
		Folder string `json:"folder"`
		For    string `json:"for"`
		Next   string `json:"next"`
	}

	var list []folder
	for i, host := range s.hosts {
		list = append(list, folder{filepath.Join(dir, "hosts", host), nodeID(i),
			"copy its content to " + s.configDir + " on that host"})
	}

	list = append(list, folder{filepath.Join(dir, "admin"), "admin", "set WAXWING_CONFIG_DIR to it"},
		folder{filepath.Join(dir, "pki"), "no host", "take it offline: it has the root's key"})
	t := &cli.Table{Head: []string{"FOLDER", "FOR", "NEXT"}}
	for _, f := range list {
		t.Add(f.Folder, f.For, f.Next)
	}
	return a.Print(list, t)
}

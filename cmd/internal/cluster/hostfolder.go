package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

const settingsFile = "cluster.json"

// hostSettings are what all hosts of a cluster have in common. cluster init saves them for the hosts that come later.
type hostSettings struct {
	ConfigDir  string `json:"config_dir"` // a path on the hosts, not on this machine
	DataDir    string `json:"data_dir"`   // the same
	TTL        string `json:"ttl"`
	SharedName string `json:"shared_name"`

	// LastNode is the highest number in an ID so far. The cluster cannot tell it while a node has not joined yet.
	LastNode int `json:"last_node"`

	// AddedAs has the ID that add-host last gave to each host, so that the command can be repeated before the join.
	AddedAs map[string]string `json:"added_as,omitempty"`
}

func defaultSettings() hostSettings {
	return hostSettings{ConfigDir: "/etc/waxwing", DataDir: "/var/lib/waxwing", TTL: "30d"}
}

// loadSettings reads the settings in dir. A folder of 0.1.0 has none, and gets the defaults.
func loadSettings(dir string) (hostSettings, error) {
	s := defaultSettings()
	file := filepath.Join(dir, settingsFile)
	text, err := safefile.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(dir)
		return s, err
	}
	if err != nil {
		return s, err
	}

	if err := json.Unmarshal(text, &s); err != nil {
		return s, fmt.Errorf("%s: %w", file, err)
	}
	return s, nil
}

// noteAdded remembers the ID of a further host.
func (s *hostSettings) noteAdded(host, id string) {
	s.LastNode = max(s.LastNode, nodeNumber(id))

	if s.AddedAs == nil {
		s.AddedAs = map[string]string{}
	}
	maps.DeleteFunc(s.AddedAs, func(_, other string) bool { return other == id })
	s.AddedAs[host] = id
}

func (s *hostSettings) save(dir string) error {
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	return ca.WriteFile(filepath.Join(dir, settingsFile), append(text, '\n'), 0o644)
}

// addFlags adds a flag for each setting, with its present value as the default.
func (s *hostSettings) addFlags(c *cobra.Command) {
	p := c.Flags()
	p.StringVar(&s.ConfigDir, "config-dir", s.ConfigDir, "directory for configuration and certificates on each host")
	p.StringVar(&s.DataDir, "data-dir", s.DataDir, "data directory on each host")
	p.StringVar(&s.TTL, "ttl", s.TTL, "lifetime of a node's certificate and of each renewal")
	p.StringVar(&s.SharedName, "shared-name", s.SharedName, "DNS name or IP address to add to every node's certificate")
}

// check reports all faults, and brings the shared name into its canonical form.
func (s *hostSettings) check() error {
	_, err := parseLifetime("--ttl", s.TTL)
	errs := []error{err}

	keys, _ := filepath.Rel(s.DataDir, path.Join(s.ConfigDir, "tls"))
	if !path.IsAbs(s.ConfigDir) || !path.IsAbs(s.DataDir) {
		errs = append(errs, errors.New("--config-dir and --data-dir must be absolute paths"))
	} else if filepath.IsLocal(keys) {
		errs = append(errs,
			errors.New("--config-dir is inside --data-dir, so each copy of the data would have the keys; choose another"))
	}

	if s.SharedName != "" {
		s.SharedName, err = parseHost(s.SharedName)
		if err != nil {
			errs = append(errs, fmt.Errorf("--shared-name: %w", err))
		}
	}
	return errors.Join(errs...)
}

// withSharedName returns the hosts, followed by the shared name if there is one.
func (s *hostSettings) withSharedName(hosts ...string) []string {
	if s.SharedName == "" {
		return hosts
	}
	return slices.Concat(hosts, []string{s.SharedName})
}

// writeCertificate creates a folder with the certificate and key of a node, and the roots.
func (s *hostSettings) writeCertificate(dir string, authority *ca.Authority, id, host string) error {
	ttl, err := parseLifetime("--ttl", s.TTL)
	if err != nil {
		return err
	}

	r := ca.Request{Name: id, Role: identity.RoleBroker, TTL: ttl}
	for _, name := range s.withSharedName(host) {
		if ip := net.ParseIP(name); ip != nil {
			r.IPs = append(r.IPs, ip)
		} else {
			r.DNS = append(r.DNS, name)
		}
	}
	return writeIdentity(dir, authority, r)
}

// parseHost returns a host in canonical form, so that two spellings of it are recognised.
func parseHost(given string) (string, error) {
	host := strings.ToLower(given)
	ip, err := netip.ParseAddr(strings.Trim(host, "[]"))
	ip = ip.Unmap()
	if err == nil {
		host = ip.String()
	}

	// ca.Hosts also accepts wildcards and networks, which do not name a single host.
	if strings.ContainsAny(host, "*/%") || (ca.Hosts{host}).Check() != nil || ip.IsUnspecified() || ip.IsMulticast() {
		return "", fmt.Errorf("%q is not the DNS name or IP address of one host, such as n1.example.org, 10.0.0.1 or "+
			"2001:db8::1", given)
	}
	return host, nil
}

// hostOf returns the canonical host of HOST:PORT, or "" if it has none.
func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	host, _ = parseHost(host)
	return host
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

func nodeID(number int) string { return fmt.Sprint("node-", number) }

// joinEntry returns a node as cluster.join lists it.
func joinEntry(id, host, port string) string { return id + "@" + net.JoinHostPort(host, port) }

// hostFolder describes the files of one host.
type hostFolder struct {
	hostSettings
	id, host string
	join     []string // cluster.join, with this node; empty for a single node
	founder  bool     // the nodes of join begin a new cluster
	standby  bool     // it gets no issuing key
	voters   []string // the client addresses at which a standby renews its certificate
	shared   sharedSettings
}

// policyFile returns the name of the host's first policy, or "" if it joins a cluster that has one. A node that keeps
// its data would take a new policy.yaml for an edit, and apply it to the cluster, so only a founder gets that name.
func (h *hostFolder) policyFile() string {
	switch {
	case h.founder:
		return "policy.yaml"
	case len(h.join) < 2:
		return "first-policy.yaml"
	}
	return ""
}

// write fills dir with the host's certificate, its configuration, its policy and, for a voter, the issuing key.
func (h *hostFolder) write(dir string, authority *ca.Authority) error {
	tls := filepath.Join(dir, "tls")
	err := h.writeCertificate(tls, authority, h.id, h.host)
	if err != nil {
		return err
	}

	if !h.standby {
		err = writeIssuer(tls, authority)
		if err != nil {
			return err
		}
	}

	err = ca.WriteFile(filepath.Join(dir, "waxwing.yaml"), h.configuration(authority.TrustDomain), 0o644)
	if err != nil || h.policyFile() == "" {
		return err
	}

	return writePolicy(filepath.Join(dir, h.policyFile()), authority.TrustDomain)
}

// writeIssuer writes the issuing key, with a new passphrase.
func writeIssuer(dir string, authority *ca.Authority) error {
	return authority.ExportFile(filepath.Join(dir, "issuer.pem"), filepath.Join(dir, "passphrase"))
}

// copyRoots copies the roots of a CA's folder into dir. They include those of other CAs that an operator has added.
func copyRoots(dir, pki string) error {
	roots, err := safefile.ReadFile(filepath.Join(pki, ca.RootsFile))
	if err != nil {
		return err
	}
	return ca.WriteFile(filepath.Join(dir, ca.RootsFile), roots, 0o644)
}

const nodeConfiguration = `# 'waxwing config init' prints all settings; 'waxwing config check FILE' checks this file.
node: {id: %q, data_dir: %q}
trust_domain: %q
advertise: {client: %q}
tls:
  cert: %q
  key: %q
  ca: %q
`

const voterIssuer = `issuer: # with this key the node enrolls services, and renews their certificates and its own
  file: %q
  passphrase_file: %q
  hosts: %s # "*" means all that the issuing CA permits
`

const standbyIssuer = `issuer: # the node renews its certificate at the current voters, or else at these
  nodes:
`

// configuration returns the host's waxwing.yaml.
func (h *hostFolder) configuration(trustDomain string) []byte {
	tls := path.Join(h.ConfigDir, "tls") + "/"
	advertised := net.JoinHostPort(h.host, h.shared.clientPort())
	text := fmt.Appendf(nil, nodeConfiguration, h.id, h.DataDir, trustDomain, advertised,
		tls+h.id+".crt", tls+h.id+".key", tls+ca.RootsFile)

	switch file := h.policyFile(); {
	case h.founder:
		text = fmt.Appendf(text, "policy: {file: %q}\n", path.Join(h.ConfigDir, file))
	case file != "":
		text = fmt.Appendf(text, "policy: {file: %q, reload: false}\n", path.Join(h.ConfigDir, file))
	}

	if h.standby {
		text = append(text, standbyIssuer...)
		text = appendItems(text, h.voters)
	} else {
		hosts := cmp.Or(h.shared.Shared["issuer.hosts"], `["*"]`)
		text = fmt.Appendf(text, voterIssuer, tls+"issuer.pem", tls+"passphrase", hosts)
	}

	if lines := h.shared.forFile().Lines(); len(lines) > 0 {
		text = fmt.Appendf(text, "# The settings that the nodes share:\n%s\n", strings.Join(lines, "\n"))
	}

	if len(h.join) < 2 {
		return text
	}

	expect := 0
	if h.founder {
		expect = len(h.join)
	}
	text = fmt.Appendf(text, "cluster:\n  bootstrap_expect: %d\n  join:\n", expect)
	return appendItems(text, h.join)
}

func appendItems(text []byte, items []string) []byte {
	for _, item := range items {
		text = fmt.Appendf(text, "    - %q\n", item)
	}
	return text
}

// writtenFolder tells the operator what to do with a folder.
type writtenFolder struct {
	Folder string `json:"folder"`
	For    string `json:"for"`
	Next   string `json:"next"`
}

func copyTo(dir string) string { return "copy its content to " + dir + " on that host" }

func printFolders(a *cli.App, list ...writtenFolder) error {
	t := &cli.Table{Head: []string{"DIRECTORY", "FOR", "NEXT"}}
	for _, f := range list {
		t.Add(f.Folder, f.For, f.Next)
	}
	return a.Print(list, t)
}

package launch

import (
	"cmp"
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// Site is a folder with the files of temporary brokers and their clients: certificates, policy and configurations.
type Site struct {
	Dir       string
	Authority *ca.Authority
	Policy    []byte // nil = every client may do everything
}

// Files are the paths of a certificate, its key and the roots.
type Files struct{ Cert, Key, CA string }

// PlainTLS returns a config of mutual TLS without Waxwing's rules, for the servers that benchmarks compare it with.
func (f Files) PlainTLS() (*tls.Config, error) {
	cert, certErr := identity.LoadPair(f.Cert, f.Key)
	roots, rootsErr := identity.ReadCertificates(f.CA)
	if err := cmp.Or(certErr, rootsErr); err != nil {
		return nil, err
	}
	pool := identity.CertPool(roots...)
	return &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*cert}, RootCAs: pool,
		ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert}, nil
}

// NewSite creates a CA, and the folder with its roots.
func NewSite(dir, trustDomain string) (*Site, error) {
	authority, err := ca.New(trustDomain)
	if err != nil {
		return nil, err
	}
	s := &Site{Dir: dir, Authority: authority}
	if err := safefile.MkdirAll(dir, 0o700); err != nil {
		return s, err
	}

	return s, safefile.WriteFile(s.File(ca.RootsFile), authority.RootsPEM(), 0o644)
}

// File returns a path in the site's folder.
func (s *Site) File(name string) string { return filepath.Join(s.Dir, name) }

// FilesOf returns the files that Issue writes for a name.
func (s *Site) FilesOf(name string) Files {
	return Files{s.File(name + ".crt"), s.File(name + ".key"), s.File(ca.RootsFile)}
}

// Issue writes a new certificate and its key.
func (s *Site) Issue(r ca.Request) error {
	issued, err := s.Authority.Issue(r)
	if err != nil {
		return err
	}
	f := s.FilesOf(r.Name)
	return errors.Join(safefile.WriteFile(f.Cert, issued.CertPEM, 0o644), safefile.WriteFile(f.Key, issued.KeyPEM, 0o600))
}

// Configure writes the policy, and a certificate and a configuration for each node. Several nodes form a cluster. The
// settings in more override the others.
func (s *Site) Configure(nodes []Node, more map[string]string) error {
	document := s.Policy
	if document == nil {
		document = policy.Dev(s.Authority.TrustDomain)
	}
	errs := []error{safefile.WriteFile(s.File("policy.yaml"), document, 0o600)}
	for _, n := range nodes {
		errs = append(errs, s.ConfigureNode(n, nodes, more))
	}
	return errors.Join(errs...)
}

// ConfigureNode writes the certificate and the configuration of one node. all lists the nodes of its cluster.
func (s *Site) ConfigureNode(n Node, all []Node, more map[string]string) error {
	f := s.FilesOf(n.ID)
	settings := n.Settings(all)
	settings["trust_domain"] = s.Authority.TrustDomain
	settings["policy.file"] = s.File("policy.yaml")
	settings["tls.cert"] = f.Cert
	settings["tls.key"] = f.Key
	settings["tls.ca"] = f.CA
	settings["node.data_dir"] = s.File(n.ID)
	maps.Copy(settings, more)

	return errors.Join(s.IssueNode(n), safefile.WriteFile(s.File(n.ID+".yaml"), FormatSettings(settings), 0o600))
}

// IssueNode writes a broker's certificate for localhost and for the IP address of the node's client port.
func (s *Site) IssueNode(n Node) error {
	host, _, _ := net.SplitHostPort(n.Client)
	return s.Issue(ca.Request{Name: n.ID, Role: identity.RoleBroker, DNS: []string{"localhost"},
		IPs: []net.IP{net.ParseIP(host)}})
}

// ServeArgs returns the arguments that start a configured node.
func (s *Site) ServeArgs(id string) []string { return []string{"serve", "-c", s.File(id + ".yaml")} }

package cert

import (
	"bytes"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
)

func NewCertCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("cert", "Issue, inspect, renew and revoke certificates", newCertIssue(a), newCertInspect(a),
		newCertRenew(a), newCertAgent(a), newCertRevoke(a))
}

// certJSON describes the files that were written.
type certJSON struct {
	Identity string `json:"identity"`
	Cert     string `json:"cert"`
	Key      string `json:"key"`
	CA       string `json:"ca,omitempty"`
	Serial   string `json:"serial"`
	NotAfter string `json:"not_after"`
}

// saveCert writes a certificate and its key, and prints their paths. caFile is the file of root certificates beside
// them, or "".
func saveCert(a *cli.App, i *ca.Issued, certFile, keyFile, caFile string) error {
	if err := ca.WriteFile(keyFile, i.KeyPEM, 0o600); err != nil {
		return err
	}
	if err := ca.WriteFile(certFile, i.CertPEM, 0o644); err != nil {
		return err
	}
	j := &certJSON{i.ID, certFile, keyFile, caFile, identity.SerialText(i.Leaf.SerialNumber),
		cli.FormatTime(i.Leaf.NotAfter)}
	return a.Print(j, func() *cli.Table {
		t := &cli.Table{}
		t.Add("identity", j.Identity)
		t.Add("cert", j.Cert)
		t.Add("key", j.Key)
		if j.CA != "" {
			t.Add("ca", j.CA)
		}
		t.Add("serial", j.Serial)
		t.Add("not_after", j.NotAfter)
		return t
	})
}

// issueFlags are the flags of cert issue.
type issueFlags struct {
	pki, role, out, id string
	dns, ips           []string
	ttl                string
	force, ifMissing   bool
}

func newCertIssue(a *cli.App) *cobra.Command {
	var f issueFlags
	c := &cobra.Command{Use: "issue NAME",
		Short: "Issue a certificate for the identity spiffe://TRUST-DOMAIN/client/NAME or .../broker/NAME",
		Args:  cli.Args(cobra.ExactArgs(1)), RunE: func(_ *cobra.Command, list []string) error {
			return issueCert(a, list[0], &f)
		}}
	p := c.Flags()
	p.StringVar(&f.pki, "pki", "", "folder of the CA (waxwing pki init)")
	p.StringVar(&f.role, "role", "client", "client or broker")
	p.StringArrayVar(&f.dns, "dns", nil, "host name of a broker, repeatable")
	p.StringArrayVar(&f.ips, "ip", nil, "IP address of a broker, repeatable")
	p.StringVar(&f.id, "id", "",
		"full SPIFFE ID, such as spiffe://TRUST-DOMAIN/ns/NS/sa/SA, instead of the default for NAME")
	p.StringVar(&f.ttl, "ttl", "720h", "lifetime, such as 24h or 30d")
	p.StringVarP(&f.out, "output", "o", ".", "folder for NAME.crt, NAME.key and "+ca.RootsFile)
	p.BoolVar(&f.force, "force", false, "replace existing files")
	p.BoolVar(&f.ifMissing, "if-missing", false,
		"keep existing files without an error, unless the certificate has expired")
	return c
}

// request converts the flags into a request to the CA.
func (f *issueFlags) request(name string) (ca.Request, error) {
	r := ca.Request{Name: name, ID: f.id, DNS: f.dns, Role: identity.RoleClient}
	switch f.role {
	case "client":
	case "broker":
		r.Role = identity.RoleBroker
	default:
		return r, cli.UsageError("cert issue: --role %q: use client or broker", f.role)
	}
	ttl, err := cli.ParseAge(f.ttl)
	if err != nil || ttl <= 0 {
		return r, cli.UsageError("cert issue: --ttl %q: it must be a duration above zero, such as 720h or 30d", f.ttl)
	}
	r.TTL = ttl
	for _, text := range f.ips {
		ip := net.ParseIP(text)
		if ip == nil {
			return r, cli.UsageError("cert issue: --ip %q is not an IP address", text)
		}
		r.IPs = append(r.IPs, ip)
	}
	if r.Role == identity.RoleBroker && len(f.dns)+len(f.ips) == 0 {
		return r,
			cli.UsageError("cert issue: a broker's certificate needs its host names or addresses; set --dns or --ip")
	}
	return r, nil
}

func issueCert(a *cli.App, name string, f *issueFlags) error {
	if f.pki == "" {
		return cli.UsageError("cert issue: --pki DIR is required (the folder of the CA)")
	}
	r, err := f.request(name)
	if err != nil {
		return err
	}
	cli.SetUmask()
	authority, err := ca.Open(f.pki)
	if err != nil {
		return cli.UsageError("%w", err)
	}
	if err := os.MkdirAll(f.out, 0o700); err != nil {
		return err
	}
	base, roots := filepath.Join(f.out, filepath.Base(name)), filepath.Join(f.out, ca.RootsFile)
	if err := writeRoots(roots, authority.RootsPEM(), f.force); err != nil {
		return err
	}
	have := slices.DeleteFunc([]string{base + ".crt", base + ".key"}, func(file string) bool {
		_, err := os.Stat(file)
		return err != nil
	})
	switch {
	case len(have) == 2 && f.ifMissing:
		old, err := readLeaf(base + ".crt")
		if err != nil {
			return cli.UsageError("cert issue: %w", err)
		}
		if time.Now().Before(old.NotAfter) {
			return nil
		}
	case len(have) > 0 && !f.force:
		return cli.UsageError("cert issue: %s exists; use --force to replace it", strings.Join(have, " and "))
	}
	i, err := authority.Issue(r)
	if err != nil {
		return cli.UsageError("%w", err)
	}
	return saveCert(a, i, base+".crt", base+".key", roots)
}

// writeRoots copies the CA's root certificates beside a certificate. A service needs nothing else from the CA's folder.
func writeRoots(file string, text []byte, force bool) error {
	have, err := os.ReadFile(file)
	if err == nil && bytes.Equal(have, text) {
		return nil
	}
	if err == nil && !force {
		return cli.UsageError("cert issue: %s belongs to another CA; choose another folder, or use --force to replace it",
			file)
	}
	return ca.WriteFile(file, text, 0o644)
}

func newCertRevoke(a *cli.App) *cobra.Command {
	var pki, serial string
	c := &cobra.Command{Use: "revoke [FILE]",
		Short: "Add a certificate to the CA's revocation list crl.pem, which brokers read through tls.crl",
		Args:  cli.Args(cobra.MaximumNArgs(1)), RunE: func(_ *cobra.Command, list []string) error {
			if pki == "" || (len(list) == 0) == (serial == "") {
				return cli.UsageError("cert revoke: --pki DIR and either a certificate file or --serial are required")
			}
			number, ok := new(big.Int).SetString(serial, 16)
			if serial != "" && !ok {
				return cli.UsageError("cert revoke: --serial %q is not a hexadecimal number", serial)
			}
			if len(list) == 1 {
				text, err := os.ReadFile(list[0])
				if err != nil {
					return cli.UsageError("cert revoke: %w", err)
				}
				certs, err := identity.ParseCertificates(list[0], text)
				if err != nil {
					return cli.UsageError("cert revoke: %w", err)
				}
				number = certs[0].SerialNumber
			}
			authority, err := ca.Open(pki)
			if err != nil {
				return cli.UsageError("%w", err)
			}
			if err := authority.Revoke(number); err != nil {
				return err
			}
			a.Infof("added serial %s to the revocation list %s", identity.SerialText(number), filepath.Join(pki,
				ca.CRLFile))
			return nil
		}}
	c.Flags().StringVar(&pki, "pki", "", "folder of the CA")
	c.Flags().StringVar(&serial, "serial", "", "serial number, hexadecimal")
	return c
}

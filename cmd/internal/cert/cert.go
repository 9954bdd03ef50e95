package cert

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// NewCertCommand returns `waxwing cert`.
func NewCertCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("cert", "Issue, inspect, renew and revoke certificates", newCertIssue(a), newCertInspect(a),
		newCertEnroll(a), newCertRenew(a), newCertAgent(a), newCertList(a), newCertRevoke(a))
}

// issueFlags describe the certificate of cert issue or token create.
type issueFlags struct {
	pki, role, id  string
	dns, ips       []string
	ttl, lastDay   string
	renew, noRenew bool
	hasTTL         bool // The user has set --ttl.
	groupReadable  bool
	to             destination
}

func (f *issueFlags) addRole(c *cobra.Command) {
	flags := c.Flags()
	flags.StringVar(&f.role, "role", "client", "client or broker")
	flags.StringArrayVar(&f.dns, "dns", nil, "host name of a broker, repeatable")
	flags.StringArrayVar(&f.ips, "ip", nil, "IP address of a broker, repeatable")
	flags.StringVar(&f.lastDay, "last-day", "",
		"final expiry of the certificate and all its renewals: "+units.Future.Help())
	flags.BoolVar(&f.noRenew, "no-renew", false, "issue a certificate that cannot be renewed")
}

func newCertIssue(a *cli.App) *cobra.Command {
	var f issueFlags
	c := &cobra.Command{Use: "issue NAME",
		Short: "Issue a certificate for the identity spiffe://TRUST-DOMAIN/client/NAME or .../broker/NAME",
		Args:  cli.Args(cobra.ExactArgs(1)), RunE: func(c *cobra.Command, args []string) error {
			f.hasTTL = c.Flags().Changed("ttl")
			return issueCert(a, args[0], &f)
		}}

	flags := c.Flags()
	flags.StringVar(&f.pki, "pki", "", "CA directory, created by 'waxwing pki init'")
	flags.StringVar(&f.id, "id", "",
		"full SPIFFE ID, such as spiffe://TRUST-DOMAIN/ns/NS/sa/SA, instead of the default for NAME")
	flags.StringVar(&f.ttl, "ttl", "30d",
		"lifetime, such as 24h or 30d; for a client, also specify --renew, --no-renew or --last-day")
	flags.BoolVar(&f.renew, "renew", false, "allow the certificate to be renewed, each time for --ttl")
	flags.BoolVar(&f.groupReadable, "group-readable", false,
		"make the key readable by the file's group, for a service that runs as another user")
	f.addRole(c)
	f.to.addFlags(c, "output", "o")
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
		return r, cli.UsageError("--role %q: use client or broker", f.role)
	}

	ttl, err := parseLifetime("--ttl", f.ttl)
	if err != nil {
		return r, err
	}

	r.TTL, r.NoRenew = ttl, f.noRenew
	if r.LastDay, err = parseLastDay(f.lastDay); err != nil {
		return r, err
	}

	for _, text := range f.ips {
		ip := net.ParseIP(text)
		if ip == nil {
			return r, cli.UsageError("--ip %q is not an IP address", text)
		}
		r.IPs = append(r.IPs, ip)
	}

	// Clients verify the host name of a broker, so they could not connect to one whose certificate has none.
	if r.Role == identity.RoleBroker && len(f.dns)+len(f.ips) == 0 {
		return r,
			cli.UsageError("a broker's certificate needs its host names or addresses; set --dns or --ip")
	}
	return r, nil
}

func parseLifetime(flag, text string) (time.Duration, error) {
	d, err := units.ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, cli.UsageError("%s %q: it must be a duration above zero, such as 12h or 30d", flag, text)
	}
	return d, nil
}

// issueCert issues a certificate from the CA in a local folder, and writes it with its key and the roots.
func issueCert(a *cli.App, name string, f *issueFlags) error {
	if f.pki == "" {
		return cli.UsageError("cert issue: --pki DIR is required (the CA directory)")
	}

	r, err := f.request(name)
	if err != nil {
		return err
	}

	authority, err := ca.Open(f.pki)
	if err != nil {
		return cli.UsageError("%w", err)
	}
	if err := f.checkRenewalChoice(&r, authority.TrustDomain); err != nil {
		return err
	}

	isNewFolder := missing(f.to.dir)
	files, keep, err := f.to.prepare(name)
	if err != nil {
		return err
	}

	// The roots are brought up to date even if --if-missing keeps the certificate.
	if err := writeRoots(f.to.roots(), authority.Roots(), f.to.force); err != nil {
		return err
	}
	if keep {
		return f.shareKey(a, files, isNewFolder)
	}

	issued, err := authority.Issue(r)
	if err != nil {
		return cli.UsageError("%w", err)
	}

	if !f.to.force && !missing(files.Cert) {
		if err := checkSuccessor(files.Cert, issued.Leaf); err != nil {
			return err
		}
	}

	if err := files.Write(issued.CertPEM, issued.KeyPEM); err != nil {
		return err
	}
	if err := f.shareKey(a, files, isNewFolder); err != nil {
		return err
	}
	return printFiles(a, files, f.to.roots())
}

// checkRenewalChoice makes the user say whether a client's --ttl ends its access, or only its first certificate.
func (f *issueFlags) checkRenewalChoice(r *ca.Request, trustDomain string) error {
	isNode := r.Role == identity.RoleBroker
	if r.ID != "" { // The ID overrides the role.
		isNode = strings.HasPrefix(r.ID, identity.BrokerID(trustDomain, ""))
	}

	switch {
	case f.renew && f.noRenew:
		return cli.UsageError("cert issue: --renew cannot be combined with --no-renew")
	case f.hasTTL && !isNode && !f.renew && !f.noRenew && r.LastDay.IsZero():
		return cli.UsageError("cert issue: --ttl alone does not end a client's access, because the client can renew its "+
			"certificate; add --no-renew to end it after %s, --last-day to end it later, or --renew", f.ttl)
	}
	return nil
}

// shareKey applies --group-readable. Renewals keep the mode of a key.
func (f *issueFlags) shareKey(a *cli.App, files renew.Files, isNewFolder bool) error {
	if !f.groupReadable {
		return nil
	}

	if err := changeMode(files.Key, 0o640); err != nil {
		return fmt.Errorf("--group-readable: %w", err)
	}
	if isNewFolder {
		return changeMode(f.to.dir, 0o750)
	}

	// An existing folder may have other secrets, so its mode is the user's to change.
	info, err := os.Stat(f.to.dir)
	if err == nil && info.Mode()&0o011 == 0 {
		a.Warnf("the group cannot access the key's directory, so --group-readable has no effect; run: chmod g+x %s",
			f.to.dir)
	}
	return err
}

// changeMode refuses a link, which may lead to another key.
func changeMode(name string, mode os.FileMode) error {
	file, err := safefile.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()

	opened, openedErr := file.Stat()
	named, namedErr := os.Lstat(name)
	if err := errors.Join(openedErr, namedErr); err != nil {
		return err
	}
	if !os.SameFile(opened, named) {
		return fmt.Errorf("%s is a symlink; check where it points, and run chmod on its target yourself", name)
	}
	return file.Chmod(mode)
}

// checkSuccessor refuses to replace the expired certificate in file by one that cannot do its job, because it has
// another identity or lacks one of its hosts.
func checkSuccessor(file string, next *x509.Certificate) error {
	chain, err := identity.ReadCertificates(file)
	if err != nil {
		return cli.UsageError("%w", err)
	}

	needed := namesAsFlags(chain[0])
	given := namesAsFlags(next)
	for _, name := range needed {
		if !slices.Contains(given, name) {
			return cli.UsageError("cert issue: %s has expired, but the new certificate would have another identity or "+
				"fewer hosts; to keep them, give %s; to replace it anyway, use --force", file, strings.Join(needed, " "))
		}
	}
	return nil
}

// namesAsFlags returns the flags of cert issue that give the identity and the hosts of a certificate.
func namesAsFlags(c *x509.Certificate) (flags []string) {
	for _, uri := range c.URIs {
		if strings.HasPrefix(uri.Path, "/broker/") {
			flags = append(flags, "--role broker")
		}
		flags = append(flags, "--id "+uri.String())
	}

	for _, name := range c.DNSNames {
		flags = append(flags, "--dns "+strings.ToLower(name))
	}
	for _, ip := range c.IPAddresses {
		flags = append(flags, "--ip "+ip.String())
	}
	return flags
}

// writeRoots adds the CA's roots to the file beside a certificate. A service needs nothing else from the CA's folder.
func writeRoots(file string, roots []*x509.Certificate, force bool) error {
	have, _ := identity.ReadCertificates(file)
	ours := slices.ContainsFunc(have, func(c *x509.Certificate) bool { return slices.ContainsFunc(roots, c.Equal) })
	if !ours && !missing(file) && !force {
		return cli.UsageError("cert issue: %s belongs to another CA; choose another directory, or use --force to "+
			"add this one",
			file)
	}
	return renew.UpdateRoots(file, roots, nil)
}

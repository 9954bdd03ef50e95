package cert

import (
	"cmp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

func newCertInspect(a *cli.App) *cobra.Command {
	var onlyIdentity bool
	var trustDomain, configFile string
	c := &cobra.Command{Use: "inspect FILE",
		Short: "Show the identity in a certificate, or why a broker would reject it",
		Long: `Show the identity that a broker derives from a certificate, or why the broker would reject the
certificate. With --ca or -c, the command verifies the certificate chain. With --key, it checks the
private key and its file permissions.`,
		Args: cli.Args(cobra.ExactArgs(1)), RunE: func(_ *cobra.Command, args []string) error {
			o, err := inspectOptions(a, args[0], configFile)
			if err != nil {
				return err
			}

			o.TrustDomain = cmp.Or(trustDomain, o.TrustDomain)
			r, err := inspect(args[0], o)
			if err != nil {
				return cli.UsageError("cert inspect: %w", err)
			}

			// The report is printed in any case. The exit code says whether a broker would refuse the certificate.
			if err := showReport(a, &r, onlyIdentity); err != nil || len(r.Errors) == 0 {
				return err
			}
			return &cli.ExitError{Code: cli.ExitFailure}
		}}

	c.Flags().BoolVar(&onlyIdentity, "identity", false, "show only the identity, its role, and any reasons for rejection")
	c.Flags().StringVar(&trustDomain, "trust-domain", "", "trust domain of the broker (default: that of the certificate)")
	c.Flags().StringVarP(&configFile, "config", "c", "",
		"use the trust domain, CAs, CRLs, identity rules and issuers of this broker configuration")
	return c
}

// inspectOptions returns the options for checking a certificate. Flags override the configuration.
func inspectOptions(a *cli.App, certFile, configFile string) (o identity.Options, err error) {
	if configFile != "" {
		conf, err := config.Load(configFile, a.Env, nil)
		if err != nil {
			return o, err
		}
		o = conf.Identity()
	}

	if a.Flags.CA != "" {
		o.CAFile = a.Flags.CA
		o.Provider = nil
	}

	if a.Flags.Key != "" {
		target, err := a.ResolveTarget()
		if err != nil {
			return o, err
		}
		o.KeyFile = a.Flags.Key
		o.AnyKeyMode = target.KeyMode.Value == cli.KeyModeAny
	} else if !cli.SameFile(certFile, o.CertFile) {
		// The key in the configuration belongs to the node's own certificate, not to this one.
		o.KeyFile = ""
	}

	return o, nil
}

// inspect reports on a certificate. Without a trust domain it takes the one in the certificate.
func inspect(file string, o identity.Options) (identity.Report, error) {
	text, err := safefile.ReadFile(file)
	if err != nil {
		return identity.Report{}, err
	}
	if certs, err := identity.ParseCertificates(file, text); err == nil && len(certs[0].URIs) > 0 {
		o.TrustDomain = cmp.Or(o.TrustDomain, certs[0].URIs[0].Host)
	}
	return identity.Inspect(file, text, o)
}

func showReport(a *cli.App, r *identity.Report, onlyIdentity bool) error {
	t := &cli.Table{}
	t.Add("identity", cli.OrDash(r.Identity))
	t.Add("role", r.Role)
	for _, f := range r.Errors {
		t.Add("refused", f)
	}

	if onlyIdentity {
		return a.Print(r, t)
	}

	t.Add("subject", r.Subject)
	t.Add("issuer", r.Issuer)
	t.Add("serial", r.Serial)
	t.Add("spki_sha256", r.SPKI)
	t.Add("key", r.Key)
	t.Add("not_before", r.NotBefore.UTC().Format(time.RFC3339))
	t.Add("not_after", r.NotAfter.UTC().Format(time.RFC3339))
	t.Add("uris", cli.OrDash(strings.Join(r.URIs, " ")))
	t.Add("dns", cli.OrDash(strings.Join(r.DNS, " ")))
	t.Add("ips", cli.OrDash(strings.Join(r.IPs, " ")))
	t.Add("usages", cli.OrDash(strings.Join(r.Usages, " ")))
	return a.Print(r, t)
}

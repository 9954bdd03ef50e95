package config

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/policy"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/workload"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/secret"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// Flags are -c and a flag for each setting.
type Flags struct {
	file  string
	flags *pflag.FlagSet
}

// Add registers the flags with a command. They have no defaults, because only a flag that was given may override the
// file and the environment.
func (f *Flags) Add(c *cobra.Command) {
	f.flags = c.Flags()
	f.flags.StringVarP(&f.file, "config", "c", "", "configuration file, YAML")
	for _, s := range Default().settings() {
		f.flags.String(s.flag(), "", s.doc)
	}
}

// Load reads the configuration that the flags name, and applies the flags to it.
func (f *Flags) Load(env func(string) string) (*Config, error) {
	given := map[string]string{}
	for _, s := range Default().settings() {
		if flag := f.flags.Lookup(s.flag()); flag.Changed {
			given[s.key] = flag.Value.String()
		}
	}
	return Load(f.file, env, given)
}

// NewCommand returns `waxwing config`, with its subcommands check, show and init.
func NewCommand(a *cli.App) *cobra.Command {
	var settingsOnly bool
	check := &cobra.Command{Use: "check FILE",
		Short: "Check a configuration file, the certificates and the policy that it names",
		Args:  cli.Args(cobra.ExactArgs(1)), RunE: func(_ *cobra.Command, list []string) error {
			c, err := Load(list[0], a.Env, nil)
			if err != nil {
				return err
			}

			if !settingsOnly {
				// All three checks run, so that one call shows all problems.
				_, issuerErr := c.Issuer(nil)
				if err := errors.Join(checkFiles(a, c), issuerErr, checkPolicyFile(a, c)); err != nil {
					return err
				}
			}

			a.Infof("%s: valid", list[0])
			return nil
		}}
	check.Flags().BoolVar(&settingsOnly, "settings-only", false, "do not read the files that the configuration names")

	var f Flags
	var origins bool
	show := &cobra.Command{Use: "show", Short: "Show the configuration that 'waxwing serve' would use",
		Args: cli.Args(cobra.NoArgs), RunE: func(*cobra.Command, []string) error {
			c, err := f.Load(a.Env)
			if err != nil {
				return err
			}
			return showConfig(a, c, origins)
		}}
	f.Add(show)
	show.Flags().BoolVar(&origins, "origin", false, "show where each value comes from")

	initialise := &cobra.Command{Use: "init", Short: "Print an example configuration with comments",
		Args: cli.Args(cobra.NoArgs),
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprint(a.Stdout, example())
			return err
		}}

	return cli.CommandGroup("config", "Check, show and create broker configurations", check, show, initialise)
}

// Identity says who the node is and whom it trusts.
func (c *Config) Identity() identity.Options {
	return identity.Options{Node: c.NodeID, TrustDomain: c.TrustDomain, CertFile: c.TLSCert, KeyFile: c.TLSKey,
		AnyKeyMode: c.KeyMode == cli.KeyModeAny, CAFile: c.TLSCA, CRLFile: c.TLSCRL, Provider: workload.API(c.WorkloadAPI),
		CRLURLs: c.CRLURLs, RefuseExpiredCRLs: c.CRLExpired == CRLRefuse,
		Rules: c.Rules, Issuers: c.Issuers, Renews: c.renews(),
		ServerCertFile: c.TLSServerCert, ServerKeyFile: c.TLSServerKey, ClientUsageOptional: c.ClientUsage == UsageOptional}
}

// checkFiles reads the certificates and encryption keys as a starting node would. It warns if the certificate lacks an
// advertised host, because clients check that name.
func checkFiles(a *cli.App, c *Config) error {
	source, err := identity.Open(c.Identity())
	if err == nil {
		err = source.CheckHost("")
	}
	if err != nil {
		return cli.UsageError("%w", err)
	}

	if _, err := c.LoadKeys(context.Background(), new(keyring.Ring)); err != nil {
		return err
	}

	host, _, _ := net.SplitHostPort(c.AdvertiseClient) // checked with the rest of the configuration
	if err := source.CheckHost(host); err != nil {
		a.Infof("warning: advertise.client: %v", err)
	}

	host, _, _ = net.SplitHostPort(c.AdvertiseKafka)
	if err := source.CheckHost(host); err != nil {
		a.Infof("warning: advertise.kafka: %v", err)
	}
	return nil
}

// checkPolicyFile compiles policy.file and runs its tests.
func checkPolicyFile(a *cli.App, c *Config) error {
	if c.PolicyFile == "" {
		return nil
	}
	_, err := policy.ReadChecked(a, c.PolicyFile)
	return err
}

// settingJSON is one line of config show.
type settingJSON struct {
	Key    string `json:"key"`
	Value  string `json:"value"`
	Origin string `json:"origin"`
}

// mayBeSecret reports whether a setting that says where a secret is may have the secret itself.
func (s *setting) mayBeSecret(c *Config) bool {
	switch s.text {
	case &c.TLSKey, &c.TLSServerKey, &c.IssuerFile, &c.IssuerPassphrase, &c.Keys.File:
		return secret.CheckFile(*s.text) != nil
	}
	return s.list == &c.Keys.Command && c.Keys.CommandMayBeKey()
}

// showConfig prints the value of every key. JSON always says where a value comes from; the table does so only with
// origins.
func showConfig(a *cli.App, c *Config, origins bool) error {
	rows := []settingJSON{}
	for _, s := range c.settings() {
		value := s.get()
		if s.mayBeSecret(c) {
			value = "(not shown: it is not a file, and may be the secret itself)"
		}
		rows = append(rows, settingJSON{s.key, value, c.origins[s.key].String()})
	}

	// Rules and issuers are not in the table of settings. Each gets a row, and an empty list gets an empty row.
	if len(c.Rules) == 0 {
		rows = append(rows, settingJSON{rulesKey, "", c.origins[rulesKey].String()})
	}

	for i, r := range c.Rules {
		text := r.From + " " + r.Match
		if r.Node != "" {
			text += " is node " + r.Node
		}
		rows = append(rows, settingJSON{fmt.Sprintf("%s[%d]", rulesKey, i), text, c.itemOrigins[rulesKey][i].String()})
	}

	if len(c.Issuers) == 0 {
		rows = append(rows, settingJSON{issuersKey, "", c.origins[issuersKey].String()})
	}

	for i, issuer := range c.Issuers {
		text := issuer.SPKI + " " + strings.Join(issuer.Identities, " ")
		rows = append(rows, settingJSON{fmt.Sprintf("%s[%d]", issuersKey, i), text, c.itemOrigins[issuersKey][i].String()})
	}

	t := &cli.Table{Head: []string{"KEY", "VALUE"}}
	if origins {
		t.Head = append(t.Head, "ORIGIN")
	}

	for _, r := range rows {
		cells := []any{r.Key, cli.OrDash(r.Value)}
		if origins {
			cells = append(cells, r.Origin)
		}
		t.Add(cells...)
	}
	return a.Print(rows, t)
}

// example returns a configuration file with comments. It gives the required keys example values, and shows the others
// commented out.
func example() string {
	var b strings.Builder
	b.WriteString("# Configuration of a Waxwing broker. Precedence: flag, environment, this file, default.\n" +
		"# Check it with: waxwing config check FILE\n")
	fmt.Fprintf(&b, "\n# format of this file\n%s: %d\n", versionKey, format.Configuration.Newest())

	// The keys of a section follow each other in the table, so each heading is written once.
	section := ""
	for _, s := range Default().settings() {
		head, name, nested := strings.Cut(s.key, ".")
		indent := ""
		if nested {
			if head != section {
				fmt.Fprintf(&b, "\n%s:\n", head)
			}
			indent = "  "
		} else {
			name = s.key
			b.WriteString("\n")
		}
		section = head

		// Optional keys are commented out. They show their default, or an example if they have none.
		fmt.Fprintf(&b, "%s# %s (%s)\n", indent, s.doc, Env(s.key))
		switch val := s.get(); {
		case s.required:
			fmt.Fprintf(&b, "%s%s: %s\n", indent, name, s.example)
		case val == "":
			fmt.Fprintf(&b, "%s# %s: %s\n", indent, name, s.example)
		default:
			fmt.Fprintf(&b, "%s# %s: %s\n", indent, name, val)
		}
	}

	b.WriteString(exampleRules)
	return b.String()
}

// exampleRules is the part of the example with the keys that are lists of mappings.
const exampleRules = `
# identity:
#   # Rules for certificates without a URI SAN, in order. Exactly one name in the certificate must match. The identity
#   # is then dns:NAME, email:NAME or cn:NAME.
#   rules:
#     - {from: dns, match: "*.clients.example.org"}
#   # Which issuer may certify which identities. spki is the SHA-256 of the issuer's key (spki_sha256 in the output of
#   # waxwing cert inspect). Without entries, every issuer below tls.ca may certify every identity. With entries, only
#   # the listed issuers are accepted.
#   issuers:
#     - {spki: 0a1b..., identities: ["spiffe://example.org/broker/*"]}
#     - {spki: 2c3d..., identities: ["spiffe://example.org/client/>", "dns:*"]}
`

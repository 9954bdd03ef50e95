package config

import (
	"path/filepath"
	"slices"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// issuer checks the settings for issuing and renewing certificates.
func (c *configChecker) issuer() {
	config := c.config
	switch {
	case config.WorkloadAPI != "" && config.hasIssuer():
		c.problem("tls.workload_api", "its agent issues and renews certificates; remove the issuer.* settings")
	case config.IssuerFile == "" && config.IssuerPassphrase != "":
		c.problem("issuer.passphrase_file", "issuer.file is missing")
	case config.IssuerFile != "" && config.IssuerPassphrase == "":
		c.problem("issuer.file", "issuer.passphrase_file is missing")
	case config.IssuerFile != "" && config.DataDir != "" && inside(config.DataDir, config.IssuerPassphrase):
		c.problem("issuer.passphrase_file",
			"it is inside node.data_dir, so each copy of the data would include the passphrase; move the file elsewhere")
	}

	c.oneOf("tls.renewal", config.Renewal, RenewalAuto, RenewalExternal)

	named := slices.DeleteFunc(slices.Clone(config.IssuerHosts), func(host string) bool { return host == ca.AnyHost })
	if err := ca.Hosts(named).Check(); err != nil {
		c.problem("issuer.hosts", "%v", err)
	} else if config.IssuerFile == "" && len(config.IssuerHosts) > 0 {
		c.problem("issuer.hosts", "issuer.file is missing; only issuing nodes have this setting")
	}

	for _, address := range config.IssuingNodes {
		if err := checkAddress(address); err != nil {
			c.problem("issuer.nodes", "%v", err)
		}
	}
}

// hasIssuer reports whether the node issues certificates, or knows nodes that do.
func (c *Config) hasIssuer() bool { return c.IssuerFile != "" || len(c.IssuingNodes) > 0 }

// renews reports whether the node renews its own certificate, by itself or at an issuing node.
func (c *Config) renews() bool { return c.hasIssuer() && c.Renewal != RenewalExternal }

// inside reports whether file is in or below dir, after following symbolic links.
func inside(dir, file string) bool {
	dir, _ = filepath.Abs(dir)
	file, _ = filepath.Abs(file)
	path, err := filepath.Rel(identity.ResolveLinks(dir), identity.ResolveLinks(file))
	return err == nil && filepath.IsLocal(path)
}

// Issuer decrypts the issuing key, and checks that the node accepts its certificates. It returns nil if the node does
// not issue. before is the result of an earlier call, or nil.
func (c *Config) Issuer(before *ca.Authority) (*ca.Authority, error) {
	if c.IssuerFile == "" {
		return nil, nil
	}

	passphrase, err := ca.ReadPassphrase(c.IssuerPassphrase)
	if err == nil && c.KeyMode == cli.KeyModePrivate {
		err = identity.CheckKeyMode(c.IssuerPassphrase)
	}
	if err != nil {
		return nil, cli.UsageError("issuer.passphrase_file: %w", err)
	}

	if err := secret.CheckFile(c.IssuerFile); err != nil {
		return nil, cli.UsageError("issuer.file: %w", err)
	}

	text, err := safefile.ReadFile(c.IssuerFile)
	if err != nil {
		return nil, cli.UsageError("issuer.file: %w", err)
	}

	authority, err := before.Reimport(text, passphrase)
	if err == nil {
		err = authority.CheckTrusted(c.TrustDomain, c.TLSCA)
	}
	if err != nil {
		return nil, cli.UsageError("issuer.file: %s: %w", c.IssuerFile, err)
	}
	return authority, nil
}

package audit

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/identity"
)

// NewCommand returns waxwing audit.
func NewCommand(a *cli.App) *cobra.Command {
	var file string
	var knownHashes []string
	c := &cobra.Command{
		Use:   "verify [DIR]",
		Short: "Verify a node's signed change audit log (exit code 1 if it was altered)",
		Long: `Detect modified, removed or reordered lines in a node's signed change audit log.

DIR is the node's data directory, its audit subdirectory, or a copy of that subdirectory. The node
may be running. The signatures must belong to the node and chain to the root certificates from --ca
or the context. With -c, the directory, root certificates, node ID and identity.rules are read from
the node configuration.

Verification alone cannot detect that the whole log was deleted or replaced by an older copy. To
detect this, store the hash that the command prints on another machine, and pass it with --head on
the next run.`,
		Args: cli.Args(cobra.MaximumNArgs(1)),
		RunE: func(_ *cobra.Command, args []string) error {
			conf, err := locate(a, file, args)
			if err != nil {
				return err
			}
			return verify(a, conf, knownHashes)
		},
	}
	c.Flags().StringVarP(&file, "config", "c", "", "node configuration `file`")
	c.Flags().StringSliceVar(&knownHashes, "head", nil,
		"require a line with this `hash`, taken from an earlier run or the node's log; repeatable")
	return cli.CommandGroup("audit", "Verify a node's change audit log", c)
}

// locate finds the data folder and the root certificates, and returns them in a configuration. The argument and --ca
// override the configuration file, which is optional. The context is the last resort for the roots.
func locate(a *cli.App, file string, args []string) (conf *config.Config, err error) {
	conf = &config.Config{}
	if file != "" {
		if conf, err = config.Load(file, a.Env, nil); err != nil {
			return nil, err
		}
	}

	if len(args) == 1 {
		conf.DataDir = args[0]
	}

	conf.TLSCA = cmp.Or(a.Flags.CA, conf.TLSCA)
	if conf.TLSCA == "" {
		target, err := a.ResolveTarget()
		if err != nil {
			return nil, err
		}
		conf.TLSCA = target.CA.Value
	}

	if conf.DataDir == "" || conf.TLSCA == "" {
		return nil, cli.UsageError("audit verify: specify the node's data directory and --ca, or its configuration with -c")
	}
	return conf, nil
}

// verify checks a node's log of changes and prints the result. knownHashes are hashes of lines that the log must
// contain; they reveal a log that was replaced by an older copy.
func verify(a *cli.App, conf *config.Config, knownHashes []string) error {
	roots, err := identity.ReadCertificates(conf.TLSCA)
	if err != nil {
		return cli.UsageError("%w", err)
	}

	// The user may have named the data folder, or the log's folder itself.
	dir := filepath.Join(conf.DataDir, audit.ChangesDir)
	if _, err := os.Stat(dir); err != nil {
		dir = conf.DataDir
	}

	progress := a.StartProgress("verifying")
	report, err := audit.Verify(dir, conf.NodeID,
		identity.SignerTrust{Roots: roots, TrustDomain: conf.TrustDomain, Rules: conf.Identity().Rules}, knownHashes)
	progress.Stop()
	if err != nil {
		return fmt.Errorf("read the change audit log: %w", err)
	}

	t := &cli.Table{Head: []string{"NODE", "LINES", "FIRST", "LAST", "HEAD"}}
	t.Add(report.Node, report.Lines, cli.FormatTime(report.First), cli.FormatTime(report.Last), report.Head)
	if err := a.Print(report, t); err != nil {
		return err
	}

	if report.Unsigned > 0 {
		a.Infof("the last %d lines were written by commands while the node was stopped; "+
			"the node signs them at its next start", report.Unsigned)
	}

	for _, p := range report.Problems {
		fmt.Fprintln(a.Stderr, cli.Printable(p))
	}

	if len(report.Problems) > 0 {
		return fmt.Errorf("the change audit log in %s is not intact; see above, and docs/operations/audit.md", dir)
	}

	a.Infof("the change audit log is intact")
	return nil
}

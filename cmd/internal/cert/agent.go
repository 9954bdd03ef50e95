package cert

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/shell"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/units"
)

type agentFlags struct {
	pki, exec, pem, tokenFile string
	interval                  time.Duration
}

func newCertAgent(a *cli.App) *cobra.Command {
	var f agentFlags
	c := &cobra.Command{
		Use:   "agent [FILE...]",
		Short: "Renew certificates and their keys after two thirds of their lifetime, until the command is stopped",
		Long: `Renew certificates and their keys after two thirds of their lifetime, until the command is stopped.
Each renewal works like 'waxwing cert renew'. Running clients and brokers load the new files, and
their connections survive. The agent also stores the brokers' current roots, and renews at once when
they have a new CA.

For a program that does not reload its files, --exec runs a command after the certificate or the
roots have changed, with the certificate's file in WAXWING_CHANGED_CERT. It may take a minute. If it
fails, it runs again after the next check.

If a renewal fails, the command prints the reason and keeps trying.

With --token-file, the agent does not renew. It gets each certificate for the OIDC token in that
file, like 'waxwing cert enroll --token-file', and the first one at once. Name one FILE, which need
not exist yet. Its folder also gets the key, a current copy of --ca as roots.crt, and a context.`,
		RunE: func(c *cobra.Command, files []string) error {
			if f.interval < time.Second {
				return cli.UsageError("cert agent: --check-interval must be at least 1s")
			}
			if c.Flags().Changed("token-file") {
				return runAgentWithFile(c.Context(), a, files, f)
			}
			return runAgent(c.Context(), a, files, f)
		},
	}
	flags := c.Flags()
	flags.StringVar(&f.pki, "pki", "", "folder of the CA (default: ask the brokers)")
	flags.StringVar(&f.exec, "exec", "", "shell command to run after the files have changed")
	flags.StringVar(&f.pem, "pem", "", "also keep the key and the chain in this one file, as Java needs them")
	flags.StringVar(&f.tokenFile, "token-file", "", tokenFileUsage)
	f.interval = renew.WatchInterval
	flags.Var((*units.Duration)(&f.interval), "check-interval", "how often to check for a new CA")
	return c
}

// runAgentWithFile is runAgent for an OIDC token.
func runAgentWithFile(ctx context.Context, a *cli.App, files []string, f agentFlags) error {
	if f.tokenFile == "" || len(files) != 1 || f.pki != "" || a.Flags.Cert != "" || a.Flags.Key != "" {
		return cli.UsageError("cert agent: --token-file needs the name of a file, and one FILE for the certificate; it " +
			"excludes --pki, --cert and --key")
	}

	e, err := newExchanger(a, filesOf(files[0]), f.tokenFile)
	if err != nil {
		return err
	}
	return e.runAgent(ctx, f)
}

// overwrites reports whether --pem names one of the agent's other files.
func (f *agentFlags) overwrites(others ...string) bool {
	// The files may not exist yet.
	isPEM := func(file string) bool {
		return cli.SameFile(file, f.pem) || filepath.Clean(file) == filepath.Clean(f.pem)
	}
	return f.pem != "" && slices.ContainsFunc(others, isPEM)
}

var errPEMFile = cli.UsageError("cert agent: --pem needs a file of its own, and works for one certificate")

// runAgent keeps certificates current until ctx ends. Each certificate has two loops: one renews it when it is due, and
// the other checks whether the brokers have a new CA.
func runAgent(ctx context.Context, a *cli.App, files []string, f agentFlags) error {
	list, err := renewals(a, files, f.pki, 0)
	if err != nil {
		return err
	}

	if f.pem != "" {
		r := &list[0]
		if len(list) > 1 || f.overwrites(r.files.Cert, r.files.Key, r.brokers.CAFile) {
			return errPEMFile
		}
		if err := r.files.Combine(f.pem); err != nil {
			return cli.UsageError("cert agent: --pem: %w", err)
		}
	}

	// Only one step runs at a time, because all renewals share the output, and may share a folder.
	lock := make(chan struct{}, 1)
	var loops sync.WaitGroup
	for _, r := range list {
		announced := r.contents()

		// serialized wraps a step, so that it runs under the lock and announces any change of the files. To announce is to
		// rewrite the file of --pem and to run the command of --exec.
		serialized := func(step func(context.Context, *cli.App) error) func(context.Context) error {
			return func(ctx context.Context) error {
				lock <- struct{}{}
				defer func() { <-lock }()

				err := step(ctx, a)

				// Even a step that fails may have changed a file. If the announcement fails, announced keeps its old value, so the
				// next step tries again.
				if now := r.contents(); !bytes.Equal(now, announced) {
					if err := f.announce(ctx, a, r.files); err != nil {
						a.Warnf("%s has changed, but %v", r.files.Cert, err)
					} else {
						announced = now
					}
				}
				return err
			}
		}

		failed := func(what string) func(error) {
			return func(err error) {
				lock <- struct{}{}
				defer func() { <-lock }()
				a.Warnf("%s %s: %v", r.files.Cert, what, err)
			}
		}

		// Check for a new CA at once, not only after the first interval.
		atStart := make(chan struct{}, 1)
		atStart <- struct{}{}
		loops.Go(func() { renew.Run(ctx, r.files.Cert, serialized(r.run), failed("was not renewed")) })
		loops.Go(func() { renew.Watch(ctx, f.interval, atStart, serialized(r.check), failed("was not checked")) })
	}

	loops.Wait()
	return nil
}

// check stores the brokers' current roots, and renews the certificate if they have a new CA. With --pki it does
// nothing.
func (r *renewal) check(ctx context.Context, a *cli.App) error {
	if r.pki != "" {
		return nil
	}
	renewed, err := client.CheckCA(ctx, r.brokers)
	if renewed {
		err = errors.Join(err, printFiles(a, r.files, ""))
	}
	return err
}

// contents returns the certificate and the roots, to notice a change.
func (r *renewal) contents() []byte {
	chain, _ := safefile.ReadFile(r.files.Cert)
	roots, _ := safefile.ReadFile(r.brokers.CAFile)
	return append(chain, roots...)
}

// execTimeout keeps a command that hangs from stopping the renewals.
const execTimeout = time.Minute

// announce passes changed files on to the program that uses them.
func (f *agentFlags) announce(ctx context.Context, a *cli.App, files renew.Files) error {
	if f.pem != "" {
		if err := files.Combine(f.pem); err != nil {
			return fmt.Errorf("--pem failed: %w", err)
		}
	}

	if f.exec == "" {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, execTimeout)
	defer cancel()

	c := shell.Command{Line: f.exec, Env: append(os.Environ(), "WAXWING_CHANGED_CERT="+files.Cert), Stdout: a.Stderr,
		Stderr: a.Stderr, StartsServices: true}
	if err := c.Run(ctx); err != nil {
		return fmt.Errorf("--exec failed: %w", err)
	}
	return nil
}

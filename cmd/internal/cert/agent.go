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
		Short: "Renew certificates and keys automatically before they expire",
		Long: `Renew certificates and their keys after two thirds of their lifetime. The agent runs until it is
stopped, and each renewal works like 'waxwing cert renew'. Running clients and brokers reload the
new files without dropping connections. The agent also saves the brokers' current root certificates,
and renews immediately when the brokers switch to a new CA. If a renewal fails, the agent prints the
reason and retries.

For programs that do not reload their certificates, --exec runs a command after the certificate or
the root certificates change. WAXWING_CHANGED_CERT is set to the path of the certificate. The
command may run for up to one minute. If it fails, it is retried after the next check.

With --token-file, the agent does not renew certificates. Instead, it exchanges the OIDC token in
that file for each new certificate, like 'waxwing cert enroll --token-file', starting immediately.
Specify exactly one FILE, which need not exist yet. The key, an up-to-date copy of --ca named
roots.crt, and a context are written to the same directory.`,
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
	flags.StringVar(&f.pki, "pki", "", "CA directory (default: renew through the brokers)")
	flags.StringVar(&f.exec, "exec", "", "shell command to run after the files change")
	flags.StringVar(&f.pem, "pem", "",
		"also write the key and the certificate chain to this single file, as Java requires")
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

	e, err := newExchanger(a, filesOf(files[0]), f.tokenFile, f.interval)
	if err != nil {
		return err
	}
	if err := e.prepareAgent(f); err != nil {
		return err
	}
	e.keepRoots = !e.hasCertificate()

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	// Some mistakes in the arguments show only at the first exchange. They end the agent.
	var mistake error
	replace := func(ctx context.Context) error {
		err := e.replace(ctx)
		switch {
		case errors.Is(err, errOtherRoots):
			mistake = cli.UsageError("cert agent: %w; choose another directory, or delete it", err)
			stop()
		case errors.Is(err, client.ErrOptions) && e.tokens.Credentials() == nil:
			mistake = err
			stop()
		}
		return err
	}

	f.keep(ctx, a, keptCertificate{files: e.files, roots: e.roots, due: e.tokens.Due, replace: replace, check: e.check})
	return mistake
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

// runAgent renews certificates until ctx ends.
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

	var kept []keptCertificate
	for _, r := range list {
		r.brokers.CheckCAInterval = f.interval
		kept = append(kept, keptCertificate{
			files:   r.files,
			roots:   r.brokers.CAFile,
			due:     func() (renew.Due, error) { return renew.FileDue(r.files.Cert) },
			replace: func(ctx context.Context) error { return r.run(ctx, a) },
			check:   func(ctx context.Context) error { return r.check(ctx, a) },
		})
	}

	f.keep(ctx, a, kept...)
	return nil
}

// keptCertificate is a certificate of the agent, with the way in which it gets the next one: a renewal, or the exchange
// of a token. The functions are those of renew.Loop.
type keptCertificate struct {
	files          renew.Files
	roots          string
	due            func() (renew.Due, error)
	replace, check func(context.Context) error
}

// keep keeps certificates current until ctx ends.
func (f *agentFlags) keep(ctx context.Context, a *cli.App, list ...keptCertificate) {
	// Only one step runs at a time, because all certificates share the output, and may share a folder.
	lock := make(chan struct{}, 1)
	var loops sync.WaitGroup
	for _, c := range list {
		announced := c.contents()

		// serialized wraps a step, so that it runs under the lock and announces any change of the files. To announce is to
		// rewrite the file of --pem and to run the command of --exec.
		serialized := func(step func(context.Context) error) func(context.Context) error {
			return func(ctx context.Context) error {
				lock <- struct{}{}
				defer func() { <-lock }()

				err := step(ctx)

				// Even a step that fails may have changed a file. If the announcement fails, announced keeps its old value, so the
				// next step tries again.
				if now := c.contents(); !bytes.Equal(now, announced) {
					if err := f.announce(ctx, a, c.files); err != nil {
						a.Warnf("%s has changed, but %v", c.files.Cert, err)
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
				a.Warnf("%s %s: %v", c.files.Cert, what, err)
			}
		}

		// Check for a new CA at once, not only after the first interval.
		atStart := make(chan struct{}, 1)
		atStart <- struct{}{}

		loop := renew.Loop{Due: c.due, Replace: serialized(c.replace), ReplaceFailed: failed("was not renewed"),
			Check: serialized(c.check), CheckFailed: failed("was not checked"), Interval: f.interval, Wake: atStart}
		loops.Go(func() { loop.Run(ctx) })
	}

	loops.Wait()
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

// contents returns the certificate and the roots, to notice a change. Roots without a certificate are of no use yet.
func (c *keptCertificate) contents() []byte {
	chain, _ := safefile.ReadFile(c.files.Cert)
	if len(chain) == 0 {
		return nil
	}

	roots, _ := safefile.ReadFile(c.roots)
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

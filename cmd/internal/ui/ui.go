package ui

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"runtime"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/uiproxy"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// NewCommand returns `waxwing ui`.
func NewCommand(a *cli.App) *cobra.Command {
	var o uiproxy.Options
	var noBrowser bool
	c := &cobra.Command{
		Use:   "ui",
		Short: "Open the web UI in a browser, authenticated with your certificate",
		Long: `Open the broker's web UI through a proxy on 127.0.0.1 that authenticates with your certificate. The
command prints the URL and runs until you stop it. The URL contains a secret: anyone on this machine
who knows it can act with your permissions.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			return run(c.Context(), a, o, !noBrowser && cli.IsTerminal(a.Stdout))
		},
	}

	c.Flags().StringSliceVar(&o.Brokers, "https", nil,
		"`HOST:PORT` of a broker's HTTPS listener, repeatable (default: each server, with its port + 2)")
	c.Flags().IntVar(&o.Port, "port", 0, "local port (default: a free one)")
	c.Flags().StringVar(&o.Bind, "bind", "",
		"listen on this `IP`, such as 0.0.0.0, in a container whose --port is published on 127.0.0.1")
	c.Flags().BoolVar(&noBrowser, "no-browser", false, "only print the address")
	return c
}

// run serves the broker's web page through a local proxy until ctx ends. The proxy presents the user's certificate, so
// the browser needs none.
func run(ctx context.Context, a *cli.App, o uiproxy.Options, browser bool) error {
	if o.Bind != "" && (net.ParseIP(o.Bind) == nil || o.Port == 0) {
		return cli.UsageError("ui: --bind needs an IP address, and the published port as --port")
	}

	// The proxy does not use the Go client, which renews the certificate for other commands. So do that here.
	if own, err := a.ClientOptions(); err == nil && a.Renews() {
		again := func(ctx context.Context) error { return client.Renew(ctx, own) }
		failed := func(err error) { a.Warnf("%s was not renewed: %v", own.CertFile, err) }

		// The certificate may have expired already, so renew it before connecting. If that fails, Run reports it.
		_, _ = renew.IfDue(ctx, own.CertFile, again)
		stop := tick.Start(ctx, func(ctx context.Context) { renew.Run(ctx, own.CertFile, again, failed) })
		defer stop()
	}

	if len(o.Brokers) > 0 {
		a.Flags.Servers = o.Brokers // with --https, ClientOptions must not insist on -s
	}
	options, err := a.ClientOptions()
	if err != nil {
		return err
	}
	derived := len(o.Brokers) == 0
	if derived {
		for _, server := range options.Servers {
			o.Brokers = append(o.Brokers, cli.HTTPSAddress(server))
		}
	}

	if o.Identity, err = identity.OpenClient(options.Identity()); err != nil {
		return cli.UsageError("%w; see: waxwing context show", err)
	}
	o.Errors = a.Stderr
	p, err := uiproxy.Open(ctx, o)

	// The configured hosts may have been replaced. Only the native protocol finds another member of their cluster.
	if errors.Is(err, uiproxy.ErrUnreachable) && derived {
		member := findMember(ctx, a)
		if member != "" && !slices.Contains(o.Brokers, member) {
			o.Brokers = []string{member}
			p, err = uiproxy.Open(ctx, o)
		}
	}
	if err != nil {
		return explain(err)
	}

	a.Infof("This address works with your permissions; keep it to yourself. ^C stops the proxy.")
	_, err = fmt.Fprintln(a.Stdout, p.URL())
	if err != nil {
		return err
	}

	// Other users of the machine can see the browser's command line, so it gets an address that works only once.
	if browser && openBrowser(p.OneTimeURL()) != nil {
		a.Infof("Open it in a browser.")
	}
	return p.Run(ctx)
}

// findMember returns the HTTPS address of the node that other commands would use, or "" if they would fail.
func findMember(ctx context.Context, a *cli.App) (address string) {
	_ = a.WithClient(ctx, func(_ context.Context, c *client.Client) error {
		address = cli.HTTPSAddress(c.Welcome().Server)
		return nil
	})
	return address
}

func explain(err error) error {
	switch {
	case errors.Is(err, uiproxy.ErrUnreachable):
		return &cli.ExitError{Code: cli.ExitConnect,
			Err: fmt.Errorf("%w; if listen.https has another address, give it with --https", err)}
	case errors.Is(err, uiproxy.ErrRefused):
		return &cli.ExitError{Code: cli.ExitConnect, Err: fmt.Errorf("%w; for the reason, run: waxwing doctor", err)}
	}
	return err
}

// openBrowser starts a browser without waiting for it. The browser gets its own session, so that ^C does not end it.
func openBrowser(url string) error {
	program := "xdg-open"
	if runtime.GOOS == "darwin" {
		program = "open"
	}
	c := exec.Command(program, url)
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := c.Start(); err != nil {
		return err
	}
	return c.Process.Release()
}

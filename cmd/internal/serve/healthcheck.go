package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/identity/workload"
)

// NewHealthcheckCommand returns `waxwing healthcheck`.
func NewHealthcheckCommand(a *cli.App) *cobra.Command {
	var f config.Flags
	var page string
	var container bool

	check := func(c *cobra.Command) error {
		if container && c.Flags().NFlag() > 1 {
			return errors.New("--container takes no other flag, because it uses those of the container's command")
		}
		if container {
			return checkContainer(c, a, &f)
		}

		conf, err := f.Load(a.Env)
		if err != nil {
			return err
		}
		return healthcheck(c.Context(), a, conf, page)
	}

	c := &cobra.Command{Use: "healthcheck -c FILE",
		Short: "Check the health of a configured broker, for containers (exit code 0 or 1)",
		Args:  cli.Args(cobra.NoArgs), RunE: func(c *cobra.Command, _ []string) error {
			if err := check(c); err != nil {
				return &cli.ExitError{Code: cli.ExitFailure, Err: err} // never exit code 2, which Docker reserves
			}
			return nil
		}}

	f.Add(c)
	c.Flags().StringVar(&page, "page", "/livez",
		"endpoint to check: /livez (the process is running) or /readyz (it is serving clients)")
	c.Flags().BoolVar(&container, "container", false,
		"check the broker started by this container's command, as the image's health check does")
	return c
}

// healthcheck requests a health page from the node that c configures, and fails unless the status is 200. It connects
// with the node's own certificate, so a container needs no other.
func healthcheck(ctx context.Context, a *cli.App, c *config.Config, page string) error {
	// If the node has a separate server certificate, its CA is not known here, so that certificate itself is trusted.
	source, err := identity.OpenClient(identity.ClientOptions{CertFile: c.TLSCert, KeyFile: c.TLSKey,
		CAFile:      cmp.Or(c.TLSServerCert, c.TLSCA),
		TrustDomain: c.TrustDomain, AnyKeyMode: c.KeyMode == cli.KeyModeAny, Provider: workload.API(c.WorkloadAPI)})
	if err != nil {
		return err
	}

	host, port, err := net.SplitHostPort(c.ListenHTTPS)
	if err != nil {
		return fmt.Errorf("listen.https: %w", err)
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = "localhost"
	}

	leaf := source.Leaf()
	if c.TLSServerCert != "" {
		chain, err := identity.ReadCertificates(c.TLSServerCert)
		if err != nil {
			return err
		}
		leaf = chain[0]
	}

	// No handshake can succeed while the node waits for its certificate, so the node cannot say this itself.
	if now := time.Now(); !renew.ValidAt(leaf, now) {
		return fmt.Errorf("the node waits until its certificate is valid: that is from %s to %s, and the clock shows %s; "+
			"see docs/runbooks/clocks.md", cli.FormatTime(leaf.NotBefore), cli.FormatTime(leaf.NotAfter), cli.FormatTime(now))
	}

	// The node's certificate need not cover the local address. In that case, verify a name that it does have.
	name := host
	if names := identity.ServerNames(leaf); leaf.VerifyHostname(host) != nil && len(names) > 0 {
		name = names[0]
	}

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+net.JoinHostPort(host, port)+page, nil)
	if err != nil {
		return err
	}

	transport := &http.Transport{TLSClientConfig: source.ConfigFor(name, identity.WebPort), ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()

	answer, err := (&http.Client{Transport: transport}).Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()

	text, err := io.ReadAll(io.LimitReader(answer.Body, 64<<10))
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", page, answer.Status, text)
	}
	return err
}

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/clientconfig"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/workload"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// The default ports of brokers for clients, and for other nodes.
const (
	ClientPort = clientconfig.Port
	PeerPort   = "7421"
)

// timeoutDefault limits a request if --timeout is not set.
const timeoutDefault = 10 * time.Second

// Timeout is --timeout or WAXWING_TIMEOUT.
func (a *App) Timeout() (time.Duration, error) {
	text := cmp.Or(a.Flags.timeout, a.Env("WAXWING_TIMEOUT"))
	if text == "" {
		return timeoutDefault, nil
	}
	d, err := units.ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, UsageError("--timeout %q: give a duration above zero, such as 5s", text)
	}
	return d, nil
}

// SlowRequest returns the context for a request that may take longer than others, such as a change of members. An
// explicit --timeout still limits it. WAXWING_TIMEOUT does not, because it is meant for ordinary requests.
func (a *App) SlowRequest(ctx context.Context) (context.Context, context.CancelFunc) {
	timeout, err := a.Timeout()
	if err != nil || a.Flags.timeout == "" {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, timeout)
}

// Dial is client.Dial, or a function that adapts its options or does more.
type Dial func(context.Context, client.Options) (*client.Client, error)

// Connect connects to the broker that the flags, the environment and the context select.
func (a *App) Connect(ctx context.Context, dial Dial) (*client.Client, error) {
	o, err := a.ClientOptions()
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, o.DialTimeout)
	defer cancel()

	o.Renew = a.Renews()
	if !o.Renew {
		a.warnExpiry(o.CertFile)
	}

	a.beginWaiting("connecting")
	c, err := dial(ctx, o)
	a.endWaiting()

	// Dialling renews a certificate that is due, so this warns only if that renewal has failed.
	if o.Renew && err == nil {
		a.warnExpiry(o.CertFile)
	}
	if errors.Is(err, client.ErrOptions) {
		return nil, fmt.Errorf("%w; see: waxwing context show", err)
	}

	if c != nil && !slices.Contains(o.Servers, c.Welcome().Server) {
		say := a.Infof
		if a.AsksOneNode {
			say = a.Warnf
		}
		say("no configured server is available; using node %s of the same cluster, at %s", c.Welcome().Node,
			c.Welcome().Server)
	}
	return c, err
}

// NameCluster names the cluster of a client for people, and says which setting has selected it.
func (a *App) NameCluster(c *client.Client) string {
	welcome := c.Welcome()
	name := fmt.Sprintf("cluster %s at %s", Printable(welcome.Cluster), welcome.Server)

	if target, err := a.ResolveTarget(); err == nil {
		name += " (" + target.Servers.Origin + ")"
	}
	return name
}

// Renews reports whether commands should renew the certificate in use, because its context asks for that.
func (a *App) Renews() bool {
	r, err := a.ResolveTarget()
	return err == nil && r.Renew
}

// ClientOptions returns the client options from the flags, the environment and the context.
func (a *App) ClientOptions() (client.Options, error) {
	target, err := a.ResolveTarget()
	if err != nil {
		return client.Options{}, err
	}

	a.warnOfTarget(target)

	// The Workload API supplies the certificate, the key and the roots, so it needs no files.
	type required struct{ what, value string }
	needed := []required{{"server (-s)", target.Servers.Value}}
	if target.WorkloadAPI.Value == "" {
		needed = append(needed,
			required{"certificate (--cert)", target.Cert.Value},
			required{"private key (--key)", target.Key.Value},
			required{"CA file (--ca)", target.CA.Value})
	}

	for _, v := range needed {
		if v.value == "" {
			return client.Options{}, UsageError(
				"no %s: set the flag, or select a context with 'waxwing context use NAME'; to try a local broker, run "+
					"'waxwing dev'", v.what)
		}
	}

	timeout, err := a.Timeout()
	if err != nil {
		return client.Options{}, err
	}

	o := client.Options{
		Servers:        clientconfig.SplitServers(target.Servers.Value),
		CertFile:       target.Cert.File(),
		KeyFile:        target.Key.File(),
		CAFile:         target.CA.File(),
		CertPEM:        target.Cert.PEM(),
		KeyPEM:         target.Key.PEM(),
		CAPEM:          target.CA.PEM(),
		ServerName:     target.ServerName.Value,
		TrustDomain:    target.TrustDomain.Value,
		AnyKeyMode:     target.KeyMode.Value == KeyModeAny,
		Name:           "waxwing/" + a.Version,
		DialTimeout:    timeout,
		RequestTimeout: timeout,
		Provider:       workload.API(target.WorkloadAPI.Value),
		AcceptFenced:   true, // an admin must be able to inspect and unfence a cluster that another has replaced
		MemberCache:    &client.MemberCache{File: target.MembersFile},
	}

	// A command that `sub --exec` has started must not wait for its own queue to drain.
	o.Worker = os.Getenv("WAXWING_ATTEMPT") != ""

	// A user who names a node, and asks about its own state, must not get the answer of another.
	namesNode := a.AsksOneNode && !target.Servers.FromContext()
	o.DisableDiscovery = namesNode || target.Discovery.Value == clientconfig.DiscoveryOff

	level := slog.LevelWarn
	if a.Flags.Verbose {
		level = slog.LevelInfo
	}
	o.Logger = slog.New(slog.NewTextHandler(a.Stderr, &slog.HandlerOptions{Level: level}))
	return o, nil
}

// warnOfTarget prints the warning of a target, unless the command has done so already.
func (a *App) warnOfTarget(target *Target) {
	if target.Warning != "" && !a.warnedOfTarget {
		a.warnedOfTarget = true
		a.Warnf("warning: %s", target.Warning)
	}
}

// Commands warn once less than 1/expiryWarningDivisor of a certificate's lifetime is left.
const expiryWarningDivisor = 5

// warnExpiry warns that the client's certificate expires soon. Problems with the file are reported when it is used.
func (a *App) warnExpiry(certFile string) {
	certs, err := identity.ReadCertificates(certFile)
	if err != nil {
		return
	}
	leaf := certs[0]
	if left := time.Until(leaf.NotAfter); left > 0 && left < identity.Lifetime(leaf)/expiryWarningDivisor {
		a.Infof("your certificate expires in %v; renew it, for example: waxwing cert renew %s",
			left.Round(time.Second), certFile)
	}
}

// IdentityFlags returns the certificate, key and roots of the flags alone. Those of the environment and the context
// are meant for brokers.
func (a *App) IdentityFlags() *identity.ClientOptions {
	f := &a.Flags
	return &identity.ClientOptions{CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA, ServerName: f.serverName,
		AnyKeyMode: f.keyMode == KeyModeAny}
}

// CheckKeyModes refuses files of private keys that all users can read, unless --key-mode or its variable allows that.
// It ignores a missing file, which the caller reports when it opens the file.
func (a *App) CheckKeyModes(files ...string) error {
	if cmp.Or(a.Flags.keyMode, a.Env("WAXWING_KEY_MODE")) == KeyModeAny {
		return nil
	}
	for _, file := range files {
		if err := identity.CheckKeyMode(file); err != nil && !errors.Is(err, os.ErrNotExist) {
			return UsageError("%w", err)
		}
	}
	return nil
}

// WithClient connects, calls f and closes the connection.
func (a *App) WithClient(ctx context.Context, f func(context.Context, *client.Client) error) error {
	return a.WithDial(ctx, client.Dial, f)
}

// WithConfirmation is WithClient for a change that the user must confirm first.
func (a *App) WithConfirmation(ctx context.Context, question string,
	f func(context.Context, *client.Client) error) error {
	return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		if err := a.Confirm(question); err != nil {
			return err
		}
		return f(ctx, c)
	})
}

// Connected returns the RunE of a command that has nothing to do before it connects.
func (a *App) Connected(f func(context.Context, *client.Client, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error { return f(ctx, c, args) })
	}
}

// WithDial is WithClient with another way to connect.
func (a *App) WithDial(ctx context.Context, dial Dial, f func(context.Context, *client.Client) error) error {
	c, err := a.Connect(ctx, dial)
	if err != nil {
		return err
	}

	a.cluster = a.NameCluster(c)
	a.beginWaiting(waitingForCluster)
	err = f(ctx, c)
	a.endWaiting()
	if err == nil && a.Destroys {
		a.Infof("done on %s", a.cluster)
	}
	a.cluster = ""

	// Close cleanly even after ^C has ended ctx.
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if closeErr := c.Close(closing); err == nil && closeErr != nil {
		err = fmt.Errorf("close: %w", closeErr)
	}
	return err
}

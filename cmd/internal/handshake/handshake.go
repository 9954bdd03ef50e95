package handshake

import (
	"context"
	"crypto/fips140"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/tlstrace"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

const publicHint = "if the server is not a Waxwing broker, add --public"

// options are the command's flags.
type options struct {
	tls12, resume, public bool
	pcap                  string
}

// NewCommand returns `waxwing handshake`.
func NewCommand(a *cli.App) *cobra.Command {
	var o options
	c := &cobra.Command{
		Use:   "handshake [HOST:PORT]",
		Short: "Show a TLS handshake message by message",
		Long: `Connect to a broker and show each message of the TLS handshake: its timing, size and content, and
what it proves to the peer. The command captures and decrypts its own connection, and closes it
after the handshake.

Without HOST:PORT, the command uses the first reachable server in the current context.`,
		Example: `  waxwing handshake                          # with the broker of the current context
  waxwing handshake --resume                 # compare it with a resumed handshake
  waxwing handshake --public example.com:443 # with a server on the internet
  waxwing handshake --tls12                  # mTLS over TLS 1.2, between two programs on this machine`,
		Args: cli.Args(cobra.MaximumNArgs(1)),
		RunE: func(c *cobra.Command, args []string) error {
			captures, err := o.run(c.Context(), a, strings.Join(args, ""))
			if err != nil && c.Context().Err() != nil { // An interrupted handshake says nothing about the broker.
				return c.Context().Err()
			}
			if len(captures) == 0 {
				return err
			}

			// A failed handshake is saved and shown, too, as far as it got.
			return errors.Join(o.save(captures[0]), show(a, captures), err)
		}}

	c.Flags().BoolVar(&o.tls12, "tls12", false,
		"show an mTLS handshake over TLS 1.2 with a local test server; brokers support only TLS 1.3")
	c.Flags().BoolVar(&o.resume, "resume", false, "connect twice, and compare the full handshake with the resumed one")
	c.Flags().BoolVar(&o.public, "public", false,
		"connect to a server that is not a broker: trust --ca or the system CAs, and present a certificate only if --cert "+
			"is given")
	c.Flags().StringVar(&o.pcap, "pcap", "", "save the handshake with its keys to this `file`, for Wireshark")
	c.MarkFlagsMutuallyExclusive("tls12", "public")
	c.MarkFlagsMutuallyExclusive("tls12", "resume")
	return c
}

// run does the handshakes. After an error the captures show how far they got.
func (o *options) run(ctx context.Context, a *cli.App, address string) ([]*tlstrace.Capture, error) {
	if fips140.Enforced() {
		return nil, tlstrace.ErrFIPS
	}

	if o.tls12 {
		if address != "" {
			return nil, cli.UsageError("--tls12 starts its own server; omit %s", address)
		}
		c, err := tlstrace.HandshakeTLS12(ctx)
		return listOf(c), err
	}

	if address != "" || o.public {
		return o.runAt(ctx, a, address)
	}

	c, err := a.ClientOptions()
	if err != nil {
		return nil, fmt.Errorf("%w; %s", err, publicHint)
	}

	// A node may be down. A handshake that has begun is shown, even if it fails.
	var failures []error
	for _, server := range c.Servers {
		captures, err := o.runAt(ctx, a, server)
		if len(captures) > 0 || cli.ExitCode(ctx, err) != cli.ExitConnect {
			return captures, err
		}
		failures = append(failures, err)
	}
	return nil, fmt.Errorf("%w; check the address and that the broker is running", errors.Join(failures...))
}

// runAt does the handshakes with one server.
func (o *options) runAt(ctx context.Context, a *cli.App, address string) ([]*tlstrace.Capture, error) {
	address, conf, timeout, err := o.target(a, address)
	if err != nil {
		return nil, err
	}

	// The cache carries the session ticket from the first connection to the second.
	conf.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	first, err := connect(ctx, address, conf, timeout)
	if err != nil && first != nil && !o.public {
		err = fmt.Errorf("%w; %s", err, publicHint)
	}
	if err != nil || !o.resume {
		return listOf(first), err
	}

	second, err := connect(ctx, address, conf, timeout)

	// A server may have replaced its ticket keys between the two, as a node does soon after its start or a failover.
	if err == nil && !second.Trace.Resumed {
		first = second
		second, err = connect(ctx, address, conf, timeout)
	}
	if err == nil && !second.Trace.Resumed {
		err = errors.New("the server did not resume the session; it may not accept session tickets")
	}
	return append(listOf(first), listOf(second)...), err
}

// listOf returns a list with c, or an empty list if c is nil.
func listOf(c *tlstrace.Capture) []*tlstrace.Capture {
	if c == nil {
		return nil
	}
	return []*tlstrace.Capture{c}
}

func connect(ctx context.Context, address string, conf *tls.Config, timeout time.Duration) (*tlstrace.Capture, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, &cli.ExitError{Code: cli.ExitConnect, Err: err}
	}

	c, err := tlstrace.Handshake(ctx, conn, conf)
	if err != nil {
		err = &cli.ExitError{Code: cli.ExitConnect, Err: fmt.Errorf("handshake with %s: %w", address, err)}
	}
	return c, err
}

// target returns the address, the TLS configuration and the timeout for the handshake. With --public it ignores the
// context, so that the certificate meant for brokers is not sent to another server.
func (o *options) target(a *cli.App, address string) (string, *tls.Config, time.Duration, error) {
	if o.public {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return "", nil, 0, cli.UsageError("--public needs HOST:PORT, such as example.com:443: %w", err)
		}
		timeout, timeoutErr := a.Timeout()
		conf, err := a.IdentityFlags().AnyServerConfig(host)
		return address, conf, timeout, errors.Join(timeoutErr, err)
	}

	a.Flags.Servers = []string{address}
	c, err := a.ClientOptions()
	if err != nil {
		return "", nil, 0, fmt.Errorf("%w; %s", err, publicHint)
	}

	address = c.Servers[0]
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return "", nil, 0, cli.UsageError("%q is not HOST:PORT", address)
	}

	source, err := identity.OpenClient(c.Identity())
	if err != nil {
		return "", nil, 0, err
	}
	return address, source.Config(host), c.DialTimeout, nil
}

// save writes the pcap file.
func (o *options) save(c *tlstrace.Capture) error {
	if o.pcap == "" {
		return nil
	}

	// Only the owner may read the file, because it has the keys that decrypt the connection.
	// An old file would keep its owner and mode. A device or a pipe is used as it is.
	flags := os.O_WRONLY | os.O_TRUNC
	if old, err := os.Lstat(o.pcap); err != nil || old.Mode().IsRegular() {
		_ = safefile.Remove(o.pcap)
		flags |= os.O_CREATE | os.O_EXCL
	}

	f, err := safefile.OpenFile(o.pcap, flags, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(c.WritePcap(f), f.Close())
}

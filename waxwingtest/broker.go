package waxwingtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/storage"
)

// TrustDomain is the trust domain of every test. The client "orders" is spiffe://test.example/client/orders.
const TrustDomain = identitytest.TrustDomain

// Options change a broker. The zero value is what New uses.
type Options struct {
	Policy string       // YAML document; "" = every client may do everything, and publishing creates topics
	HTTPS  bool         // also serve metrics and health
	Logger *slog.Logger // nil = no log
}

// Broker is a running broker.
type Broker struct {
	Addr      string // HOST:PORT for clients
	HTTPSAddr string // HOST:PORT for metrics and health; "" unless Options.HTTPS is set

	ca    *ca.Authority
	dir   string // certificates and data
	close func() error
}

const nodeID = "n1"

// These values are smaller than in production, so that a test broker starts quickly.
const (
	logFileBytes = 4 << 20
	election     = 10 * time.Millisecond
)

// stallTimeout is how long a write to the disk may take. A busy test machine is no reason to end a broker.
const stallTimeout = 5 * time.Minute

// New starts a broker in which every client may do everything. It stops when the test ends.
func New(t testing.TB) *Broker {
	t.Helper()
	return NewWith(t, Options{})
}

// NewWith is New with other options.
func NewWith(t testing.TB, o Options) *Broker {
	t.Helper()
	b, err := start(o, t.TempDir(), func(err error) { t.Errorf("the broker failed: %v", err) })
	if err != nil {
		t.Fatalf("start a broker: %v", err)
	}
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Errorf("stop the broker: %v", err)
		}
	})
	return b
}

// Start starts a broker where there is no test, as in an example or in TestMain. The caller must close it. If its disk
// fails, the broker panics.
func Start(o Options) (*Broker, error) {
	dir, err := os.MkdirTemp("", "waxwingtest")
	if err != nil {
		return nil, fmt.Errorf("start a broker: %w", err)
	}
	b, err := start(o, dir, func(err error) { panic(fmt.Errorf("the broker failed: %w", err)) })
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start a broker: %w", err), os.RemoveAll(dir))
	}
	return b, nil
}

// start makes a CA and a node certificate, and starts a single node on free loopback ports, with its files in dir.
func start(o Options, dir string, onFatal func(error)) (*Broker, error) {
	authority, err := ca.New(TrustDomain)
	if err != nil {
		return nil, err
	}

	b := &Broker{ca: authority, dir: dir}
	files, err := b.issue(ca.Request{Name: nodeID, Role: identity.RoleBroker, DNS: []string{"localhost"},
		IPs: []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback}})
	if err != nil {
		return nil, err
	}

	document := []byte(o.Policy)
	if o.Policy == "" {
		document = policy.Dev(TrustDomain)
	}

	// Report an invalid policy now. Otherwise the broker would start, and deny everything.
	if _, err := policy.Compile(document, 1); err != nil {
		return nil, fmt.Errorf("policy: %w", err)
	}

	listen := node.Addresses{Client: "127.0.0.1:0"}
	if o.HTTPS {
		listen.HTTPS = "127.0.0.1:0"
	}

	n, err := node.Start(context.Background(), node.Options{
		ID: nodeID, DataDir: filepath.Join(dir, "data"), Version: "test", Listen: listen,
		Identity: identity.Options{TrustDomain: TrustDomain, CertFile: files.Cert, KeyFile: files.Key,
			CAFile: files.CA},

		// Require as little free disk space as possible, because temporary folders are often small.
		Storage: storage.Options{GuardBytes: storage.GuardMin(storage.SegmentBytesDefault)},
		Replica: cluster.Options{LogFileBytes: logFileBytes, Election: election, StallReject: stallTimeout,
			StallEnd: stallTimeout},
		FirstPolicy: func() ([]byte, error) { return document, nil },
		Logger:      o.Logger,
		OnFatal:     onFatal,
	})
	if err != nil {
		return nil, err
	}

	b.Addr, b.HTTPSAddr = n.ClientAddr(), n.HTTPSAddr()
	b.close = sync.OnceValue(func() error { return errors.Join(n.Stop(), os.RemoveAll(dir)) })
	return b, nil
}

// Close stops the broker and removes its files. It may be called more than once.
func (b *Broker) Close() error { return b.close() }

// issue writes a new certificate to a folder of its own, so that it replaces none that is in use.
func (b *Broker) issue(r ca.Request) (f identitytest.Files, _ error) {
	issued, err := b.ca.Issue(r)
	if err != nil {
		return f, err
	}

	dir, err := os.MkdirTemp(b.dir, "tls")
	if err != nil {
		return f, err
	}

	f.Cert = filepath.Join(dir, "tls.crt")
	f.Key = filepath.Join(dir, "tls.key")
	f.CA = filepath.Join(dir, ca.RootsFile)
	return f, errors.Join(os.WriteFile(f.Cert, issued.CertPEM, 0o644), os.WriteFile(f.Key, issued.KeyPEM, 0o600),
		os.WriteFile(f.CA, b.ca.RootsPEM(), 0o644))
}

// ClientOptions issues a certificate for a client and returns what it needs to connect. It panics if the name is not
// valid or the files cannot be written.
func (b *Broker) ClientOptions(name string) client.Options {
	f, err := b.issue(ca.Request{Name: name})
	if err != nil {
		panic(fmt.Errorf("issue a certificate for %q: %w", name, err))
	}
	return client.Options{Servers: []string{b.Addr}, CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA}
}

// Client connects as spiffe://test.example/client/NAME. The connection closes when t ends.
func (b *Broker) Client(t testing.TB, name string) *client.Client {
	t.Helper()
	c, err := client.Dial(t.Context(), b.ClientOptions(name))
	if err != nil {
		t.Fatalf("connect as %s: %v", name, err)
	}
	t.Cleanup(func() {
		// t.Context is already cancelled when cleanups run.
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := c.Close(ctx); err != nil {
			t.Errorf("close the connection of %s: %v", name, err)
		}
	})
	return c
}

package client

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/client/clientconfig"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// Defaults of Options.
const (
	DefaultPort           = clientconfig.Port
	DefaultDialTimeout    = 10 * time.Second
	DefaultRequestTimeout = time.Minute
	DefaultKeepAlive      = 15 * time.Second
	DefaultWindowBytes    = 8 << 20
	DefaultBatchBytes     = 256 << 10
)

// Options say which brokers to talk to and as whom. Servers and one certificate
// are required; everything else has a default.
//
// Certificate, key and CA come from files or, when the program got them another way, as PEM bytes; files are watched
// and reloaded when they change. The client then moves to a connection with the new certificate, without interrupting
// the program. A certificate for another identity is used only from the next reconnect.
type Options struct {
	// Servers are broker addresses, "host:port" or "host" (port 7420). They are tried in order, and one that is silent
	// delays the next by only 250 ms. The first that accepts the client is used, and after a lost connection the client
	// tries the next. When another one of them leads, publishing moves there; see StayOnServer. Each address of a host
	// name counts as a server, unless Dialer is set.
	Servers []string

	// DisableDiscovery keeps the client to Servers. Default: it learns the addresses of its cluster's voters, and uses
	// them if none of Servers accepts it within a second. They get the same checks, and must have the same cluster ID.
	DisableDiscovery bool
	// MemberCache keeps the learned addresses from one call of Dial, Renew or CheckCA to the next. Default: each client
	// remembers them until it is closed.
	MemberCache *MemberCache

	// CertFile, KeyFile and CAFile are PEM files: the client's certificate with its
	// intermediates, its private key, and the roots that the broker must chain to.
	// If brokers refuse a new certificate in them, a running client reconnects with the last one that has worked.
	CertFile, KeyFile, CAFile string
	// CertPEM, KeyPEM and CAPEM hold the same as bytes and take precedence over the files.
	CertPEM, KeyPEM, CAPEM []byte
	// Provider supplies all three in place of files and bytes, and keeps them current. For the SPIFFE Workload API use
	// workload.API of package identity/workload. Dial waits for up to 30 s for the first certificate.
	Provider identity.Provider

	// TokenFile takes the place of a certificate and a key. It has an OIDC token (a JWT) that the platform keeps current,
	// such as a projected token in Kubernetes. Dial verifies a broker by CAFile or CAPEM, and exchanges the token for a
	// certificate, which stays in memory. The client reads the file anew for the next one, after two thirds of the
	// lifetime. The policy needs an oidc rule for the token; see docs/operations/oidc.md.
	//
	// Clients of one process with the same token, roots and Servers share the certificate, also after Close. TokenFile
	// and CAFile may be pipes, which are read once.
	TokenFile string

	// ServerName is the host name that the broker's certificate must have. Default:
	// the host of the server's address. For certificates that only have a common name,
	// write "cn:NAME" or "cn:*SUFFIX".
	ServerName string
	// TrustDomain is the SPIFFE trust domain that the broker must belong to.
	// Default: the one of the client's own certificate. A broker whose certificate has
	// no SPIFFE ID only needs the right host name.
	TrustDomain string
	// AnyKeyMode accepts a key file that every user of the machine can read. Set it in
	// a container where the platform mounts the key that way.
	AnyKeyMode bool
	// Renew has the brokers renew the certificate after two thirds of its lifetime, or in Dial if it has expired. The
	// client replaces CertFile and KeyFile, so their directory must be writable. See the function Renew.
	Renew bool
	// CheckCAInterval is how often a client with Renew or TokenFile asks whether the CA is new. Default: one minute.
	CheckCAInterval time.Duration
	// VerifyIssuer is called with the verified chain of a broker, its leaf first, before Renew or CheckCA asks it. An
	// error refuses that broker. Its response can add roots to CAFile, so check any revocations that you know here.
	VerifyIssuer func(chain []*x509.Certificate) error

	// WithoutQuorum makes a node accept the client even while it has no leader. Then it responds to admin.Cluster.Status,
	// and refuses everything else; see ErrNoQuorum.
	WithoutQuorum bool

	// AcceptFenced lets an administrator use a cluster that another one has replaced, if no other server responds. It
	// takes no writes; see admin.Cluster.Fence. The client leaves it within seconds once another cluster accepts it.
	AcceptFenced bool

	// Name tells the broker which program this is, such as "billing/1.4", in at most 128 bytes. Default: the name and
	// version of this library.
	Name string

	// Dialer opens the network connection that TLS then runs on. Default: a
	// net.Dialer. Proxies and tests put theirs here.
	Dialer func(ctx context.Context, network, addr string) (net.Conn, error)
	// DialTimeout bounds one attempt at one server, from the first packet to the
	// broker's WELCOME. Default 10 s.
	DialTimeout time.Duration
	// RequestTimeout bounds how long a record, or a request whose context has no deadline, may stay without a response,
	// over all retries and reconnects. Default 1 min; negative means no limit.
	// Records do not time out while the broker slows the client down for its publish quota, or while the client
	// looks for the bad records in a refused batch.
	RequestTimeout time.Duration
	// KeepAlive is how long an idle connection may be silent before it is probed. One with a pending request is
	// probed after a second, one with a subscription or a group member after 5 s. If the broker does not respond to the
	// probe within 5 s, the client disconnects and tries the next server. Default 15 s.
	KeepAlive time.Duration

	// WindowBytes bounds the encoded records that are buffered or unacknowledged;
	// beyond it PublishAsync waits. Default 8 MiB. Records that wait for a full queue do not count
	// against other topics, so the client can hold up to four times as much.
	WindowBytes int
	// BatchBytes bounds one batch while there is a backlog. Default 256 KiB. One
	// larger record is still sent, in its own batch.
	BatchBytes int
	// DisableCompression sends all records uncompressed. Default: batches of 4 KiB or more are compressed with zstd if
	// that saves a fifth. Set it if secrets share a partition with data that an attacker chooses (see SECURITY.md).
	// The client reads compressed batches either way.
	DisableCompression bool
	// DisableAutoCreate makes publishing to a missing topic fail with ErrNotFound. Default: the broker creates the
	// topic if the policy has an auto_create rule for it.
	DisableAutoCreate bool

	// StayOnServer keeps publishing on the connection to the server that accepted the client, which forwards records
	// to the leader. Default: while another one of Servers leads, records travel over a second connection, to the
	// leader.
	StayOnServer bool
	// Worker says that this client publishes for a worker that gets its records on another connection. It may then fill a
	// queue that its identity may consume to twice the limit, and gets ErrLimit beyond that instead of waiting.
	// Default: only a client with an open consumer of the queue does so.
	Worker bool

	// Logger gets a line for each connect and disconnect, and warnings of what no call reports: an outage of more than
	// 5 s and its end, failed handlers, and failures that nobody has looked at. Default: slog.Default, for warnings and
	// errors only.
	Logger *slog.Logger
	// OnEvent gets the events of the connection. It is called from one
	// goroutine, in order; while it does not return, up to 64 events wait and the
	// oldest beyond that are dropped. It must not call Close, which waits for it.
	// Default: none.
	OnEvent func(Event)
}

// Identity returns the options that say who the client is and whom it trusts, for other TLS connections. With
// TokenFile, their Provider exchanges the token.
func (o *Options) Identity() identity.ClientOptions {
	if o.TokenFile != "" {
		return newTokenProvider(*o).identity()
	}

	return identity.ClientOptions{CertFile: o.CertFile, KeyFile: o.KeyFile, CAFile: o.CAFile,
		CertPEM: o.CertPEM, KeyPEM: o.KeyPEM, CAPEM: o.CAPEM, Provider: o.Provider,
		ServerName: o.ServerName, TrustDomain: o.TrustDomain, AnyKeyMode: o.AnyKeyMode}
}

// withDefaults fills in defaults and reports invalid options.
func (o Options) withDefaults() (Options, error) {
	if len(o.Servers) == 0 {
		return o, fmt.Errorf("%w: no servers; set Servers to at least one \"host:port\" of a broker", ErrOptions)
	}

	// Build a new list, because the caller still owns the old one.
	servers := make([]string, len(o.Servers))
	for i, s := range o.Servers {
		addr, err := serverAddr(s)
		if err != nil {
			return o, err
		}
		servers[i] = addr
	}

	o.Servers = servers
	if slices.ContainsFunc([]string{o.CertFile, o.KeyFile, o.CAFile}, secret.Recognised) {
		return o, fmt.Errorf("%w: CertFile, KeyFile or CAFile: %w; put PEM text in CertPEM, KeyPEM or CAPEM", ErrOptions,
			secret.ErrMisplaced)
	}
	if err := o.checkTokenFile(); err != nil {
		return o, err
	}
	if o.Renew && (o.CertFile == "" || o.KeyFile == "" || len(o.CertPEM)+len(o.KeyPEM) > 0) {
		return o, fmt.Errorf("%w: enrollment and renewal write files; set CertFile and KeyFile, not PEM", ErrOptions)
	}
	if len(o.Name) > 128 { // the limit of this field in HELLO
		return o, fmt.Errorf("%w: Name has %d bytes, at most 128 are allowed; shorten it", ErrOptions, len(o.Name))
	}

	setDefault(&o.MemberCache, new(MemberCache))
	setDefault(&o.Name, defaultName())
	setDefault(&o.DialTimeout, DefaultDialTimeout)
	setDefault(&o.RequestTimeout, DefaultRequestTimeout)
	setDefault(&o.KeepAlive, DefaultKeepAlive)
	setDefault(&o.WindowBytes, DefaultWindowBytes)
	setDefault(&o.BatchBytes, DefaultBatchBytes)
	setDefault(&o.CheckCAInterval, renew.WatchInterval)
	if o.CheckCAInterval < time.Second {
		return o, fmt.Errorf("%w: CheckCAInterval must be at least a second; leave it 0 for the default", ErrOptions)
	}

	if o.DialTimeout < 0 || o.KeepAlive < 0 || o.WindowBytes < 0 || o.BatchBytes < 0 {
		return o, fmt.Errorf("%w: DialTimeout, KeepAlive, WindowBytes and BatchBytes may not be negative; leave them 0 for "+
			"the default", ErrOptions)
	}
	return o, nil
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// serverAddr adds the default port to a bare host.
func serverAddr(s string) (string, error) {
	if s == "" {
		return "", fmt.Errorf("%w: an entry of Servers is empty; write \"host:port\"", ErrOptions)
	}
	if strings.Contains(s, "://") {
		// The message leaves the URL out, because those of other brokers often have a password.
		return "", fmt.Errorf("%w: a server is given as a URL; write \"host:port\", such as localhost:7420", ErrOptions)
	}
	if _, _, err := net.SplitHostPort(s); err == nil {
		return s, nil
	}
	addr := net.JoinHostPort(s, DefaultPort)
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return "", fmt.Errorf("%w: server %q is not \"host:port\": %w", ErrOptions, s, err)
	}
	return addr, nil
}

// defaultName is the name and version of this library.
var defaultName = sync.OnceValue(func() string {
	if build, ok := debug.ReadBuildInfo(); ok {
		for _, module := range append(build.Deps, &build.Main) {
			if module.Path == "github.com/waxwing-mq/waxwing" {
				return "waxwing-go/" + module.Version
			}
		}
	}
	return "waxwing-go"
})

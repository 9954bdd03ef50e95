package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// ErrNoIssuer means that a broker has no issuing key.
var ErrNoIssuer = errors.New("this node does not issue certificates; ask a node with the setting issuer.file")

// referralError is ErrNoIssuer from a broker that has named the voters.
type referralError struct{ voters *protocol.Members }

func (*referralError) Error() string { return ErrNoIssuer.Error() }
func (*referralError) Unwrap() error { return ErrNoIssuer }

// Enroll exchanges a token for a certificate, and writes opts.KeyFile and opts.CertFile. The key is created here and
// is never sent. The token names the root of the brokers: Enroll writes it to opts.CAFile, or checks that an existing
// file has it. Afterward, Dial works with the same options.
//
// Brokers limit the enrolments of each address, so Enroll tries again after ErrOverloaded, until ctx ends or for ten
// minutes. Otherwise each server is tried once. Errors are those of Dial, ErrNoIssuer, and ErrDenied for a token that
// cannot be used.
func Enroll(ctx context.Context, opts Options, token string) error {
	opts, err := opts.forCertificateRequest()
	if err != nil {
		return err
	}
	t, err := identity.ParseToken(token)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrOptions, err)
	}

	// The brokers are verified against the root that the token names. An existing CA file is never overwritten, so it must
	// have that root, or Dial would fail later.
	roots, err := identity.ReadCertificates(opts.CAFile)
	if errors.Is(err, safefile.ErrLink) {
		return fmt.Errorf("%w: %w", ErrOptions, err)
	}

	exists := !errors.Is(err, os.ErrNotExist)
	if opts.CAFile == "" || exists && t.FindRoot(roots) == nil {
		return fmt.Errorf("%w: the CA file %q must be a new file, or have the root that the token names; if "+
			"nothing uses it, delete it", ErrOptions, opts.CAFile)
	}

	// The secret goes only to the servers that the caller has named.
	opts.DisableDiscovery = true

	r := certificateRequest{opts: &opts, secret: t.Secret, config: t.Config}
	if roots == nil {
		// The token has only the root's hash; the certificate comes with the handshake. It is saved before the request is
		// sent, so a failure to write it does not use up the token.
		r.verified = func(presented []*x509.Certificate) error {
			return renew.UpdateRoots(opts.CAFile, []*x509.Certificate{t.FindRoot(presented)}, nil)
		}
	}

	// This creates the key, asks the servers in turn, and writes the key and the certificate.
	holder := r.holder(ctx)
	holder.Ask = whileOverloaded(ctx, holder.Ask)
	err = holder.Enroll()

	// Roots without a certificate are of no use, and would block a later token that names another root.
	_, certErr := os.Stat(opts.CertFile)
	if err != nil && !exists && errors.Is(certErr, os.ErrNotExist) {
		safefile.Remove(opts.CAFile)
	}
	return err
}

// enrolPatience is enough for a thousand services that start at once behind one address.
const enrolPatience = 10 * time.Minute

// askFunc is the type of renew.Holder.Ask.
type askFunc = func(*protocol.CertRequest) (*protocol.CertIssued, error)

// whileOverloaded repeats a request that was refused for its rate. Such a refusal does not use up the token.
func whileOverloaded(ctx context.Context, ask askFunc) askFunc {
	return func(m *protocol.CertRequest) (*protocol.CertIssued, error) {
		began := time.Now()
		for wait := (backoff{}); ; {
			answer, err := ask(m)
			if !errors.Is(err, ErrOverloaded) || errors.Is(err, ErrDenied) || time.Since(began) > enrolPatience {
				return answer, err
			}
			if !tick.Pause(ctx, wait.next()) {
				return nil, withContextError(ctx, err)
			}
		}
	}
}

// Renew replaces opts.KeyFile and opts.CertFile with a new key and a certificate for the same identity. The old
// certificate must be from the brokers' issuing CA, or from one that this has replaced. It may have expired up to 30
// days ago, but must not be revoked. See Options.Renew for doing this automatically.
//
// Renew also adds the brokers' roots to opts.CAFile, and removes those that are retired. If only that fails, it returns
// an error although the certificate is new.
//
// If the new certificate shows that the clocks of the broker and of this machine disagree, Renew keeps the old one and
// returns an error, unless the old one is about to stop working.
//
// Each server is tried once. One without the issuing key names the voters, and Renew asks those, unless
// opts.DisableDiscovery is set. Errors are those of Dial, and ErrNoIssuer.
func Renew(ctx context.Context, opts Options) error {
	h, err := opts.renewal(ctx)
	if err != nil {
		return err
	}
	return h.Renew()
}

// CheckCA updates opts.CAFile as Renew does. It renews the certificate only if the brokers issue from a new CA, or if
// its renewal is overdue by their clocks. It reports whether it has. Errors are those of Renew.
func CheckCA(ctx context.Context, opts Options) (renewed bool, err error) {
	h, err := opts.renewal(ctx)
	if err != nil {
		return false, err
	}
	return h.Check()
}

func (o Options) renewal(ctx context.Context) (*renew.Holder, error) {
	o, err := o.forCertificateRequest()
	if err != nil {
		return nil, err
	}
	source, err := openSource(ctx, o.Identity())
	if err != nil {
		return nil, err
	}
	r := certificateRequest{opts: &o, config: source.RenewalConfig, verified: o.VerifyIssuer}
	return r.holder(ctx), nil
}

func (o Options) forCertificateRequest() (Options, error) {
	o.Renew = true // makes withDefaults insist on CertFile and KeyFile
	return o.withDefaults()
}

// renewCertificate renews the client's certificate, and moves to a connection with the new one.
func (c *Client) renewCertificate(ctx context.Context) error {
	if err := Renew(ctx, c.renewalOptions()); err != nil {
		return err
	}
	c.log.Info("certificate renewed", "file", c.opts.CertFile)
	return c.source.Reload()
}

// renewBeforeDial renews a certificate that is due, because the program may end before renewLoop does. A failure
// matters only if the certificate has expired.
func (c *Client) renewBeforeDial(ctx context.Context) error {
	ctx, cancel := splitDeadline(ctx, 2) // leave half of the time for connecting
	defer cancel()

	expired := func() bool { return time.Now().After(c.source.Leaf().NotAfter) }
	for wait := (backoff{}); ; {
		_, err := renew.IfDue(ctx, c.opts.CertFile, c.renewCertificate)
		if expired() {
			err = cmp.Or(err, c.source.Reload()) // another process may have renewed it
		}

		// After ErrClock, the certificate has expired only by the clock of this machine.
		if err == nil || errors.Is(err, renew.ErrClock) || !expired() {
			return nil
		}

		// ErrBusy means that somebody else is renewing the same files, so wait for that result.
		if !errors.Is(err, renew.ErrBusy) || !tick.Pause(ctx, wait.next()) {
			return fmt.Errorf("renew the expired certificate %s: %w", c.opts.CertFile, err)
		}
	}
}

// renewLoop renews the certificate when it is due, and follows a change of the CA. watchFiles loads the new files.
func (c *Client) renewLoop(ctx context.Context) {
	loop := renew.Loop{Replace: c.renewCertificate, Interval: c.opts.CheckCAInterval}
	loop.Due = func() (renew.Due, error) { return renew.FileDue(c.opts.CertFile) }
	loop.ReplaceFailed = func(err error) {
		c.log.Error("certificate not renewed; trying again", "error", err)
		c.events.put(&RenewFailedEvent{Err: err})
	}

	loop.Check = func(ctx context.Context) error {
		_, err := CheckCA(ctx, c.renewalOptions())
		return err
	}
	loop.CheckFailed = func(err error) {
		if c.connectError() == nil { // an outage has its own warning
			c.log.Warn("could not check for a new CA; trying again", "error", err)
		}
	}
	loop.Run(ctx)
}

// certificateRequest is an enrolment, a renewal, or the exchange of an OIDC token.
type certificateRequest struct {
	opts     *Options
	secret   [32]byte
	config   func(serverName string) *tls.Config
	verified func(presented []*x509.Certificate) error // called before the request is sent; may be nil
}

// holder returns the renew.Holder that writes the files.
func (r *certificateRequest) holder(ctx context.Context) *renew.Holder {
	h := &renew.Holder{Files: renew.Files{Cert: r.opts.CertFile, Key: r.opts.KeyFile}, CAFile: r.opts.CAFile,
		CAPEM: r.opts.CAPEM}
	h.Ask = func(m *protocol.CertRequest) (*protocol.CertIssued, error) {
		m.Secret = r.secret
		return r.send(ctx, m)
	}

	return h
}

// send gets the answer to a request from any server, and remembers the addresses in it.
func (r *certificateRequest) send(ctx context.Context, m *protocol.CertRequest) (*protocol.CertIssued, error) {
	m.CheckIntervalMs = uint64(r.opts.CheckCAInterval.Milliseconds())
	answer, err := r.askAny(ctx, m)
	if err != nil {
		return nil, withContextError(ctx, err)
	}

	r.opts.learn(&protocol.Members{Cluster: answer.Cluster, Addresses: answer.Members})
	return answer, nil
}

// askAny sends the request to one server at a time, until one answers or refuses permanently.
func (r *certificateRequest) askAny(ctx context.Context, m *protocol.CertRequest) (*protocol.CertIssued, error) {
	learned := r.opts.learned()
	try := func(ctx context.Context, a *attempt) (*protocol.CertIssued, error) {
		servers := r.opts.Servers
		if a.isLearned() {
			servers = learned.Addresses
		}
		ctx, cancel := shareDeadline(ctx, a.server, servers)
		defer cancel()

		answer, err := r.ask(ctx, a, m)
		if referral, ok := errors.AsType[*referralError](err); ok {
			return r.askVoters(ctx, a, m, referral.voters, err)
		}
		return answer, err
	}

	all := search[protocol.CertIssued]{opts: r.opts, configured: r.opts.Servers, learned: learned, try: try,
		discard: func(*protocol.CertIssued) {}, endsAtRefusal: true}
	return all.run(ctx)
}

// shareDeadline limits the attempt at one of several servers. A server that takes the request and never answers must
// leave time for the later ones.
func shareDeadline(ctx context.Context, server string, servers []string) (context.Context, context.CancelFunc) {
	return splitDeadline(ctx, len(servers)-slices.Index(servers, server))
}

// askVoters sends the request to the voters that the server of an attempt has named. refusal is that attempt's error.
//
// The voters count as learned addresses, so each must prove that it is a broker of the same cluster. They are not
// remembered, and their own referrals are not followed.
func (r *certificateRequest) askVoters(ctx context.Context, a *attempt, m *protocol.CertRequest,
	voters *protocol.Members, refusal error) (*protocol.CertIssued, error) {
	if r.opts.DisableDiscovery || voters.Cluster == "" || a.checkCluster(voters.Cluster) != nil {
		return nil, refusal
	}

	// The configured servers have attempts of their own.
	named := newMemberList(voters, r.opts.Servers).shuffled()
	if len(named.Addresses) == 0 {
		return nil, refusal
	}

	// The server has issued nothing. The voters may all be silent, so the other servers must not wait for them.
	a.releaseTurn()

	try := func(ctx context.Context, a *attempt) (*protocol.CertIssued, error) {
		ctx, cancel := shareDeadline(ctx, a.server, named.Addresses)
		defer cancel()
		return r.ask(ctx, a, m)
	}

	all := search[protocol.CertIssued]{opts: r.opts, learned: named, try: try, discard: func(*protocol.CertIssued) {},
		turn: a.turn}
	answer, err := all.run(ctx)
	if err != nil {
		return nil, errors.Join(refusal, err)
	}
	return answer, nil
}

// errTurnTaken means that the request was not sent, because another server has it and has not answered yet.
var errTurnTaken = errors.New("another server has the request")

// ask sends the request to one address of a server, as soon as no other server has it.
//
// A broker waits only 5 s for the request, and the other server may take longer. So the attempt waits for its turn
// without a connection, and then connects again.
func (r *certificateRequest) ask(ctx context.Context, a *attempt,
	request *protocol.CertRequest) (*protocol.CertIssued, error) {
	answer, err := r.connectAndAsk(ctx, a, request)
	if !errors.Is(err, errTurnTaken) {
		return answer, err
	}

	if err := a.takeTurn(ctx); err != nil {
		return nil, &ConnectError{Server: a.server, Err: err}
	}
	return r.connectAndAsk(ctx, a, request)
}

// connectAndAsk sends the request over a connection of its own.
func (r *certificateRequest) connectAndAsk(ctx context.Context, a *attempt,
	request *protocol.CertRequest) (*protocol.CertIssued, error) {
	ctx, cancel := context.WithTimeout(ctx, r.opts.DialTimeout)
	defer cancel()

	server := a.server
	raw, err := r.opts.dial(ctx, a)
	if err != nil {
		return nil, &ConnectError{Server: server, Err: err}
	}
	defer raw.Close()

	// Reads and writes take no context, so the end of ctx interrupts them with a deadline in the past.
	stop := context.AfterFunc(ctx, func() { raw.SetDeadline(time.Unix(1, 0)) })
	defer stop()

	answer, err := r.exchange(a, tls.Client(raw, r.config(r.opts.serverName(server))), request)
	if errors.Is(err, ErrNoIssuer) || errors.Is(err, errTurnTaken) {
		return nil, fmt.Errorf("%s: %w", server, err)
	}

	switch m := answer.(type) {
	case *protocol.CertIssued:
		if err := a.checkCluster(m.Cluster); err != nil {
			return nil, &ConnectError{Server: server, Err: err}
		}
		return m, nil
	case *protocol.Refused:
		return nil, &RefusedError{Server: server, Code: m.Code, Text: m.Text}
	case nil:
		return nil, connectFailed(identity.Explain, server, err)
	}

	return nil, &ConnectError{Server: server, Err: fmt.Errorf("unexpected response %v", answer.Kind())}
}

// exchange makes the TLS handshake, sends the request, and reads its answer.
func (r *certificateRequest) exchange(a *attempt, conn *tls.Conn,
	request *protocol.CertRequest) (protocol.Message, error) {
	// Enrolment and renewal have their own ALPN protocols. A node without an issuing key does not offer that of
	// enrollment.
	err := conn.Handshake()
	if identity.IsNoProtocol(err) || err == nil && conn.ConnectionState().NegotiatedProtocol == "" {
		return nil, ErrNoIssuer
	}
	if err == nil && !a.tryTurn() {
		err = errTurnTaken
	}
	if err == nil && r.verified != nil {
		err = r.verified(conn.ConnectionState().PeerCertificates)
	}
	if err != nil {
		return nil, err
	}

	if _, err := conn.Write(protocol.AppendFrame(nil, request, 0)); err != nil {
		return nil, err
	}

	frames := protocol.NewFrameReader(conn, identity.HandshakeBytesMax)
	answer, err := readAnswer(frames)
	if err != nil {
		return nil, err
	}

	// A node without the issuing key names the voters after its refusal. If they do not arrive, the refusal stands.
	if refused, ok := answer.(*protocol.Refused); ok && refused.Code == protocol.CodeNotFound {
		next, _ := readAnswer(frames)
		if voters, ok := next.(*protocol.Members); ok {
			return nil, &referralError{voters}
		}
	}
	return answer, nil
}

func readAnswer(frames *protocol.FrameReader) (protocol.Message, error) {
	body, err := frames.Next()
	if err != nil {
		return nil, err
	}

	_, m, err := protocol.Decode(body)
	if err != nil {
		return nil, err
	}
	return m, nil
}

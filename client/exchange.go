package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// exchangePatience is how long an exchange is repeated while the brokers are busy. It covers an election, and the pause
// between two of a node's attempts to fetch keys.
const exchangePatience = 25 * time.Second

// tokenProvider is the identity.Provider of Options.TokenFile. It exchanges the token for a certificate, and again
// whenever that is due. It writes no file.
type tokenProvider struct {
	opts Options

	mu      sync.Mutex            // Held while the brokers are asked, so that several watchers share one exchange.
	current *identity.Credentials // Guarded by mu. nil before the first exchange.
	leaf    *x509.Certificate     // Guarded by mu. The certificate in current.
	caFile  []byte                // Guarded by mu. What the CA file had when it was last read.
	nextAt  time.Time             // Guarded by mu. When to ask the brokers again.
	backoff tick.Backoff          // Guarded by mu.
}

func newTokenProvider(opts Options) *tokenProvider {
	return &tokenProvider{opts: opts, backoff: tick.Backoff{Min: time.Second, Max: 10 * time.Second}}
}

// String leaves out the file's name, because a program may have put the token itself there.
func (p *tokenProvider) String() string { return "the token file" }

// Watch implements identity.Provider. No failure is permanent: the platform replaces the token, and an admin may change
// the policy. It reports the credentials after every check, even if they are the same.
func (p *tokenProvider) Watch(ctx context.Context, update func(*identity.Credentials, error)) {
	for reported := ""; ; {
		credentials, pause, err := p.refresh(ctx)
		if credentials != nil {
			update(credentials, nil)
		}

		// Without credentials, the caller needs the cause even if it has stopped waiting.
		if ctx.Err() != nil && credentials != nil {
			return
		}

		// An outage would otherwise be reported every few seconds.
		if err == nil {
			reported = ""
		} else if err.Error() != reported {
			reported = err.Error()
			update(nil, err)
		}

		if !tick.PauseUnlessStepped(ctx, pause, time.Now()) {
			return
		}
	}
}

// refresh asks the brokers if it is time for that. It returns the newest credentials, even with an error, and the time
// until the next call.
func (p *tokenProvider) refresh(ctx context.Context) (*identity.Credentials, time.Duration, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if left := time.Until(p.nextAt); left > 0 && p.current != nil {
		return p.current, left, nil
	}

	opts, err := p.opts.withDefaults()
	if err != nil {
		return nil, DefaultDialTimeout, err
	}

	p.opts = opts // This keeps the cache of learned addresses.
	err = p.refreshLocked(ctx)

	// Back off after a success, too: if a clock is wrong, the new certificate may be due at once.
	var pause time.Duration
	if p.current == nil || renew.IsDue(p.leaf) {
		pause = p.backoff.Next()
	} else {
		p.backoff.Reset()
		interval := opts.CheckCAInterval
		pause = min(interval-rand.N(interval/4), time.Until(renew.DueAt(p.leaf))) // Jitter spreads out the replicas.
	}

	p.nextAt = time.Now().Add(pause)
	return p.current, pause, err
}

// refreshLocked reads the CA file anew, and replaces the certificate if it is due or the brokers advise that.
func (p *tokenProvider) refreshLocked(ctx context.Context) error {
	caFile, roots, err := p.opts.readRoots()
	if err != nil {
		return err
	}

	// A new CA file also replaces the roots that came with the certificate, so the platform has the last word.
	if p.current != nil && !bytes.Equal(caFile, p.caFile) {
		p.current = &identity.Credentials{CertPEM: p.current.CertPEM, KeyPEM: p.current.KeyPEM, CAPEM: caFile}
	}
	p.caFile = caFile

	if p.current != nil && !renew.IsDue(p.leaf) {
		answer, err := p.checkLocked(ctx)

		// A broker refuses a certificate whose CA was retired, for example. The token may still be worth a new one.
		_, refused := errors.AsType[*RefusedError](err)
		if err != nil && (!refused || isBusy(err)) {
			return fmt.Errorf("check for a new CA: %w", err)
		}
		if err == nil && !answer.Renew {
			p.forgetRetiredLocked(answer.Retired)
			return checkRoots(roots, answer)
		}
	}

	return p.exchangeLocked(ctx)
}

// exchangeLocked replaces the certificate, and trusts its roots besides those of the CA file. An admin may retire the
// old root as soon as all certificates are from the new one, and the platform may update the file only minutes later.
func (p *tokenProvider) exchangeLocked(ctx context.Context) error {
	trustedPEM := p.caFile
	if p.current != nil {
		trustedPEM = p.current.CAPEM
	}

	trusted, err := identity.ParseCertificates("the roots", trustedPEM)
	if err != nil {
		return err
	}

	var answer *protocol.CertIssued
	chainPEM, keyPEM, err := renew.InMemory(func(csr []byte) (chain []byte, err error) {
		if answer, err = p.opts.exchange(ctx, trusted, csr); err != nil {
			return nil, err
		}
		return answer.Chain, nil
	})
	if err != nil {
		return err
	}

	chain, err := identity.ParseCertificates("the broker's answer", chainPEM)
	if err != nil {
		return err
	}

	roots, _ := identity.ParseCertificates("", answer.Roots) // A broker without current revocations sends none.
	p.current = &identity.Credentials{CertPEM: chainPEM, KeyPEM: keyPEM, CAPEM: renew.WithRoots(p.caFile, roots, nil)}
	p.leaf = chain[0]
	return nil
}

// checkLocked asks a broker whether the present certificate should be replaced, and which roots are retired.
func (p *tokenProvider) checkLocked(ctx context.Context) (*protocol.CertIssued, error) {
	roots, err := identity.ParseCertificates("the roots", p.current.CAPEM)
	if err != nil {
		return nil, err
	}

	source, err := identity.OpenClient(identity.ClientOptions{CertPEM: p.current.CertPEM, KeyPEM: p.current.KeyPEM,
		CAPEM: p.current.CAPEM, ServerName: p.opts.ServerName, TrustDomain: p.opts.TrustDomain})
	if err != nil {
		return nil, err
	}

	r := certificateRequest{opts: &p.opts, config: source.RenewalConfig, verified: p.opts.VerifyIssuer}
	return r.send(ctx, &protocol.CertRequest{Roots: renew.RootKeys(roots)})
}

// forgetRetiredLocked stops trusting the retired roots that came with the certificate. Those of the CA file stay.
func (p *tokenProvider) forgetRetiredLocked(retired []byte) {
	if len(retired) == 0 {
		return
	}

	// The text was parsed for the check, so the only possible error is that no root remains.
	remaining, _ := identity.ParseCertificates("", renew.WithRoots(p.current.CAPEM, nil, retired))
	p.current = &identity.Credentials{CertPEM: p.current.CertPEM, KeyPEM: p.current.KeyPEM,
		CAPEM: renew.WithRoots(p.caFile, remaining, nil)}
}

// checkRoots returns an error if the roots of the CA file differ from those of the brokers in a way that will hurt, at
// the latest after a restart. The client cannot mend that, because the file belongs to its platform.
func checkRoots(own []*x509.Certificate, answer *protocol.CertIssued) error {
	const advice = "update the CA file; in Kubernetes, see docs/operations/kubernetes.md#certificates"
	isRetired := func(root *x509.Certificate) bool {
		key := identity.SPKIHash(root)
		return bytes.Contains(answer.Retired, key[:])
	}
	if slices.ContainsFunc(own, isRetired) {
		return errors.New("the CA file has a root that the brokers have retired; " + advice)
	}

	theirs, _ := identity.ParseCertificates("", answer.Roots) // A broker without current revocations sends none.
	for _, root := range theirs {
		if !slices.ContainsFunc(own, root.Equal) {
			return errors.New("the brokers have a root that the CA file lacks; " + advice)
		}
	}
	return nil
}

// readRoots returns the content of CAPEM or CAFile, as text and parsed.
func (o *Options) readRoots() ([]byte, []*x509.Certificate, error) {
	text, name := o.CAPEM, "CAPEM"
	if len(text) == 0 {
		var err error
		if text, err = safefile.ReadFile(o.CAFile); err != nil {
			return nil, nil, fmt.Errorf("%w: read the CA file: %w", ErrOptions, err)
		}
		name = o.CAFile
	}

	roots, err := identity.ParseCertificates(name, text)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrOptions, err)
	}
	return text, roots, nil
}

// exchange sends the token with a certificate signing request. It tries again while the brokers are busy, each time
// over a new connection, which a load balancer may lead to another node.
func (o *Options) exchange(ctx context.Context, roots []*x509.Certificate, csr []byte) (*protocol.CertIssued, error) {
	r := certificateRequest{opts: o, verified: o.VerifyIssuer, config: func(serverName string) *tls.Config {
		return identity.ExchangeConfig(roots, o.TrustDomain, serverName)
	}}

	began := time.Now()
	for wait := (backoff{}); ; {
		token, err := readToken(o.TokenFile)
		if err != nil {
			return nil, fmt.Errorf("%w: read the token file: %w", ErrOptions, err)
		}

		answer, err := r.send(ctx, &protocol.CertRequest{CSR: csr, JWT: token})
		if err == nil {
			return answer, nil
		}

		pause := wait.next()
		if !isBusy(err) || time.Since(began)+pause > exchangePatience || !tick.Pause(ctx, pause) {
			return nil, fmt.Errorf("exchange the token: %w", withContextError(ctx, err))
		}
	}
}

// isBusy reports whether a certificate request may succeed a moment later, without anybody's help.
func isBusy(err error) bool {
	if errors.Is(err, ErrDenied) || errors.Is(err, ErrRevoked) {
		return false
	}

	// ErrTimeout includes a node that lacks the token's key. A node that has reached its limit of handshakes closes the
	// connection without a word.
	causes := []error{ErrOverloaded, ErrNoQuorum, ErrTimeout, io.EOF, syscall.ECONNRESET}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// readToken returns the JWT in a file. It sends no other content, since a wrong name may lead to another secret.
func readToken(name string) ([]byte, error) {
	if err := secret.CheckFile(name); err != nil {
		return nil, err
	}

	file, err := safefile.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	text, err := io.ReadAll(io.LimitReader(file, protocol.JWTBytesMax+1))
	token := bytes.TrimSpace(text)
	switch {
	case err != nil:
		return nil, err
	case len(text) > protocol.JWTBytesMax:
		return nil, fmt.Errorf("%s has more than %d bytes, which is the limit for a token", name, protocol.JWTBytesMax)
	case bytes.Count(token, []byte(".")) != 2 || bytes.ContainsAny(token, " \n\"{"):
		return nil, fmt.Errorf("%s must hold only a JWT, which is three parts with dots between them", name)
	}
	return token, nil
}

// checkTokenFile returns an error if other options conflict with TokenFile.
func (o *Options) checkTokenFile() error {
	hasCertificate := o.CertFile+o.KeyFile != "" || len(o.CertPEM)+len(o.KeyPEM) > 0 || o.Provider != nil

	switch {
	case o.TokenFile == "":
		return nil
	case hasCertificate || o.Renew:
		return fmt.Errorf("%w: with TokenFile the client gets its own certificates; do not also set a certificate, a "+
			"key, Provider or Renew", ErrOptions)
	case o.CAFile == "" && len(o.CAPEM) == 0:
		return fmt.Errorf("%w: TokenFile needs CAFile or CAPEM, to verify the broker before it gets the token", ErrOptions)
	}
	return nil
}

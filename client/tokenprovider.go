package client

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/protocol"
)

// tokenProvider is the identity.Provider and the renew.Exchanger of Options.TokenFile. It writes no file. It asks the
// brokers with the options of one client, and shares the result with the others of the process.
type tokenProvider struct {
	opts    Options
	invalid error // what is wrong with opts
	shared  *tokenState

	// started is set once the shared certificate is known to be for this client's token. The file may have had the token
	// of another identity when an earlier client read it.
	started   atomic.Bool
	exchanged atomic.Bool // this provider has got a certificate itself
}

var _ renew.Exchanger = (*tokenProvider)(nil)

func newTokenProvider(opts Options) *tokenProvider {
	opts, err := opts.withDefaults()
	return &tokenProvider{opts: opts, invalid: err, shared: processTokens.open(&opts)}
}

// String leaves out the file's name, because a program may have put the token itself there.
func (p *tokenProvider) String() string { return "the token file" }

// Watch implements identity.Provider. Only invalid options are a permanent failure: the platform replaces the token,
// and an admin may change the policy.
func (p *tokenProvider) Watch(ctx context.Context, update func(*identity.Credentials, error)) {
	if p.invalid != nil {
		update(nil, p.invalid)
		return
	}

	var mu sync.Mutex // The steps of the loop run at the same time, but the calls of update must not.
	var reported *identity.Credentials
	reportChange := func() {
		mu.Lock()
		defer mu.Unlock()

		newest := p.Credentials()
		if newest != nil && newest != reported {
			reported = newest
			update(newest, nil)
		}
	}
	failed := func(err error) {
		mu.Lock()
		defer mu.Unlock()
		update(nil, err)
	}

	loop := renew.Loop{Interval: p.opts.CheckCAInterval, ReplaceFailed: failed, CheckFailed: failed}
	loop.Due = func() (renew.Due, error) {
		defer reportChange() // Another client may have replaced the certificate.
		return p.Due()
	}
	loop.Replace = func(ctx context.Context) error {
		defer reportChange()
		return p.Replace(ctx)
	}
	loop.Check = func(ctx context.Context) error {
		defer reportChange()
		return p.Check(ctx)
	}
	loop.Run(ctx)
}

// Credentials implements renew.Exchanger.
func (p *tokenProvider) Credentials() *identity.Credentials {
	if !p.started.Load() {
		return nil
	}
	return p.shared.held.Load().credentials
}

// Due implements renew.Exchanger.
func (p *tokenProvider) Due() (renew.Due, error) {
	if !p.started.Load() {
		return renew.Due{Invalid: true}, nil
	}
	return p.shared.held.Load().due(), nil
}

// Replace implements renew.Exchanger.
func (p *tokenProvider) Replace(ctx context.Context) error {
	if p.invalid != nil {
		return p.invalid
	}

	s := p.shared
	earlierFailure := s.failure.Load()
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return fmt.Errorf("exchange the token: %w", contextError(ctx))
	}

	if _, err := s.reloadRootsLocked(&p.opts); err != nil {
		return err
	}

	held := s.held.Load()
	if held != nil && !p.started.Load() {
		token, err := readToken(&s.tokenFile, p.opts.TokenFile)
		if err != nil {
			return err
		}
		p.started.Store(bytes.Equal(token, held.token) && !held.due().Invalid)
	}
	if p.started.Load() && held.due().In > 0 {
		return nil
	}

	// During an outage, the clients that have waited would otherwise run into their timeouts one after the other.
	if failure := s.failure.Load(); failure != earlierFailure {
		return *failure
	}
	return p.exchangeLocked(ctx)
}

// Check implements renew.Exchanger. It reads the CA file anew, and replaces the certificate if the brokers advise that.
func (p *tokenProvider) Check(ctx context.Context) error {
	if !p.started.Load() {
		return nil
	}

	s := p.shared
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	default:
		return renew.ErrBusy
	}

	roots, err := s.reloadRootsLocked(&p.opts)
	if err != nil {
		return err
	}

	// One check serves all clients of the process.
	if time.Since(s.checked) < p.opts.CheckCAInterval/2 {
		return s.rootsWarning
	}

	// A broker refuses a certificate whose CA was retired, for example. The token may still be worth a new one.
	answer, err := p.opts.checkExchanged(ctx, s.held.Load().credentials)
	_, refused := errors.AsType[*RefusedError](err)
	if err != nil && (!refused || isBusy(err)) {
		return fmt.Errorf("check for a new CA: %w", err)
	}
	if err != nil || answer.Renew {
		return p.exchangeLocked(ctx)
	}

	s.forgetRetiredLocked(answer.Retired)
	s.checked = time.Now()
	s.rootsWarning = checkRoots(roots, answer)
	return s.rootsWarning
}

// exchangeLocked replaces the certificate, and trusts its roots besides those of the CA file. An admin may retire the
// old root as soon as all certificates are from the new one, and the platform may update the file only minutes later.
func (p *tokenProvider) exchangeLocked(ctx context.Context) error {
	s := p.shared
	trustedPEM := s.caPEM
	if held := s.held.Load(); held != nil {
		trustedPEM = held.credentials.CAPEM
	}

	trusted, err := identity.ParseCertificates("the roots", trustedPEM)
	if err != nil {
		return err
	}

	var answer *protocol.CertIssued
	var token []byte
	chainPEM, keyPEM, err := renew.InMemory(func(csr []byte) (chain []byte, err error) {
		answer, token, err = p.opts.exchange(ctx, &s.tokenFile, trusted, csr)
		if err != nil {
			return nil, err
		}
		return answer.Chain, nil
	})
	if err != nil {
		if ctx.Err() == nil { // The deadline of one client says nothing about the others.
			s.failure.Store(&err)
		}
		return err
	}

	chain, err := identity.ParseCertificates("the broker's response", chainPEM)
	if err != nil {
		return err
	}

	roots, _ := identity.ParseCertificates("", answer.Roots) // A broker without current revocations sends none.
	credentials := &identity.Credentials{CertPEM: chainPEM, KeyPEM: keyPEM, CAPEM: renew.WithRoots(s.caPEM, roots, nil)}
	s.held.Store(&tokenCertificate{credentials: credentials, leaf: chain[0], token: token, received: time.Now()})
	s.checked = time.Now()
	p.started.Store(true)
	p.exchanged.Store(true)
	return renew.CheckClock(chain[0])
}

// dial implements Dial for Options.TokenFile.
func (p *tokenProvider) dial(ctx context.Context, first *firstRecord) (*Client, error) {
	c, err := p.dialWithSharedCertificate(ctx, first)
	if !blamesCredentials(err) || !p.started.Load() || p.exchanged.Load() {
		return c, err
	}

	// An earlier client's certificate may have ended with its rule or its CA, while the token is still worth another.
	p.started.Store(false)
	return p.dialWithSharedCertificate(ctx, first)
}

func (p *tokenProvider) dialWithSharedCertificate(ctx context.Context, first *firstRecord) (*Client, error) {
	// The exchange comes first, because its errors are the brokers', and no mistake in the options.
	exchangeErr := p.Replace(ctx)
	if !p.started.Load() {
		return nil, exchangeErr
	}

	// Short-lived clients are closed before their first check. If this one fails, the connection tells what matters.
	checking, cancel := splitDeadline(ctx, 2)
	_ = p.Check(checking)
	cancel()

	presented := p.shared.held.Load()
	c, err := dialAs(ctx, p.opts, p.identity(), first)
	if blamesCredentials(err) {
		presented.refused.Store(true)
	}
	if err == nil && exchangeErr != nil {
		c.tokenFailed(exchangeErr)
	}
	return c, err
}

// blamesCredentials reports whether a Dial that has failed might work with another certificate and its roots.
func blamesCredentials(err error) bool {
	if _, mayBeStored := errors.AsType[*UnknownOutcomeError](err); mayBeStored {
		return false // Another attempt would repeat the record of DialPublish.
	}

	_, failedTLS := errors.AsType[*TLSError](err)
	return failedTLS || refusesCertificate(err) || isPermanent(err)
}

func (p *tokenProvider) identity() identity.ClientOptions {
	return identity.ClientOptions{Provider: p, ServerName: p.opts.ServerName, TrustDomain: p.opts.TrustDomain}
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

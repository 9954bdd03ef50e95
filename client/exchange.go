package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/secret"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// exchangePatience is how long an exchange is repeated while the brokers are busy. It covers an election, and the pause
// between two of a node's attempts to fetch keys.
const exchangePatience = 25 * time.Second

// exchange sends the token with a certificate signing request, and returns the token that was accepted. It tries again
// while the brokers are busy, each time over a new connection, which a load balancer may lead to another node.
func (o *Options) exchange(ctx context.Context, tokenFile *inputFile, roots []*x509.Certificate,
	csr []byte) (*protocol.CertIssued, []byte, error) {
	r := certificateRequest{opts: o, verified: o.VerifyIssuer, config: func(serverName string) *tls.Config {
		return identity.ExchangeConfig(roots, o.TrustDomain, serverName)
	}}

	began := time.Now()
	for wait := (backoff{}); ; {
		token, err := readToken(tokenFile, o.TokenFile)
		if err != nil {
			return nil, nil, err
		}

		answer, err := r.send(ctx, &protocol.CertRequest{CSR: csr, JWT: token})
		if err == nil {
			return answer, token, nil
		}

		pause := wait.next()
		if !isBusy(err) || time.Since(began)+pause > exchangePatience || !tick.Pause(ctx, pause) {
			return nil, nil, fmt.Errorf("exchange the token: %w", withContextError(ctx, err))
		}
	}
}

// checkExchanged asks a broker whether the certificate of an exchange should be replaced, and which roots are retired.
func (o *Options) checkExchanged(ctx context.Context, held *identity.Credentials) (*protocol.CertIssued, error) {
	roots, err := identity.ParseCertificates("the roots", held.CAPEM)
	if err != nil {
		return nil, err
	}

	source, err := identity.OpenClient(identity.ClientOptions{CertPEM: held.CertPEM, KeyPEM: held.KeyPEM,
		CAPEM: held.CAPEM, ServerName: o.ServerName, TrustDomain: o.TrustDomain})
	if err != nil {
		return nil, err
	}

	r := certificateRequest{opts: o, config: source.RenewalConfig, verified: o.VerifyIssuer}
	return r.send(ctx, &protocol.CertRequest{Roots: renew.RootKeys(roots)})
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
func readToken(file *inputFile, name string) ([]byte, error) {
	invalid := func(err error) error { return fmt.Errorf("%w: read the token file: %w", ErrOptions, err) }
	if err := secret.CheckFile(name); err != nil {
		return nil, invalid(err)
	}

	text, err := file.read(name, protocol.JWTBytesMax)
	if err != nil {
		return nil, invalid(err)
	}

	token := bytes.TrimSpace(text)
	if bytes.Count(token, []byte(".")) != 2 || bytes.ContainsAny(token, " \n\"{") {
		return nil, invalid(fmt.Errorf("%s must hold only a JWT, which is three parts with dots between them", name))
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

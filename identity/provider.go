package identity

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"sync/atomic"
	"time"
)

// Credentials are a certificate with its intermediates, its private key, and the trusted roots.
type Credentials struct{ CertPEM, KeyPEM, CAPEM []byte }

// Provider supplies credentials in place of files. Package workload has one for the SPIFFE Workload API. The same rules
// apply to them as to files.
type Provider interface {
	// Watch calls update with the current credentials, and again for each change or failure, one call at a time. It
	// returns when ctx ends, or after it has reported a failure that is permanent.
	Watch(ctx context.Context, update func(*Credentials, error))

	// String names the provider in errors.
	String() string
}

// providerTimeout limits the wait for the first credentials.
const providerTimeout = 30 * time.Second

// providerState holds the latest credentials of a provider. It is nil if there is no provider.
type providerState struct {
	from   Provider
	latest atomic.Pointer[Credentials]
}

// openProvider waits for the first credentials of a provider, if there is one.
func openProvider(ctx context.Context, from Provider, hasFiles bool) (*providerState, error) {
	if from == nil {
		return nil, nil
	}
	if hasFiles {
		return nil, fmt.Errorf("%v provides certificate, key and CA certificates; do not set them as well", from)
	}

	ctx, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()

	// The provider's first report, good or bad, ends the watch. Without one, the timeout error remains.
	p := &providerState{from: from}
	err := fmt.Errorf("%v: no certificate within %v; check its log", from, providerTimeout)
	p.watch(ctx, func(first error) {
		err = first
		cancel()
	})
	return p, err
}

// watch calls changed after each update or failure, until ctx ends.
func (p *providerState) watch(ctx context.Context, changed func(error)) {
	p.from.Watch(ctx, func(c *Credentials, err error) {
		switch {
		case ctx.Err() != nil: // the watch is over, so ignore the report
		case err != nil:
			changed(fmt.Errorf("%v: %w", p.from, err))
		default:
			p.latest.Store(c)
			changed(nil)
		}
	})
}

// follow calls reload after each update, until ctx ends. report gets the result of each reload, and each failure of the
// provider. Without a provider, follow returns at once.
func (p *providerState) follow(ctx context.Context, reload func() error, report func(error)) {
	if p == nil {
		return
	}
	p.watch(ctx, func(err error) {
		if err == nil {
			err = reload()
		}
		report(err)
	})
}

// name returns what errors call the origin of a certificate or key: the provider, the file, or "PEM text".
func (p *providerState) name(file string) string {
	if p != nil {
		return p.from.String()
	}
	return cmp.Or(file, "PEM text")
}

// pair returns the node's certificate and key.
func (o *Options) pair() (*tls.Certificate, error) {
	if o.provided == nil {
		return loadPair(o.CertFile, o.KeyFile, o.AnyKeyMode)
	}
	c := o.provided.latest.Load()
	return parsePair(o.Provider.String(), c.CertPEM, o.Provider.String(), c.KeyPEM)
}

// rootsPEM returns the roots that the node trusts.
func (o *Options) rootsPEM() ([]byte, error) {
	if o.provided == nil {
		return readFile(o.CAFile)
	}
	return o.provided.latest.Load().CAPEM, nil
}

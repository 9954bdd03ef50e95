package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// API returns the provider for an address such as unix:///run/spire/agent.sock, or nil if the address is empty.
func API(address string) identity.Provider {
	if address == "" {
		return nil
	}
	return api(address)
}

// CheckAddress reports whether an address has the right form.
func CheckAddress(address string) error {
	if err := workloadapi.ValidateAddress(address); err != nil {
		return fmt.Errorf("%w; write an address such as unix:///run/spire/agent.sock", err)
	}
	return nil
}

// api is the address of a Workload API.
type api string

func (a api) String() string { return "the Workload API at " + string(a) }

// retryPause is the pause before watching again after go-spiffe has given up. No answer of the agent may stop a process
// from following its certificates for good.
const retryPause = 5 * time.Second

func (a api) Watch(ctx context.Context, update func(*identity.Credentials, error)) {
	c, err := workloadapi.New(ctx, workloadapi.WithAddr(string(a)))
	if err != nil {
		update(nil, cmp.Or(CheckAddress(string(a)), err))
		return
	}
	defer c.Close()

	for ctx.Err() == nil {
		_ = c.WatchX509Context(ctx, watcher(update)) // the watcher got the error
		tick.Pause(ctx, retryPause)
	}
}

// watcher passes on what go-spiffe reports.
type watcher func(*identity.Credentials, error)

func (w watcher) OnX509ContextUpdate(c *workloadapi.X509Context) { w(credentials(c)) }

func (w watcher) OnX509ContextWatchError(err error) {
	w(nil, fmt.Errorf("%w; check that the agent runs and has an entry for this process", err))
}

func credentials(c *workloadapi.X509Context) (*identity.Credentials, error) {
	svid := c.DefaultSVID()
	bundle, err := c.Bundles.GetX509BundleForTrustDomain(svid.ID.TrustDomain())
	if err != nil {
		return nil, err
	}

	cert, key, svidErr := svid.Marshal()
	roots, bundleErr := bundle.Marshal()
	return &identity.Credentials{CertPEM: cert, KeyPEM: key, CAPEM: roots}, errors.Join(svidErr, bundleErr)
}

package issuer

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/protocol"
)

// switchTime is what a holder may need after a check to get its next certificate, and for its program to load that.
const switchTime = 15 * time.Second

// caLeases tell `waxwing pki retire` about certificates that the cluster has not recorded, and whose holders may be
// idle. Each request of such a holder is a lease on the certificate's CA until the holder's next check. Only the latest
// end matters, so the memory does not grow with the holders, and they may ask another node each time.
type caLeases struct {
	mu      sync.Mutex
	ca      []byte    // Guarded by mu. The subject of the CA that the node issues from.
	current time.Time // Guarded by mu. When the leases on that CA end.
	former  time.Time // Guarded by mu. When those on all others end.
}

// followLocked notices that the node has a new CA.
func (l *caLeases) followLocked(config *Config) {
	subject := config.CA.Issuer().RawSubject
	if bytes.Equal(subject, l.ca) {
		return
	}

	l.ca = subject
	l.former = later(l.former, l.current)
	l.current = time.Time{}
}

// extend notes a lease on the CA with this subject.
func (l *caLeases) extend(config *Config, subject []byte, end time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.followLocked(config)
	if bytes.Equal(subject, l.ca) {
		l.current = later(l.current, end)
	} else {
		l.former = later(l.former, end)
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// noteHolder notes that the sender of a request may use an unrecorded certificate until its next check. isUrged means
// that it was told to replace the certificate; if that fails, it soon checks again.
func (i *Issuer) noteHolder(leaf *x509.Certificate, m *protocol.CertRequest, isUrged bool) {
	left := max(time.Until(leaf.NotAfter), 0)
	intervalMs := cmp.Or(m.CheckIntervalMs, uint64(renew.WatchInterval.Milliseconds()))
	interval := time.Duration(min(intervalMs, uint64(left.Milliseconds()))) * time.Millisecond
	if isUrged {
		interval = min(interval, renew.RetryMax)
	}

	i.leases.extend(i.options.Config(), leaf.RawIssuer, time.Now().Add(min(interval+switchTime, left)))
}

// assumeHolders stands in for the leases that a restart has lost, until the holders have had time for a check.
func (i *Issuer) assumeHolders() {
	config := i.options.Config()
	if len(config.CA.Former()) > 0 {
		i.leases.extend(config, nil, time.Now().Add(renew.WatchInterval+switchTime))
	}
}

// OldCAInUse returns for how much longer clients may hold unrecorded certificates of another CA than the one that this
// node issues from. It is zero if the node knows of none.
func (i *Issuer) OldCAInUse() time.Duration {
	l := &i.leases
	l.mu.Lock()
	defer l.mu.Unlock()

	l.followLocked(i.options.Config())
	return max(time.Until(l.former), 0)
}

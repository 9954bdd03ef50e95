package session

import (
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// expiryWarning is how long before its expiry a connection gets a warning.
const expiryWarning = 5 * time.Minute

// expiry is when a connection ends because its certificate expires, or becomes too old for the policy.
type expiry struct {
	mu sync.Mutex
	// Guarded by mu.
	at      time.Time
	warned  time.Time   // the value of at that the client was warned of
	timer   *time.Timer // for the warning, then for the end
	stopped bool
}

// EnforceRequirements ends the connections that a new policy does not accept, and refuses such connections from now on.
// It runs before the policy is in force, so that they never get its rights.
func (n *Node) EnforceRequirements(p *policy.Policy) {
	n.admission.Store(p)
	for _, c := range n.Callers() {
		c.Lifetime.enforceRequirements()
	}
}

func (l *Lifetime) enforceRequirements() {
	if fail := l.scheduleExpiry(); fail != nil {
		l.refuse(fail, fail.Code().String(), fail.Text())
	}
}

// scheduleExpiry sets the timer of a connection, and sends the warning if it is due. It fails if the connection must
// end now. It runs at admission, for each new policy, and when the timer fires.
func (l *Lifetime) scheduleExpiry() *apierror.Error {
	c := l.caller
	e := &l.expiry

	e.mu.Lock()
	defer e.mu.Unlock()

	if e.stopped {
		return nil
	}

	at, fail := ValidUntil(c.Node.admission.Load(), &c.Peer)
	if fail != nil {
		return fail
	}

	// One timer serves twice. It first fires when the warning is due, and then at the expiry, when ValidUntil fails. A new
	// policy can move the expiry, and only then is the client warned again.
	e.at = at
	wait := time.Until(at)
	if wait > expiryWarning {
		wait -= expiryWarning
	} else if !e.warned.Equal(at) {
		e.warned = at
		c.Output.Push(&protocol.Event{Type: protocol.EventExpiring, Value: uint64(at.UnixMilli()),
			Text: "the certificate of this connection expires soon; renew it and reconnect"}, 0)
	}

	if e.timer != nil {
		e.timer.Stop()
	}

	e.timer = time.AfterFunc(wait, l.enforceRequirements)
	return nil
}

// ExpiresMs is when the session of an admitted caller ends at the latest, in Unix milliseconds.
func (l *Lifetime) ExpiresMs() int64 {
	e := &l.expiry
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.at.UnixMilli()
}

// stop releases the timer of a connection that has ended.
func (e *expiry) stop() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.stopped = true
	if e.timer != nil {
		e.timer.Stop()
	}
}

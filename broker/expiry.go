package broker

import (
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/broker/session"
	"github.com/waxwing-mq/waxwing/policy"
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

// enforceRequirements ends the connections that a new policy does not accept, and refuses such connections from now on.
// It runs before the policy is in force, so that they never get its rights.
func (s *Server) enforceRequirements(p *policy.Policy) {
	s.admission.Store(p)
	s.eachConn((*conn).enforceRequirements)
}

func (c *conn) enforceRequirements() {
	if fail := c.scheduleExpiry(); fail != nil {
		c.s.node.Logger.Warn("connection ended", "identity", c.peer.Principal, "remote", c.caller.RemoteAddr,
			"reason", fail.Code.String(), "detail", fail.Text)
		c.finish(fail)
	}
}

// scheduleExpiry sets the timer of a connection, and sends the warning if it is due. It fails if the connection must
// end now.
func (c *conn) scheduleExpiry() *request.Error {
	e := &c.expiry
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.stopped {
		return nil
	}
	at, fail := session.ValidUntil(c.s.admission.Load(), &c.peer)
	if fail != nil {
		return fail
	}
	e.at = at
	wait := time.Until(at)
	if wait > expiryWarning {
		wait -= expiryWarning
	} else if !e.warned.Equal(at) {
		e.warned = at
		c.out.Push(&protocol.Event{Type: protocol.EventExpiring, Value: uint64(at.UnixMilli()),
			Text: "the certificate of this connection expires soon; renew it and reconnect"}, 0)
	}
	if e.timer != nil {
		e.timer.Stop()
	}
	e.timer = time.AfterFunc(wait, c.enforceRequirements)
	return nil
}

func (e *expiry) unixMilli() int64 {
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

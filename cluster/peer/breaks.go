package peer

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// A link keeps breaking if it has broken breakingCount times within breakingPeriod. A restart of a node breaks it once.
// The alert WaxwingPeerLinkBreaks has the same period.
const (
	breakingCount  = 5
	breakingPeriod = 5 * time.Minute
)

// expirySlack is how much earlier the other node may see a certificate expire, because its clock is ahead.
const expirySlack = 2 * time.Second

// lastingPurposes are those of the links that carry the work of clients, and that stay open while both nodes run.
var lastingPurposes = []protocol.PeerPurpose{protocol.PeerForward, protocol.PeerGroup, protocol.PeerRequest}

// linkName identifies a link across its connections.
type linkName struct {
	node     string
	purpose  protocol.PeerPurpose
	accepted bool
}

func (n linkName) String() string {
	if n.accepted {
		return fmt.Sprintf("%v link from %s", n.purpose, n.node)
	}
	return fmt.Sprintf("%v link to %s", n.purpose, n.node)
}

// recentBreaks are the last breaks of a link.
type recentBreaks struct {
	times [breakingCount]time.Time // the oldest first
	cause error                    // why the link broke the last time
}

// noteBreak records that a link has ended by accident.
func (l *Links) noteBreak(c *Conn, cause error) {
	l.metrics.breaks.WithLabelValues(c.key.Purpose.String()).Inc()

	l.mu.Lock()
	defer l.mu.Unlock()
	name := linkName{node: c.Node(), purpose: c.key.Purpose, accepted: c.accepted}
	recent := l.breaks[name]
	copy(recent.times[:], recent.times[1:])
	recent.times[breakingCount-1] = time.Now()
	recent.cause = cause
	l.breaks[name] = recent
}

// Breaking describes the links that keep breaking, for people. It is empty if none does.
func (l *Links) Breaking() string {
	l.mu.Lock()
	defer l.mu.Unlock()

	var problems []string
	for name, recent := range l.breaks {
		if time.Since(recent.times[0]) < breakingPeriod {
			cause := identity.Printable(recent.cause.Error(), 256)
			problems = append(problems, fmt.Sprintf("its %v keeps breaking: %s", name, cause))
		}
	}

	slices.Sort(problems)
	return strings.Join(problems, "; ")
}

// noteRefusedMessage counts and logs a message that a link could not send.
func (l *Links) noteRefusedMessage(c *Conn, cause error) {
	purpose := c.key.Purpose.String()
	l.metrics.refusedMessages.WithLabelValues(purpose).Inc()
	if l.warnings.Allow() {
		l.log.Error("a message between nodes was refused; if all nodes run the same release, report this bug",
			"peer", c.Node(), "purpose", purpose, "error", cause)
	}
}

package session

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

// Limits of recentRefusals.
const (
	refusalAgeMax        = 10 * time.Minute
	refusalsPerIdentity  = 8
	refusedIdentitiesMax = 4096 // With more identities than this, all are forgotten.
	refusalBytesMax      = 512
)

// recentRefusals remembers why Kafka clients were refused, because most of them do not show the reason.
type recentRefusals struct {
	mu          sync.Mutex
	byPrincipal map[identity.Principal][]refusal // Guarded by mu. The oldest first.
}

type refusal struct {
	at     time.Time
	policy uint64
	text   string
}

// noteRefusal remembers a refusal for RecentRefusals, if the peer has finished a handshake on the Kafka port.
func (n *Node) noteRefusal(peer *identity.Peer, text string) {
	if peer.Port() != identity.KafkaPort {
		return
	}

	text = identity.Printable(text, refusalBytesMax)
	r := &n.refusals

	r.mu.Lock()
	defer r.mu.Unlock()

	if r.byPrincipal == nil || len(r.byPrincipal) >= refusedIdentitiesMax {
		r.byPrincipal = map[identity.Principal][]refusal{}
	}

	// A repeated refusal replaces its earlier copy, so that a client that retries does not push out the others.
	list := slices.DeleteFunc(r.byPrincipal[peer.Principal], func(old refusal) bool { return old.text == text })
	if len(list) == refusalsPerIdentity {
		list = slices.Delete(list, 0, 1)
	}
	r.byPrincipal[peer.Principal] = append(list, refusal{time.Now(), n.Authority.Policy().Version(), text})
}

// RecentRefusals returns the last refusals of the identity under the current policy, each with its age.
func (a *Access) RecentRefusals() (lines []string) {
	n := a.caller.Node
	n.refusals.mu.Lock()
	defer n.refusals.mu.Unlock()
	for _, r := range n.refusals.byPrincipal[a.Peer.Principal] {
		if age := time.Since(r.at); age < refusalAgeMax && r.policy == n.Authority.Policy().Version() {
			lines = append(lines, fmt.Sprintf("%v ago: %s", age.Round(time.Second), r.text))
		}
	}
	return lines
}

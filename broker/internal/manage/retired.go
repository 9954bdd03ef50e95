package manage

import (
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/protocol"
)

// revokedIssuers says for the names of CAs whether their keys are revoked. The log knows only the name of a
// certificate's issuer, and a revocation only its key. The result is for display, and decides about no connection.
func revokedIssuers(n *session.Node, view *state.View) map[string]bool {
	revoked := map[string]bool{}
	for _, r := range view.Revocations() {
		name, retired := strings.CutPrefix(r.Reason, ca.RetiredPrefix)
		if retired && r.Kind == protocol.RevokeSPKI {
			revoked[name] = true
		}
	}

	// A reason is free text, so it does not count for a CA whose certificate this node has.
	known := n.Identity.Chain()[1:]
	if n.Issuer != nil {
		known = slices.Concat(known, n.Issuer.KnownCAs())
	}
	for _, c := range known {
		revoked[c.Subject.String()] = n.Identity.KeyRevoked(identity.SPKIHash(c))
	}
	return revoked
}

package manage

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// oversees reports whether a subject may see the tokens and certificates of an identity, and remove its tokens.
func oversees(s *policy.Subject, principal string) bool {
	return s.Has(policy.Admin).Allow || s.DecideIssue(principal).Allow
}

// ListTokens returns the tokens that are neither used, removed nor expired, one page at a time.
func ListTokens(c *session.Caller, m *protocol.TokenList) (protocol.Message, *apierror.Error) {
	answer := &protocol.Tokens{}
	subject := c.Subject()
	page := pageSize{}
	for t := range c.Node.Replica.View().Tokens(m.From, c.Node.Replica.LogTimeMs()) {
		if !oversees(subject, t.Principal) {
			continue
		}
		if !page.add(t.Principal, t.Creator.Principal) {
			answer.Next = t.ID()
			break
		}
		answer.Entries = append(answer.Entries, pendingToken(t))
	}

	return answer, nil
}

func pendingToken(t *certstate.Token) protocol.PendingToken {
	return protocol.PendingToken{ID: t.ID(), Identity: t.Principal, Expires: codec.TimeOf(t.ExpiresMs),
		By: t.Creator.Principal, BySerial: t.Creator.Serial, At: codec.TimeOf(t.CreatedMs)}
}

// RemoveToken makes a token unusable.
func RemoveToken(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.TokenRemove) (protocol.Message, *apierror.Error) {
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail
	}

	t := c.Node.Replica.View().Token(m.ID)
	switch {
	case t == nil || !oversees(c.Subject(), t.Principal):
		return nil, apierror.Rejected(protocol.CodeNotFound, "you can see no token with this ID; see: waxwing token ls")
	case t.Used:
		return nil, apierror.Rejected(protocol.CodeConflict, certstate.UsedToken)
	case t.Removed:
		return &protocol.OK{Applied: c.Node.Replica.View().Applied()}, nil
	}

	_, index, fail := c.Do(auth, state.Encode(&certstate.RemoveToken{Hash: t.Hash, By: string(c.Peer.Principal)}))
	if fail != nil {
		return nil, fail
	}
	return &protocol.OK{Applied: index}, nil
}

package manage

import (
	"encoding/hex"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/lineage"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Revoke adds or removes an entry of the revocation list.
func Revoke(c *session.Caller, j cluster.AuthVersion, m *protocol.Revoke) (protocol.Message, *request.Error) {
	e := m.Entry
	kind, value, err := e.Target()
	if err != nil {
		return nil, request.Invalid("%v", err)
	}
	entry := state.Revocation{Kind: kind, Value: value, Issuer: e.Issuer, Reason: e.Reason}
	self := func(r state.Revocation) bool { return isSelf(c, &r) }
	if !m.Remove && !m.Force && slices.ContainsFunc(append(c.Node.Replica.View().RevokedWith(&entry), entry), self) {
		return nil, request.Rejected(protocol.CodeLockout,
			"this would revoke the certificate of this connection; use force to do it nevertheless")
	}
	cmd := state.Encode(&state.Revoke{Remove: m.Remove, By: string(c.Peer.Principal), Entry: entry})
	before := c.Node.Replica.View().RevocationVersion()
	r, index, fail := c.Do(j, cmd)
	if fail != nil {
		if fail.Code() == protocol.CodeLimit {
			fail = fail.WithLimit("revocations")
		}
		return nil, fail
	}
	what := "revocation list changed"
	if r.RevocationVersion == before { // the entry existed already, or there was none to remove
		what = "revocation list unchanged"
	}
	c.Node.Logger.Info(what, "removed", m.Remove, "value", session.Printable(value), "issuer",
		session.Printable(e.Issuer), "reason", session.Printable(e.Reason), "by", c.Peer.Principal)
	c.Node.Authority.Sync()
	answer := &protocol.Revoked{Applied: index, Seen: true}
	if !m.Remove {
		answer.Seen, answer.Silent = c.Node.Seen(c.Context(), &e)
	}
	return answer, nil
}

// isSelf reports whether an entry names the caller.
func isSelf(c *session.Caller, e *state.Revocation) bool {
	switch e.Kind {
	case protocol.RevokeIdentity:
		return e.Value == string(c.Peer.Principal)
	case protocol.RevokeSPKI:
		return e.Value == hex.EncodeToString(c.Peer.SPKI[:])
	case protocol.RevokeSerial:
		return lineage.ID(e.Value) == lineage.ID(c.Peer.Serial) && e.Issuer == c.Peer.Issuer
	}
	return false
}

// Limits of one page of a list, so that it fits into a frame.
const (
	pageEntriesMax = 1000
	pageBytesMax   = 512 << 10
)

// ListRevocations returns the revocation list, one page at a time.
func ListRevocations(c *session.Caller, m *protocol.RevokeList) (protocol.Message, *request.Error) {
	answer, bytes := &protocol.Revocations{}, 0
	list := c.Node.Replica.View().Revocations()
	for _, r := range list[min(int(m.Skip), len(list)):] {
		if len(answer.Entries) == pageEntriesMax || bytes > pageBytesMax {
			answer.More = true
			break
		}
		bytes += 64 + len(r.Value) + len(r.Issuer) + len(r.Reason) + len(r.By)
		answer.Entries = append(answer.Entries, r.Entry())
	}
	return answer, nil
}

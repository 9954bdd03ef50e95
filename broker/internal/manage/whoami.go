package manage

import (
	"encoding/hex"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
)

// rightsMax is the maximum number of rights in one answer.
const rightsMax = 2_000

// WhoAmI returns the identity and the rights of the caller, and the properties of its connection.
func WhoAmI(c *session.Caller, _ *protocol.WhoAmI) (protocol.Message, *apierror.Error) {
	p := &c.Peer
	m := &protocol.Identity{
		TrustDomain: c.Node.Identity.TrustDomain(),
		Principal:   string(p.Principal), Serial: p.Serial, Issuer: p.Issuer, SPKI: hex.EncodeToString(p.SPKI[:]),
		NotAfter:   p.NotAfter,
		TLSVersion: p.TLSVersion, Cipher: p.Cipher, Group: p.Group, PostQuantum: p.PostQuantum, Resumed: p.Resumed,
		PolicyVersion: c.Node.Authority.Policy().Version(), Node: c.Node.ID, RemoteAddr: c.RemoteAddr,
		Require: c.Subject().Requirements().List(),
	}

	for _, r := range c.Subject().Rights() {
		if len(m.Rights) == rightsMax {
			break
		}
		m.Rights = append(m.Rights, protocol.Right{Allow: r.Allow, Verb: r.Verb.String(), Pattern: r.Pattern,
			Rule: r.Rule, Line: uint64(r.Line)})
	}
	return m, nil
}

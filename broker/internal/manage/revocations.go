package manage

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/dname"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Revoke adds or removes an entry of the revocation list. Before it adds one, it asks all nodes for the effect. Unless
// it is forced, it refuses an entry that would lock out the caller or leave the cluster without a majority. A dry run
// only reports the effect.
func Revoke(c *session.Caller, auth cluster.AuthVersion, m *protocol.Revoke) (protocol.Message, *apierror.Error) {
	entry, err := certstate.RevocationOf(&m.Entry)
	sinceMs := max(m.Since.UnixMilli(), 0)
	switch {
	case err != nil:
		return nil, apierror.Invalid("%v", err)
	case !m.Remove && m.Entry.Identity != "" && !strings.Contains(m.Entry.Identity, ":"):
		return nil, apierror.Invalid("give the identity in full, such as %.300q",
			"spiffe://"+c.Node.Identity.TrustDomain()+"/client/"+m.Entry.Identity)
	case m.Remove && (m.Descendants || m.DryRun):
		return nil, apierror.Invalid("entries are removed one at a time, and without a dry run")
	case !m.Since.IsZero() && (!m.Descendants || time.Until(m.Since) > 0):
		return nil, apierror.Invalid("since must be in the past, and needs descendants")
	}

	// Removing an entry cannot lock anybody out.
	if m.Remove {
		index, fail := changeRevocations(c, auth, m, asListed(c.Node.Replica.View(), entry), 0)
		if fail != nil {
			return nil, fail
		}
		return &protocol.Revoked{Applied: index, Seen: true}, nil
	}

	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail
	}

	if fail := resolveTarget(c, &entry, m.Force); fail != nil {
		return nil, fail
	}

	before := c.Node.Replica.View()
	voters := c.Node.Replica.Voters()
	request := &protocol.PeerSeen{Entry: entry.Entry(), Descendants: m.Descendants, Since: m.Since}

	// Each call of next adds the reply of another node to answer. It returns false when none is left.
	answer, next := c.Node.Seen(c.Context(), request)
	answer.CutsCaller = c.Node.Authority.CutsOff(request, &c.Peer)

	// Collect answers only until the revocation is known to be safe, so that a node that hangs does not delay it.
	for answer.CutsCaller || !leavesMajority(voters, answer) {
		if !next() {
			break
		}
	}

	var fail *apierror.Error
	if !m.Force && !m.DryRun {
		fail = checkLockout(c, voters, answer)
	}
	if fail == nil && !m.DryRun {
		answer.Applied, fail = changeRevocations(c, auth, m, entry, sinceMs)
	}

	// The revocation is decided. Now wait for the remaining nodes, to complete the answer.
	for next() {
	}

	if fail != nil {
		return nil, fail
	}

	answer.Named = entry.Kind == protocol.RevokeIdentity && isNamed(c.Node, before, entry.Value)
	if chains := before.ChainsNamed(&entry); len(chains) > 0 {
		answer.Issued = uint32(len(chains))
		answer.Identity = chains[0][0].Principal
	}
	return withDescendants(answer, before, c.Node.Replica.View(), &entry, sinceMs), nil
}

// isNamed reports whether the policy or the state has exactly this identity, which is then not misspelled. A binding
// with wildcards proves nothing, because it matches misspelled names too.
func isNamed(n *session.Node, view *state.View, who string) bool {
	isMember := func(m memberstate.Member) bool { return identity.BrokerID(n.Identity.TrustDomain(), m.Node) == who }
	if n.Authority.Policy().Binds(who) || slices.ContainsFunc(view.Members(), isMember) {
		return true
	}

	for t := range view.Tokens("", n.Replica.LogTimeMs()) {
		if t.Principal == who {
			return true
		}
	}
	return view.HasScheduled(who)
}

// resolveTarget refuses an entry that would revoke nobody, and writes its issuer as certificates do. With force, it
// only needs to be well-formed, because the settings of the nodes may change.
func resolveTarget(c *session.Caller, entry *certstate.Revocation, force bool) *apierror.Error {
	target := entry.Entry()
	if err := identity.CheckRevocable(target.Identity, target.Issuer); err != nil {
		return apierror.Invalid("%v", err)
	}

	var doubt error
	if target.Identity != "" {
		doubt = c.Node.Identity.CheckAssignable(target.Identity)
	}
	if target.Issuer != "" {
		answer, next := c.Node.Seen(c.Context(), &protocol.PeerSeen{Entry: target})
		for answer.Issuer == "" && next() {
			// One node that knows the issuer is enough, so a node that hangs delays nothing then.
		}

		entry.Issuer = cmp.Or(answer.Issuer, entry.Issuer)
		if answer.Issuer == "" {
			doubt = errors.New("no node has this issuer in its files, or has seen it since it started " +
				"('waxwing cert inspect' shows the exact name)")
		}
	}

	if doubt == nil || force {
		return nil
	}
	return apierror.Invalid("%.300q: %v; nothing was revoked; correct it, or use --force to add it nevertheless",
		target.Identity+target.Issuer, doubt)
}

// asListed returns an entry with its issuer in the notation that the list has.
func asListed(view *state.View, entry certstate.Revocation) certstate.Revocation {
	given := entry.Issuer
	if given == "" {
		return entry
	}

	for r := range view.RevocationList().All() {
		if r.Kind == entry.Kind && r.Value == entry.Value && dname.Key(r.Issuer) == dname.Key(given) {
			entry.Issuer = r.Issuer
			if r.Issuer == given {
				break
			}
		}
	}
	return entry
}

// changeRevocations commits the change that m asks for, and puts the new list in force on this node.
func changeRevocations(c *session.Caller, auth cluster.AuthVersion, m *protocol.Revoke, entry certstate.Revocation,
	sinceMs int64) (index uint64, fail *apierror.Error) {
	entry.AtMs = time.Now().UnixMilli()
	revoke := certstate.Revoke{Remove: m.Remove, By: string(c.Peer.Principal), Entry: entry}
	cmd := state.Encode(&revoke)
	if m.Descendants {
		cmd = state.Encode(&certstate.RevokeSince{Revoke: revoke, SinceMs: sinceMs})
	}

	before := c.Node.Replica.View().RevocationVersion()
	r, index, fail := c.Do(auth, cmd)
	if fail != nil {
		if fail.Code() == protocol.CodeLimit {
			const advice = "; revoke with --descendants, which may exceed the limit, or first remove entries of " +
				"expired certificates with 'waxwing revoke rm'"
			fail = apierror.Rejected(protocol.CodeLimit, fail.Text()+advice).WithLimit("revocations")
		}
		return 0, fail
	}

	what := "revocation list changed"
	if r.RevocationVersion == before { // the entry existed already, or there was none to remove
		what = "revocation list unchanged"
	}

	c.Node.Logger.Info(what, "removed", m.Remove, "value", session.Printable(entry.Value), "issuer",
		session.Printable(entry.Issuer), "reason", session.Printable(entry.Reason), "by", c.Peer.Principal)
	c.Node.Authority.Sync()
	return index, nil
}

// leavesMajority reports whether a majority of the voters has answered that a revocation does not cut it off.
func leavesMajority(voters []string, effect *protocol.Revoked) bool {
	left := slices.DeleteFunc(slices.Clone(voters), func(id string) bool {
		return slices.Contains(effect.CutsNodes, id) || slices.Contains(effect.Silent, id)
	})
	return len(left) > len(voters)/2
}

// checkLockout fails if a revocation cuts off the caller, or nodes that the majority needs.
func checkLockout(c *session.Caller, voters []string, effect *protocol.Revoked) *apierror.Error {
	noMajority := len(effect.CutsNodes) > 0 && !leavesMajority(voters, effect)
	if !effect.CutsCaller && !noMajority {
		return nil
	}

	var who []string
	if effect.CutsCaller {
		who = append(who, "the certificate of this connection ("+string(c.Peer.Principal)+")")
	}
	if len(effect.CutsNodes) > 0 {
		who = append(who, "the nodes "+strings.Join(effect.CutsNodes, ", "))
	}

	text := "this would cut off " + strings.Join(who, " and ")
	if noMajority {
		text += ", and leave no majority of responding nodes"
	}
	return apierror.Rejected(protocol.CodeLockout, text+"; nothing was revoked; use force to do it nevertheless")
}

// withDescendants adds the certificates and tokens that descend from an entry to the answer, as far as they fit. It
// takes the tokens from the view before the revocation, because the revocation may have ended them.
func withDescendants(a *protocol.Revoked, before, after *state.View, r *certstate.Revocation,
	sinceMs int64) *protocol.Revoked {
	chains, _ := after.Descendants(r, sinceMs, after.TimeMs())
	_, tokens := before.Descendants(r, sinceMs, before.TimeMs())
	var page pageSize
	for _, l := range chains {
		if info := certInfo(after, l, len(l)-1); page.add(info.Identity, info.Issuer, info.By) {
			a.Certificates = append(a.Certificates, info)
		}
	}

	for _, t := range tokens {
		if page.add(t.Principal, t.Creator.Principal) {
			a.Tokens = append(a.Tokens, pendingToken(t))
		}
	}

	a.Omitted = uint32(len(chains) + len(tokens) - len(a.Certificates) - len(a.Tokens))
	return a
}

// Limits of one page of a list, so that it fits into a frame.
const (
	pageEntriesMax = 1000
	pageBytesMax   = 512 << 10
)

// pageSize counts the entries of a page.
type pageSize struct{ entries, bytes int }

func (p *pageSize) full() bool { return p.entries >= pageEntriesMax || p.bytes > pageBytesMax }

// add counts an entry by its long texts, and reports whether it fits.
func (p *pageSize) add(texts ...string) (fits bool) {
	fits = !p.full()
	p.entries++
	p.bytes += 256 // an estimate for the fields of fixed size
	for _, text := range texts {
		p.bytes += len(text)
	}
	return fits
}

// ListRevocations returns the revocation list, one page at a time.
func ListRevocations(c *session.Caller, m *protocol.RevokeList) (protocol.Message, *apierror.Error) {
	answer := &protocol.Revocations{}
	page := pageSize{}
	skip := m.Skip
	for r := range c.Node.Replica.View().RevocationList().All() {
		if skip > 0 {
			skip--
			continue
		}

		answer.More = !page.add(r.Value, r.Issuer, r.Reason, r.By)
		if answer.More {
			break
		}
		answer.Entries = append(answer.Entries, r.Entry())
	}
	return answer, nil
}

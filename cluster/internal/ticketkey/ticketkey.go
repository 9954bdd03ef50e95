package ticketkey

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/identity"
)

const (
	keyInterval = 12 * time.Hour // how often a new key is made; each decrypts tickets for memberstate.TicketKeyTTL

	// retryInterval is the time between two keys that are made because the newest is for the wrong nodes. A new key
	// waits this long for nodes whose encryption key is not known yet.
	retryInterval = 10 * time.Second
)

// Options of a Manager.
type Options struct {
	Node      *raftnode.Node
	View      func() *state.View
	Clock     *logtime.Clock
	Propose   func(ctx context.Context, cmd []byte) (apply.Result, uint64, error)
	Key       *identity.EncryptionKey // this node's private key
	Identity  *identity.Source        // uses the secrets
	Decrypted prometheus.Gauge        // keys that this node has decrypted
	Logger    *slog.Logger
}

// Manager keeps the ticket keys of this node the same as those of the cluster and, on the leader, makes new ones.
type Manager struct {
	options Options

	mu     sync.Mutex
	number uint64 // Guarded by mu. View.TicketNumber of the secrets that identity has.
}

// New makes a manager.
func New(o Options) *Manager { return &Manager{options: o} }

// Run works until ctx ends. changed gets a signal after each change of the state.
func (m *Manager) Run(ctx context.Context, changed <-chan struct{}) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()

	var newest newestKey
	logged := ""
	for {
		m.Update()
		if err := m.renew(ctx, &newest); err != nil && ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			m.options.Logger.Warn("the key for TLS session tickets was not rotated; retrying; if this repeats, see: waxwing "+
				"cluster status", "error", err)
		}

		select {
		case <-tick.C:
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// Update gives identity the secrets that this node can decrypt, if they have changed.
func (m *Manager) Update() {
	m.mu.Lock()
	defer m.mu.Unlock()

	v := m.options.View()
	if v.TicketNumber() == m.number {
		return
	}

	m.number = v.TicketNumber()
	secrets := m.Decrypt(v)
	m.options.Identity.SetTicketSecrets(secrets)
	m.options.Decrypted.Set(float64(len(secrets)))
	m.options.Logger.Info("ticket keys", "newest", v.TicketNumber(), "of_cluster", len(v.TicketKeys()), "opened",
		len(secrets))
}

// Decrypt returns the secrets that this node can decrypt, the newest first. It leaves out withdrawn ones.
func (m *Manager) Decrypt(v *state.View) (secrets []identity.SharedSecret) {
	keys := v.TicketKeys()
	for i, k := range keys {
		c, ok := k.Copy(m.options.Node.ID())
		if !ok || c.To != m.options.Key.Public() || isWithdrawn(&k, keys[:i]) {
			continue
		}

		s, err := m.options.Key.Decrypt(ticketInfo(v.ClusterID(), k.Number, c.Node), c.Ciphertext)
		if err != nil {
			m.options.Logger.Error("decrypting a ticket key failed; clients may need a full TLS handshake here until the "+
				"next key, which the leader creates by itself", "number", k.Number, "error", err)
			continue
		}
		secrets = append(secrets, identity.SharedSecret{Secret: s, Nodes: holders(&k)})
	}
	return secrets
}

// isWithdrawn reports whether a newer key leaves out a node that has a copy of k. The leader did not trust that node
// then, so a thief may have k. Unlike a node's memory, this lasts through restarts and a new certificate of that node.
func isWithdrawn(k *memberstate.TicketKey, newer []memberstate.TicketKey) bool {
	for _, next := range newer {
		for _, node := range holders(k) {
			if _, ok := next.Copy(node); !ok {
				return true
			}
		}
	}
	return false
}

// holders returns the nodes that have a copy of a key.
func holders(k *memberstate.TicketKey) (nodes []string) {
	for _, c := range k.Copies {
		nodes = append(nodes, c.Node)
	}
	return nodes
}

// ticketInfo binds a copy to its cluster, number and node: it cannot be decrypted as another one.
func ticketInfo(cluster string, number uint64, node string) []byte {
	return fmt.Appendf(nil, "waxwing ticket secret 1\ncluster %q\nnumber %d\nnode %q\n", cluster, number, node)
}

// newestKey is what the leader remembers of the newest key.
type newestKey struct {
	number      uint64
	since       time.Time // when this node saw it first: the key also ages by this, in case log time was wrong
	wantedSince time.Time // since when a new key is wanted for other nodes; zero otherwise
}

// renew proposes a new ticket key if one is due and this node leads. The secret is encrypted for each node separately,
// so that the log and backups never hold it in the clear.
func (m *Manager) renew(ctx context.Context, newest *newestKey) error {
	// Followers track the key's age too, because they may become the leader.
	if n := m.options.View().TicketNumber(); n != newest.number {
		*newest = newestKey{number: n, since: time.Now()}
	}
	if !m.options.Node.Leader().Get().Ready {
		return nil
	}

	v := m.options.View()
	now := time.Now()
	recipients, all := m.recipients(v)

	// The copies are bound to the cluster's ID, and the leader waits until its own encryption key is registered.
	includesSelf := slices.ContainsFunc(recipients,
		func(r memberstate.Member) bool { return r.Node == m.options.Node.ID() })
	if v.ClusterID() == "" || !includesSelf {
		return nil
	}

	// The nodes ignore a key of which a revoked node has a copy, so its replacement does not wait.
	keys := v.TicketKeys()
	isLeaked := len(keys) > 0 && slices.ContainsFunc(holders(&keys[0]), m.options.Identity.NodeRevoked)
	if !isLeaked && !newest.due(v, recipients, all, now, m.options.Clock.NowMs()) {
		return nil
	}

	c := memberstate.SetTicketKey{Number: v.TicketNumber() + 1}
	secret := identity.NewTicketSecret()
	for _, r := range recipients {
		ciphertext, err := identity.Encrypt(r.EncryptionKey, ticketInfo(v.ClusterID(), c.Number, r.Node), secret)
		if err != nil {
			m.options.Logger.Warn("the encryption key of a node is unusable; it gets no ticket key, so clients may need a "+
				"full TLS handshake there; report this bug", "node", r.Node, "error", err)
			continue
		}
		c.Copies = append(c.Copies, memberstate.TicketCopy{Node: r.Node, To: r.EncryptionKey, Ciphertext: ciphertext})
	}

	r, _, err := m.options.Propose(ctx, state.Encode(&c))
	if err == nil && r.Status.Done() {
		m.options.Logger.Info("a new ticket key", "number", c.Number, "nodes", len(c.Copies))
	}
	return err // a refused command is no error: the members have changed, and the next call sees that
}

// recipients returns the nodes that get a copy of a new key. all is false if a node is left out only because its
// encryption key is not known yet.
func (m *Manager) recipients(v *state.View) (list []memberstate.Member, all bool) {
	all = true
	for _, s := range m.options.Node.Servers() {
		// With the key, a node could resume a session as any client.
		switch member, _ := v.Member(string(s.ID)); {
		case member.Removed, member.Standby:
		case member.EncryptionKey == memberstate.EncryptionKey{}:
			all = false
		case m.options.Identity.NodeTrusted(member.Node):
			list = append(list, member)
		}
	}

	slices.SortFunc(list, func(a, b memberstate.Member) int { return strings.Compare(a.Node, b.Node) })
	return list[:min(len(list), memberstate.TicketCopiesMax)], all
}

// due reports whether a new key must be made now: there is none, or the newest is too old or for the wrong nodes.
func (k *newestKey) due(v *state.View, recipients []memberstate.Member, all bool, now time.Time, logMs int64) bool {
	keys := v.TicketKeys()
	if len(keys) > 0 {
		if now.Sub(k.since) >= keyInterval || logMs-keys[0].AtMs >= keyInterval.Milliseconds() {
			return true
		}
		if fits(&keys[0], recipients) {
			k.wantedSince = time.Time{}
			return false
		}

		// After a start, this also gives the other nodes time to open a link, so that the key can stay.
		if now.Sub(k.since) < retryInterval {
			return false
		}
	}

	// Wait a while for nodes whose encryption key is not known yet, so that one new key serves them all.
	if k.wantedSince.IsZero() {
		k.wantedSince = now
	}
	return all || now.Sub(k.wantedSince) >= retryInterval
}

// fits reports whether the recipients have a copy of a key, and no other node has one.
func fits(k *memberstate.TicketKey, recipients []memberstate.Member) bool {
	for _, node := range holders(k) {
		if !slices.ContainsFunc(recipients, func(r memberstate.Member) bool { return r.Node == node }) {
			return false
		}
	}

	return !slices.ContainsFunc(recipients, func(r memberstate.Member) bool { return lacks(k, r) })
}

// lacks says whether a node could have a copy of a key and has none.
func lacks(k *memberstate.TicketKey, r memberstate.Member) bool {
	c, _ := k.Copy(r.Node)
	return c.To != r.EncryptionKey && identity.CheckEncryptionKey(r.EncryptionKey) == nil
}

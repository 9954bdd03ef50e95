package session

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// admitted returns the admitted callers whose Lifetime.number is at least from.
func (n *Node) admitted(from uint64) []*Caller {
	return slices.DeleteFunc(n.Callers(), func(c *Caller) bool {
		return c.Lifetime.number < from || c.Lifetime.admittedMs.Load() == 0
	})
}

// These keep a page of clients within a frame, whatever their certificates contain.
const serialDigitsMax, issuerBytesMax = 128, 512

// Clients returns one page of this node's connections, starting at the connection number from.
func (n *Node) Clients(from uint64) *protocol.Clients {
	page := &protocol.Clients{Node: n.ID}
	for _, other := range n.Replica.OtherNodes() {
		page.Others = append(page.Others, other.ID)
	}

	callers := n.admitted(from)
	slices.SortFunc(callers, func(a, b *Caller) int { return cmp.Compare(a.Lifetime.number, b.Lifetime.number) })
	if len(callers) > protocol.ClientsMax {
		page.Next = callers[protocol.ClientsMax].Lifetime.number
		callers = callers[:protocol.ClientsMax]
	}

	for _, c := range callers {
		page.Clients = append(page.Clients, protocol.ClientInfo{Principal: string(c.Peer.Principal), Node: n.ID,
			Serial: codec.CutText(c.Peer.Serial, serialDigitsMax), RemoteAddr: c.RemoteAddr, Name: c.Lifetime.client,
			Group: c.Peer.Group, PostQuantum: c.Peer.PostQuantum, Resumed: c.Peer.Resumed,
			Issuer:    codec.CutText(c.Peer.Issuer, issuerBytesMax),
			Connected: codec.TimeOf(c.Lifetime.admittedMs.Load()), Expires: codec.TimeOf(c.Lifetime.ExpiresMs())})
	}
	return page
}

// Traffic returns one page of the identities that are connected to this node, or have published or read here. The page
// is sorted by name, and starts after the name from.
func (n *Node) Traffic(from string) *protocol.Traffic {
	// Every new connection needs this lock, so only copy under it, and sort afterwards.
	conns := map[*Account]int{}
	n.Accounts.mu.Lock()
	for id, a := range n.Accounts.byPrincipal {
		if string(id) > from {
			conns[a] = a.conns
		}
	}
	n.Accounts.mu.Unlock()

	page := &protocol.Traffic{}
	byName := func(a, b *Account) int { return cmp.Compare(a.principal, b.principal) }
	for _, a := range slices.SortedFunc(maps.Keys(conns), byName) {
		t := protocol.IdentityTraffic{Identity: string(a.principal), Connections: uint64(conns[a]),
			Publish: a.published.Flow(), Read: a.read.Flow()}

		// An account can exist without any traffic here, for example because another node has reported its usage.
		if t.Connections+t.Publish.Bytes+t.Read.Bytes == 0 {
			continue
		}

		page.More = len(page.Identities) == protocol.ClientsMax
		if page.More {
			break
		}

		r := n.ratesOf(a)
		t.Publish.Quota, t.Read.Quota = r.publish.Bytes, r.read.Bytes
		page.Identities = append(page.Identities, t)
	}

	return page
}

// expirySeriesMax bounds the identities in the metric, because clients decide how many there are.
const expirySeriesMax = 10

var clientExpiry = prometheus.NewDesc("waxwing_client_certificate_expiry_seconds",
	"Unix time at which a connected identity's earliest certificate expires or reaches the policy's max_age. Reported "+
		"for the 10 earliest identities.",
	[]string{"identity"}, nil)

// expiryCollector reports the connected identities whose certificates expire soonest.
type expiryCollector struct{ n *Node }

func (expiryCollector) Describe(to chan<- *prometheus.Desc) { to <- clientExpiry }

func (e expiryCollector) Collect(to chan<- prometheus.Metric) {
	soonest := map[string]int64{}
	for _, c := range e.n.admitted(0) {
		name := strings.ToValidUTF8(string(c.Peer.Principal), "?")
		at := c.Lifetime.ExpiresMs()
		soonest[name] = min(at, cmp.Or(soonest[name], at))
	}

	names := slices.SortedFunc(maps.Keys(soonest), func(a, b string) int {
		return cmp.Or(cmp.Compare(soonest[a], soonest[b]), cmp.Compare(a, b))
	})
	for _, name := range names[:min(len(names), expirySeriesMax)] {
		to <- prometheus.MustNewConstMetric(clientExpiry, prometheus.GaugeValue, float64(soonest[name]/1000), name)
	}
}

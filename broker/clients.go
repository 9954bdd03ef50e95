package broker

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/protocol"
)

// listClients answers with a page of the connections of this node or of another one.
func (c *conn) listClients(_ uint64, m *protocol.ClientList) (protocol.Message, *request.Error) {
	if m.Node == "" || m.Node == c.s.node.ID {
		return c.s.clientPage(m.From), nil
	}
	return c.s.calls.Clients(c.ctx, m), nil
}

// welcomedConns returns the connections that got WELCOME, from a number on.
func (s *Server) welcomedConns(from uint64) (conns []*conn) {
	s.eachConn(func(c *conn) {
		if c.number >= from && c.welcomedMs.Load() != 0 {
			conns = append(conns, c)
		}
	})
	return conns
}

// clientPage describes the connections of this node, from a number on.
func (s *Server) clientPage(from uint64) *protocol.Clients {
	page := &protocol.Clients{Node: s.node.ID}
	for _, other := range s.node.Replica.OtherNodes() {
		page.Others = append(page.Others, other.ID)
	}
	conns := s.welcomedConns(from)
	slices.SortFunc(conns, func(a, b *conn) int { return cmp.Compare(a.number, b.number) })
	if len(conns) > protocol.ClientsMax {
		conns, page.Next = conns[:protocol.ClientsMax], conns[protocol.ClientsMax].number
	}
	for _, c := range conns {
		page.Clients = append(page.Clients, protocol.ClientInfo{Principal: string(c.peer.Principal), Serial: c.peer.Serial,
			RemoteAddr: c.caller.RemoteAddr, Client: c.client, Group: c.peer.Group, PostQuantum: c.peer.PostQuantum,
			Resumed: c.peer.Resumed, ConnectedMs: c.welcomedMs.Load(), ExpiresMs: c.expiry.unixMilli()})
	}
	return page
}

// expirySeriesMax bounds the identities in the metric, because clients decide how many there are.
const expirySeriesMax = 10

var clientExpiry = prometheus.NewDesc("waxwing_client_certificate_expiry_seconds",
	"When the certificates of the connected identities that expire soonest stop being accepted, as Unix time.",
	[]string{"identity"}, nil)

// expiryCollector reports the connected identities whose certificates expire soonest.
type expiryCollector struct{ s *Server }

func (expiryCollector) Describe(to chan<- *prometheus.Desc) { to <- clientExpiry }

func (e expiryCollector) Collect(to chan<- prometheus.Metric) {
	soonest := map[string]int64{}
	for _, c := range e.s.welcomedConns(0) {
		name, at := strings.ToValidUTF8(string(c.peer.Principal), "?"), c.expiry.unixMilli()
		soonest[name] = min(at, cmp.Or(soonest[name], at))
	}
	names := slices.SortedFunc(maps.Keys(soonest), func(a, b string) int {
		return cmp.Or(cmp.Compare(soonest[a], soonest[b]), cmp.Compare(a, b))
	})
	for _, name := range names[:min(len(names), expirySeriesMax)] {
		to <- prometheus.MustNewConstMetric(clientExpiry, prometheus.GaugeValue, float64(soonest[name]/1000), name)
	}
}

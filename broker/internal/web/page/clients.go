package page

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

type clientsPage struct {
	Search                          string
	Connected                       []*clientRow
	Traffic                         []protocol.IdentityTraffic // the busiest identities
	Issued                          []protocol.CertInfo
	ConnectedCount, IssuedCount     int
	ConnectedProblem, IssuedProblem *problem
	Silent                          []string // nodes that did not answer
}

// clientRow is a certificate with its connections.
type clientRow struct {
	protocol.ClientInfo // describes the first connection, but PostQuantum is true only if it is for all
	Connections         int
	Nodes               []string
	Addresses           []string // of the first addressesMax connections
}

const addressesMax = 100

func loadClients(req *pageRequest) (_ any, err error) {
	req.updateLive()
	p := &clientsPage{Search: req.Query("q"), ConnectedProblem: req.lacks(policy.Observe),
		IssuedProblem: req.lacks(policy.Admin)}
	if p.ConnectedProblem == nil {
		err = cmp.Or(p.loadConnected(req), p.loadTraffic(req))
	}
	if p.IssuedProblem == nil && err == nil {
		err = p.loadIssued(req)
	}
	return p, err
}

// loadConnected groups the connections by certificate, and lists the certificates that expire first.
func (p *clientsPage) loadConnected(req *pageRequest) (err error) {
	rows := map[[2]string]*clientRow{}
	p.Silent, err = eachConnection(req, func(c protocol.ClientInfo) {
		key := [2]string{c.Principal, c.Serial}
		if !strings.Contains(c.Principal, p.Search) {
			return
		}
		if rows[key] == nil {
			rows[key] = &clientRow{ClientInfo: c}
		}

		row := rows[key]
		row.Connections++
		if len(row.Addresses) < addressesMax {
			row.Addresses = append(row.Addresses, c.RemoteAddr)
		}
		row.PostQuantum = row.PostQuantum && c.PostQuantum
		row.Nodes = slices.Compact(append(row.Nodes, c.Node)) // connections come node by node, so repeats are adjacent
	})

	p.ConnectedCount = len(rows)
	p.Connected = slices.SortedFunc(maps.Values(rows), func(a, b *clientRow) int {
		return cmp.Or(a.Expires.Compare(b.Expires), cmp.Compare(a.Principal, b.Principal),
			cmp.Compare(a.Serial, b.Serial))
	})[:min(len(rows), listRows)]
	return err
}

// loadTraffic lists the busiest identities that match the search.
func (p *clientsPage) loadTraffic(req *pageRequest) error {
	for from, more := "", true; more; {
		answer, err := call[*protocol.Traffic](req, &protocol.TrafficList{From: from})
		if err != nil {
			return err
		}

		for _, t := range answer.Identities {
			from = t.Identity
			if strings.Contains(t.Identity, p.Search) && t.Publish.Bytes+t.Read.Bytes > 0 {
				p.Traffic = append(p.Traffic, t)
			}
		}

		slices.SortFunc(p.Traffic, protocol.BusiestFirst)
		p.Traffic = p.Traffic[:min(len(p.Traffic), listRows)]
		more = answer.More
	}
	return nil
}

// loadIssued lists the issued certificates that match the search and expire first.
func (p *clientsPage) loadIssued(req *pageRequest) error {
	for from := ""; ; {
		answer, err := call[*protocol.Certs](req, &protocol.CertList{From: from})
		if err != nil {
			return err
		}

		for _, c := range answer.Entries {
			if strings.Contains(c.Identity, p.Search) {
				p.Issued = append(p.Issued, c)
				p.IssuedCount++
			}
		}

		slices.SortStableFunc(p.Issued, func(a, b protocol.CertInfo) int { return a.NotAfter.Compare(b.NotAfter) })
		p.Issued = p.Issued[:min(len(p.Issued), listRows)]
		if from = answer.Next; from == "" {
			return nil
		}
	}
}

// eachConnection passes the connections of one node after the other to f, and returns the nodes that do not answer.
func eachConnection(req *pageRequest, f func(c protocol.ClientInfo)) (silent []string, err error) {
	nodes := []string{req.frame.Node}
	for i, from := 0, uint64(0); i < len(nodes); {
		answer, err := call[*protocol.Clients](req, &protocol.ClientList{Node: nodes[i], From: from})
		if err != nil {
			return nil, err
		}
		if i == 0 && from == 0 { // the first answer, from this node, names the other nodes
			nodes = append(nodes, answer.Others...)
		}
		if answer.Silent {
			silent = append(silent, nodes[i])
		}

		for _, c := range answer.Clients {
			f(c)
		}

		from = answer.Next
		if from == 0 { // this node's list is complete
			i++
		}
	}

	return silent, nil
}

// connectedIdentities returns each identity that the caller may see once, sorted.
func connectedIdentities(req *pageRequest) []string {
	seen := map[string]bool{req.frame.Identity: true}
	if req.lacks(policy.Observe) == nil {
		// They are only suggestions, so a node that fails is left out.
		_, _ = eachConnection(req, func(c protocol.ClientInfo) { seen[c.Principal] = true })
	}
	return slices.Sorted(maps.Keys(seen))
}

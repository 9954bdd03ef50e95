package page

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

type clientsPage struct {
	Search                          string
	Connected                       []*clientRow
	Traffic                         []protocol.IdentityTraffic // the busiest
	Issued                          []protocol.CertInfo
	ConnectedCount, IssuedCount     int
	ConnectedProblem, IssuedProblem *problem
	Silent                          []string // nodes
}

// clientRow is a certificate with its connections.
type clientRow struct {
	protocol.ClientInfo // of the first connection; PostQuantum is about all
	Connections         int
	Nodes               []string
}

func loadClients(v *visit) (_ any, err error) {
	v.updateLive()
	p := &clientsPage{Search: v.Query("q"), ConnectedProblem: v.lacks(policy.Observe),
		IssuedProblem: v.lacks(policy.Admin)}
	if p.ConnectedProblem == nil {
		err = cmp.Or(p.loadConnected(v), p.loadTraffic(v))
	}
	if p.IssuedProblem == nil && err == nil {
		err = p.loadIssued(v)
	}
	return p, err
}

func (p *clientsPage) loadConnected(v *visit) (err error) {
	rows := map[[2]string]*clientRow{}
	p.Silent, err = eachConnection(v, func(c protocol.ClientInfo) {
		key := [2]string{c.Principal, c.Serial}
		if !strings.Contains(c.Principal, p.Search) {
			return
		} else if rows[key] == nil {
			rows[key] = &clientRow{ClientInfo: c}
		}

		row := rows[key]
		row.Connections++
		row.PostQuantum = row.PostQuantum && c.PostQuantum
		row.Nodes = slices.Compact(append(row.Nodes, c.Node))
	})

	p.ConnectedCount = len(rows)
	p.Connected = slices.SortedFunc(maps.Values(rows), func(a, b *clientRow) int {
		return cmp.Or(a.Expires.Compare(b.Expires), cmp.Compare(a.Principal, b.Principal),
			cmp.Compare(a.Serial, b.Serial))
	})[:min(len(rows), listRows)]
	return err
}

func (p *clientsPage) loadTraffic(v *visit) error {
	for from, more := "", true; more; {
		answer, err := call[*protocol.Traffic](v, &protocol.TrafficList{From: from})
		if err != nil {
			return err
		}

		for _, t := range answer.Identities {
			if from = t.Identity; strings.Contains(from, p.Search) && t.Publish.Bytes+t.Read.Bytes > 0 {
				p.Traffic = append(p.Traffic, t)
			}
		}

		slices.SortFunc(p.Traffic, protocol.BusiestFirst)
		p.Traffic = p.Traffic[:min(len(p.Traffic), listRows)]
		more = answer.More
	}
	return nil
}

func (p *clientsPage) loadIssued(v *visit) error {
	for from := ""; ; {
		answer, err := call[*protocol.Certs](v, &protocol.CertList{From: from})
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
func eachConnection(v *visit, f func(c protocol.ClientInfo)) (silent []string, err error) {
	nodes := []string{v.frame.Node}
	for i, from := 0, uint64(0); i < len(nodes); {
		answer, err := call[*protocol.Clients](v, &protocol.ClientList{Node: nodes[i], From: from})
		if err != nil {
			return nil, err
		}
		if i == 0 && from == 0 {
			nodes = append(nodes, answer.Others...)
		}
		if answer.Silent {
			silent = append(silent, nodes[i])
		}

		for _, c := range answer.Clients {
			f(c)
		}

		if from = answer.Next; from == 0 {
			i++
		}
	}

	return silent, nil
}

// connectedIdentities returns each identity once, sorted. The problem says why some may be missing.
func connectedIdentities(v *visit) ([]string, *problem) {
	seen := map[string]bool{v.frame.Identity: true}
	missing := v.lacks(policy.Observe)
	if missing == nil {
		silent, err := eachConnection(v, func(c protocol.ClientInfo) { seen[c.Principal] = true })
		if err != nil {
			missing = problemOf(err)
		} else if len(silent) > 0 {
			missing = &problem{Title: "Some clients are missing", Text: "No answer from " + strings.Join(silent, ", ")}
		}
	}
	return slices.Sorted(maps.Keys(seen)), missing
}

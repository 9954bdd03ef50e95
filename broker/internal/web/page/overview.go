package page

import (
	"cmp"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	rankingRows   = 6
	behindEntries = 1_000 // a node with more lag needs attention
)

type overviewPage struct {
	Nodes          []nodeCard
	Unhealthy      int
	Advice         string // what to do about a cluster without a leader
	Upgrade        string // that an upgrade is not finalized
	NodesProblem   *problem
	Archive        *protocol.ArchiveStatus // nil if the cluster has no archive
	Tier           *protocol.TierSummary   // nil if the cluster has no tier
	Unavailable    *problem                // why the page shows only the nodes
	Charts         []historyChart
	HasTopics      bool
	Topics, Groups ranking

	FullQueues []protocol.TopicInfo // those that are nearly full, the fullest first

	Survey   *manage.GroupSurvey
	Troubles []troubleCard // only those with groups
	Troubled int           // how many groups have any trouble
}

// troubleCard counts the groups that have one kind of trouble, and names the worst.
type troubleCard struct {
	Kind  protocol.TroubleKind
	Count int
	Worst []troubledGroup
}

type troubledGroup struct {
	Group groupRow
	protocol.GroupTrouble
}

type nodeCard struct {
	protocol.MemberInfo
	Warning     string
	FreePercent uint64
}

// ranking holds the names with the highest values, the highest first.
type ranking []ranked

type ranked struct {
	Name  topic.Name
	Value float64
}

func (r *ranking) add(name topic.Name, value float64) {
	entry := ranked{name, value}
	at, _ := slices.BinarySearchFunc(*r, entry, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(b.Value, a.Value), cmp.Compare(a.Name, b.Name))
	})
	*r = slices.Insert(*r, at, entry)[:min(len(*r)+1, rankingRows)]
}

func loadOverview(req *pageRequest) (any, error) {
	first, err := call[*protocol.Topics](req, &protocol.TopicList{Max: 1})
	if err != nil {
		return nil, err
	}

	p := newOverview(req)
	p.HasTopics = len(first.Topics) > 0
	report := req.Session.Activity()
	if p.NodesProblem == nil {
		p.Charts = charts(report.History, req.frame.Node)
	}

	for name, rate := range report.Rates {
		p.Topics.add(name, rate)
	}

	p.FullQueues = req.Session.NearlyFullQueues()
	p.Survey, err = req.Session.SurveyGroups(req.ctx, matcher(""))
	if err != nil {
		return nil, err
	}

	p.rankGroups()
	return p, nil
}

func (p *overviewPage) rankGroups() {
	byKind := map[protocol.TroubleKind][]troubledGroup{}
	for _, g := range p.Survey.Groups {
		p.Groups.add(g.Name, float64(g.Lag.Records))
		for _, trouble := range g.Troubles {
			byKind[trouble.Kind] = append(byKind[trouble.Kind], troubledGroup{g, trouble})
		}
		if len(g.Troubles) > 0 {
			p.Troubled++
		}
	}

	for _, kind := range protocol.TroubleKinds() {
		groups := byKind[kind]
		if len(groups) == 0 {
			continue
		}

		slices.SortStableFunc(groups, func(a, b troubledGroup) int { return cmp.Compare(b.Jobs, a.Jobs) })
		p.Troubles = append(p.Troubles, troubleCard{kind, len(groups), groups[:min(len(groups), rankingRows)]})
	}
}

// loadNodesOnly is the overview of a node that serves no clients.
func loadNodesOnly(req *pageRequest, why error) (any, error) {
	p := newOverview(req)
	if p.NodesProblem != nil {
		return nil, why
	}
	p.Unavailable = problemOf(why)
	return p, nil
}

func newOverview(req *pageRequest) *overviewPage {
	req.updateLive()
	p := &overviewPage{NodesProblem: req.lacks(policy.Observe)}
	if p.NodesProblem != nil {
		return p
	}

	status, err := call[*protocol.Cluster](req, &protocol.ClusterStatus{})
	if err != nil {
		p.NodesProblem = problemOf(err)
		return p
	}

	p.Archive = status.Archive()
	p.Tier = status.Tier()
	p.Advice = status.Advice
	p.Upgrade = status.UpgradeWarning()
	for _, m := range status.Members {
		card := nodeCard{m, nodeWarning(&m), 100 * m.DiskFree / max(m.DiskTotal, 1)}
		p.Nodes = append(p.Nodes, card)
		if card.Warning != "" {
			p.Unhealthy++
		}
	}
	return p
}

func nodeWarning(m *protocol.MemberInfo) string {
	switch f := &m.NodeFigures; {
	case m.Error != "":
		return "No response"
	case f.Leader == "":
		return "No leader"
	case f.DiskFree < f.DiskGuard:
		return "Disk full"
	case f.Stuck != "":
		return "Stuck"
	case f.SlowDisk:
		return "Slow disk"
	case f.BreakingLinks != "":
		return "Unstable links"
	case f.RenewalError != "":
		return "No renewal"
	case f.ReloadError != "":
		return "Reload failed"
	case len(f.CRLProblems) > 0:
		return "CRL problem"
	case len(f.OIDCProblems) > 0:
		return "OIDC problem"
	case f.PolicyWarning != "":
		return "Policy not applied"
	case f.Tier != nil && f.Tier.Error != "":
		return "Tiered storage failing"
	case f.ToFetch > 0 || f.Lag > behindEntries || f.LagMs >= protocol.NodeLagMax.Milliseconds():
		return "Catching up"
	}
	return ""
}

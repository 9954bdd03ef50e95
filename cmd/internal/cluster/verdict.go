package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Beyond these limits, a figure is a problem.
const (
	lagMax        = 1000 // entries; a new node gets its vote within the same distance
	behindMax     = 10 * time.Second
	clockOffMax   = 5 * time.Second // a node warns in its log from the same difference on
	archiveAgeMax = time.Minute     // as in the alert WaxwingArchiveBehind
)

// verdict is the first line of the status.
func verdict(info *admin.ClusterInfo, problems []string) string {
	if len(problems) > 0 {
		return "NOT OK: " + cli.Plural(len(problems), "problem")
	}

	standbys := 0
	for _, m := range info.Members {
		if m.Role == admin.MemberStandby {
			standbys++
		}
	}

	nodes := cli.Plural(len(info.Members)-standbys, "voter")
	if standbys > 0 {
		nodes += ", " + cli.Plural(standbys, "standby")
	}
	return fmt.Sprintf("ok: %s; %s leads", nodes, info.Leader)
}

// clusterProblems lists the cluster's own troubles, which need an operator's attention or patience. Runbooks wait
// until there are none, so a tenant must not be able to cause one.
func clusterProblems(info *admin.ClusterInfo) []string {
	problems := []string{}
	if info.Leader == "" {
		problems = append(problems, "node "+info.Node+" knows no leader") // the command's error has the advice
	} else if info.Advice != "" {
		problems = append(problems, info.Advice)
	}

	leadMs := logTimeLeadMs(info.Members)
	for _, m := range info.Members {
		m.AheadMs += leadMs
		own := nodeProblems(&m, info.Leader != "")

		// Another problem of the node, a fence or a missing leader usually says better why it is not ready.
		if len(own) == 0 && m.NotReady != "" && info.Leader != "" && info.ReplacedBy == "" {
			own = []string{"it is not ready: " + m.NotReady}
		}
		for _, problem := range own {
			problems = append(problems, "node "+m.ID+": "+problem)
		}
	}

	// Nodes may disagree on the leader for a moment, which is no problem of any one of them.
	err := checkRedundancy(info)
	if err != nil && len(problems) == 0 && info.ReplacedBy == "" && len(votersOf(info)) >= redundantVotersMin {
		problems = append(problems, err.Error())
	}

	problems = append(problems, slices.Concat(keyProblems(info.Members), fenceProblems(info))...)

	if lacksIssuer(info.Members) {
		problems = append(problems, "no voter issues certificates, so clients cannot enroll or renew here; add a voter as "+
			"described in docs/runbooks/nodes.md")
	}

	if tier := info.Tier(); tier != nil {
		for _, problem := range tier.Errors {
			problems = append(problems, "tiered storage is failing on "+problem)
		}
	}

	switch archive := info.Archive(); {
	case archive == nil:
	case archive.Error != "":
		problems = append(problems, "archiving failed: "+archive.Error)
	case archive.Restorable == 0, archive.GapOpen(), milliseconds(archive.AgeMs) > archiveAgeMax:
		problems = append(problems, "the archive lacks recent entries; if this lasts, see docs/runbooks/archive.md")
	}

	return problems
}

// lacksIssuer reports whether nodes depend on an issuer, and no voter can be one. After a failover the nodes may not
// notice that, because what is left of the old cluster still renews their own certificates.
func lacksIssuer(members []admin.MemberInfo) bool {
	needs := func(m admin.MemberInfo) bool { return m.NeedsIssuer }
	mayIssue := func(m admin.MemberInfo) bool { return m.Voter && (m.IssuingCA != "" || m.Error != "") }
	return slices.ContainsFunc(members, needs) && !slices.ContainsFunc(members, mayIssue)
}

// logTimeLeadMs returns how far log time is ahead of the median clock, if most nodes answer and it is ahead. That lasts
// for hours after wrong clocks were corrected, and no operator can shorten it.
func logTimeLeadMs(members []admin.MemberInfo) int64 {
	var ahead []int64
	for _, m := range members {
		if m.Error == "" {
			ahead = append(ahead, m.AheadMs)
		}
	}
	if len(ahead) <= len(members)/2 {
		return 0
	}

	slices.Sort(ahead)
	return max(-ahead[len(ahead)/2], 0)
}

// nodeProblems returns the problems that a node reports, and those that its figures show.
func nodeProblems(m *admin.MemberInfo, clusterHasLeader bool) (problems []string) {
	add := func(format string, values ...any) { problems = append(problems, fmt.Sprintf(format, values...)) }

	if reported := problemsOf(m); reported != "" {
		add("%s", reported)
	}
	if m.Error != "" { // it has no figures
		return problems
	}

	switch {
	case !clusterHasLeader: // no node can catch up, and one line has said why
	case m.Leader == "" || milliseconds(m.ContactMs) > behindMax:
		add("it has no contact with the leader; check that the leader reaches its peer port")
	case m.ToFetch > 0:
		add("it is catching up, and has %v of segments left to copy", cli.Bytes(m.ToFetchBytes))
	case m.Role == admin.MemberLearner:
		add("it is catching up, and does not vote yet")
	case milliseconds(m.LagMs) >= protocol.NodeLagMax:
		add("it is %v behind; if this lasts, check its disk and its network", milliseconds(m.LagMs).Round(time.Second))
	case m.Lag > lagMax && milliseconds(m.BehindMs) > behindMax:
		// A node that has just started has not measured its lag for long, and one of an older release never does.
		// One figure alone proves nothing: load raises the first, and the first write after a pause the second.
		add("it is %d entries behind; if this lasts, check its disk and its network", m.Lag)
	}

	switch ahead := milliseconds(m.AheadMs).Round(time.Second); {
	case ahead > cluster.ClockStepMax:
		add("its clock differs from log time by %v; if all clocks are right, records with a TTL or a delay are refused "+
			"until you run 'waxwing cluster accept-clock'; see docs/runbooks/clocks.md", ahead)
	case ahead.Abs() > clockOffMax:
		add("its clock differs from log time by %v; see docs/runbooks/clocks.md", ahead.Abs())
	}

	logTime := time.UnixMilli(m.ClockMs - m.AheadMs)
	if !m.CertUntil.IsZero() && m.CertUntil.Before(logTime) {
		add("its certificate expired at %s; renew it", cli.FormatTime(m.CertUntil))
	}

	if m.DiskFree < m.DiskGuard {
		add("its disk has %v free, and publishes need %v; make room", cli.Bytes(m.DiskFree), cli.Bytes(m.DiskGuard))
	}
	return problems
}

func milliseconds(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

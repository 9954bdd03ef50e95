package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
)

// View is the state after one raft index. It is immutable: any goroutine may keep and read it, and nobody may change
// what it returns.
//
// It embeds the view of each subject, and so has their queries. That of the groups includes those of the transactions,
// the imports, the topics and the timeline.
type View struct {
	groupstate.GroupView
	schedulestate.ScheduleView
	certstate.CertificateView
	memberstate.MemberView
	policystate.PolicyView
	segmentstate.SegmentView
	tierstate.TierView

	chain         timeline.Chain
	segmentChains []timeline.Chain // the oldest first; never changed in place

	clusterID     string
	clusterNumber uint16      // a restore or recovery changes the id, but not the number
	ancestors     []*Ancestor // the oldest first; never changed in place
	fencing       Fencing
	skipped       []Skipped // by index; never changed in place
}

// ClusterID is the id that Init set, or "".
func (v *View) ClusterID() string { return v.clusterID }

// Catalog returns a view with only the timeline, the generation and the native groups. It can be kept for later
// comparisons, without keeping the rest of an old state in memory.
func (v *View) Catalog() *View { return &View{GroupView: v.OnlyGroups()} }

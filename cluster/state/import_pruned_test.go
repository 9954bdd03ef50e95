package state_test

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// forge returns the positions in the topic q, as an importer would send them that lies about a pruned group.
func (l busyQueue) forge(group topic.Name, change func(*groupstate.Group)) [][]byte {
	g, _ := l.m.View().Group(group)
	truth := *g
	defer func() { *g = truth }()

	change(g)
	return l.m.View().ExportPositions(l.topic("q"), nil, group)
}

// newIdleGroup returns a cluster with the topic q, on which p has created the group idle. That has no cursor.
func newIdleGroup(t *testing.T) busyQueue {
	l := newTopicOnly(t)
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "idle", Spec: groupSpec(">"), By: "p"}))

	return l
}

func newTopicOnly(t *testing.T) busyQueue {
	l := busyQueue{newLog(t, apply.Limits{})}
	l.want(apply.StatusOK, finalize)
	l.create("q", 1)
	l.want(apply.StatusOK, publish(1, "p", 1, 0, 0, 1))

	return l
}

// wantLoss restores the topic, and checks that the group idle stays away for a reason.
func (r *removal) wantLoss(reason string) {
	r.l.t.Helper()
	r.begin()
	plan := r.plan()
	r.l.want(apply.StatusOK, r.end(plan.Terms))
	r.l.restart(apply.Limits{})

	_, exists := r.l.m.View().Group("idle")
	if exists || !strings.Contains(fmt.Sprint(plan.Losses), reason) {
		r.l.t.Errorf("the group exists: %t; got the losses %v, want %q", exists, plan.Losses, reason)
	}
}

func TestPrunedGroupReturnsWithAnyCountOfResets(t *testing.T) {
	for _, resets := range []uint64{math.MaxInt64, math.MaxUint64} {
		l := newIdleGroup(t)
		forged := l.forge("idle", func(g *groupstate.Group) { g.Resets = resets })
		r := l.remove("q", "idle")
		r.chunks = forged
		r.restore()

		l.restart(apply.Limits{})
		l.remove("q", "idle").restore()
	}
}

// Nodes of the release before cannot read the ranks, and all nodes must come to the same result.
func TestPrunedGroupBringsNoRanksIntoAnOlderCluster(t *testing.T) {
	l := newIdleGroup(t)
	forged := l.forge("idle", func(g *groupstate.Group) { g.Spec.Ranks = []string{"q"} })
	r := l.remove("q", "idle")
	r.chunks = forged
	r.begin()

	_, err := l.m.View().PlanRestoredOffsets(r.id, "q", l.m.View().LeastMemory(), func(topic.Name) bool { return true })
	if err == nil || l.m.View().ClusterVersion() != 2 {
		t.Errorf("cluster version %d accepts a group with ranks", l.m.View().ClusterVersion())
	}
}

func TestPrunedGroupWhoseIDIsTakenIsALoss(t *testing.T) {
	for denied, reason := range map[topic.Name]string{"": "group thief has its ID", "thief": "another group has its ID"} {
		l := newIdleGroup(t)
		l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "thief", Spec: groupSpec("other")}))

		forged := l.forge("idle", func(g *groupstate.Group) { g.ID++ })
		r := l.remove("q", "idle")
		r.chunks = forged
		r.denied = denied
		r.wantLoss(reason)
	}
}

// The checkpoint of a cluster that has never created a group has no place for one.
func TestPrunedGroupCannotHaveTheIDOfAnotherCluster(t *testing.T) {
	l := newTopicOnly(t)
	r := l.remove("q")
	r.chunks = newIdleGroup(t).forge("idle", func(g *groupstate.Group) { g.ID += 1 << 40 })
	r.begin()

	plan, err := l.m.View().PlanRestoredOffsets(r.id, "q", l.m.View().LeastMemory(), func(topic.Name) bool { return true })
	if err == nil {
		t.Error("the positions were accepted")
		l.apply(r.end(plan.Terms))
	}

	l.restart(apply.Limits{})
}

func TestPrunedGroupBeyondTheLimitOfGroupsIsALoss(t *testing.T) {
	l := newIdleGroup(t)
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "fits", Spec: groupSpec("q"), By: "p"}))
	r := l.remove("q", "fits", "idle")
	l.want(apply.StatusOK, state.Encode(&memberstate.SetMemory{Node: "n1", Bytes: 1}))

	var creations [][]byte
	for i := range 400 {
		name := topic.Name(fmt.Sprint("own", i))
		creations = append(creations, state.Encode(&groupstate.CreateGroup{Name: name, Spec: groupSpec("t"), By: "admin"}))
	}
	l.apply(creations...)
	l.want(apply.StatusOK, state.Encode(&groupstate.DeleteGroup{Name: "own0"}))

	r.wantLoss("[{idle you have reached your limit of groups}]")
}

func TestPrunedGroupThatFitsNoChunkIsALoss(t *testing.T) {
	l := newIdleGroup(t)

	var joins [][]byte
	for i := range 300 {
		joins = append(joins, state.Encode(&groupstate.AttachGroup{Group: "idle", ID: 1, By: fmt.Sprintf("%2000d", i)}))
	}
	l.apply(joins...)

	l.remove("q", "idle").wantLoss("it was removed")
}

func TestPrunedGroupKeepsNoForgedChooser(t *testing.T) {
	l := newIdleGroup(t)
	forged := l.forge("idle", func(g *groupstate.Group) { g.CreatedBy = "victim" })
	r := l.remove("q", "idle")
	r.chunks = forged
	r.restore()

	// A later restore by the victim would give the pattern its rights.
	r = l.remove("q", "idle")
	if bytes.Contains(slices.Concat(r.chunks...), []byte("victim")) {
		t.Error("the export names an identity that has never used the group")
	}

	r.restore()
	if _, anyUser := l.m.View().Choosers("idle", l.topic("q")); anyUser {
		t.Error("the pattern has gained the rights of the importer")
	}
}

package state_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Results of commands depend on this list, so it must be what a walk finds, also in old views and after a restart.
func TestDeadLetterGroupsAreWhatAWalkFinds(t *testing.T) {
	topics := []string{"dead", "dead.more", "deader", ""}
	l := newLog(t, apply.Limits{})
	var views []*state.View
	change := func(cmd []byte) {
		l.want(apply.StatusOK, cmd)
		views = append(views, l.m.View())
	}

	for i := range 20 {
		name := topic.Name(fmt.Sprint("g", i))
		spec := protocol.GroupSpec{Topics: []string{"jobs"}, DeadLetter: topics[i%len(topics)]}
		change(state.Encode(&groupstate.CreateGroup{Name: name, Spec: spec, By: "p"}))

		switch i % 5 {
		case 0:
			change(state.Encode(&groupstate.DeleteGroup{Name: name, By: "p"}))
		case 1:
			change(state.Encode(&groupstate.AlterGroup{Name: name, Spec: protocol.GroupSpec{DeadLetter: "dead"}, By: "p"}))
		case 2:
			change(state.Encode(&groupstate.AlterGroup{Name: name, Reset: []string{"dead_letter"}, By: "p"}))
		case 3:
			change(state.Encode(&groupstate.PauseGroup{Name: name, Paused: true, By: "p"}))
		}
	}
	l.restart(apply.Limits{})

	for i, view := range append(views, l.m.View()) {
		for _, name := range topics {
			want := slices.DeleteFunc(slices.Collect(view.Groups("")),
				func(g *groupstate.Group) bool { return name == "" || g.Spec.DeadLetter != name })
			if got := slices.Collect(view.DeadLetterGroups(topic.Name(name))); !slices.Equal(got, want) {
				t.Errorf("view %d, topic %q: got %d groups, want %d, as they are now", i, name, len(got), len(want))
			}
		}
	}
}

package group

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
)

func TestACallerFromBeforeAResetLeavesTheNewCoordinatorAlone(t *testing.T) {
	current := &coordinator{resets: 1}
	all := &Coordinators{term: 1, byGroup: map[state.GroupID]*coordinator{7: current}}

	if got := all.coordinatorOf(&state.Group{ID: 7, Resets: 0}); got != nil || current.closed != nil {
		t.Errorf("got the coordinator %p, and the current one is closed by %v; want neither", got, current.closed)
	}
}

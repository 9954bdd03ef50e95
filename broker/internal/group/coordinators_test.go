package group

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestACallerFromBeforeAResetLeavesTheNewCoordinatorAlone(t *testing.T) {
	current := &coordinator{resets: 1}
	all := &Coordinators{term: 1, byGroup: map[topic.GroupID]*coordinator{7: current}}

	if got := all.coordinatorOf(&groupstate.Group{ID: 7, Resets: 0}); got != nil || current.closed != nil {
		t.Errorf("got the coordinator %p, and the current one is closed by %v; want neither", got, current.closed)
	}
}

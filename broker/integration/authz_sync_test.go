package integration

import (
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// TestFormerAdminCannotApplyAPolicy applies a policy just as another change takes admin away from the caller, before
// the broker has put that change in force: the right is decided by the version that is replaced.
//
// Catalogue: A-06.
func TestFormerAdminCannotApplyAPolicy(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	mallory := n.Dial(t, "mallory") // brokertest.Policy makes everybody an admin
	syncing := brokertest.Field[sync.Mutex](n.Broker.Authority(), "syncing")

	syncing.Lock() // no new policy is put in force
	release := syncing.Unlock
	held := true
	defer func() {
		if held {
			release()
		}
	}()

	r, _, err := n.Replica.ProposeAndWait(t.Context(),
		state.Encode(&policystate.SetPolicy{Expect: 1,
			Document: []byte(brokertest.PolicyFor("c", "publish", `">"`)), By: "test"}))
	if err != nil || !r.Status.Done() {
		t.Fatal(r, err)
	}

	id := mallory.Send(&protocol.PolicyApply{Expect: r.PolicyVersion, Force: true, Document: []byte(brokertest.Policy)})
	mallory.Request(&protocol.Ping{Payload: id}) // the request before it was dispatched
	release()
	held = false
	if m := mallory.Receive(); brokertest.Code(m) != protocol.CodeDenied {
		t.Errorf("a policy applied without admin: %#v", m)
	}
	if v := n.Replica.View().Policy().Version; v != r.PolicyVersion {
		t.Errorf("the policy has version %d, want %d", v, r.PolicyVersion)
	}
}

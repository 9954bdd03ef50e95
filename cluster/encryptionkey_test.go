package cluster_test

import (
	"errors"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestSealKeyFaults: the key of a new folder cannot be written, or its writing seems to fail; the node does not start,
// and does the next time.
func TestSealKeyFaults(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, action := range []failpoint.Action{failpoint.Error, failpoint.ErrorDone} {
		t.Run(string(action), func(t *testing.T) {
			inTestCluster(t, func(t *testing.T, f *testCluster) {
				failpoint.Arm("sealkey.write", action, 1)
				_, err := f.open("n1")
				failpoint.Disarm()
				if !errors.Is(err, failpoint.ErrInjected) {
					t.Fatalf("it started: %v", err)
				}

				f.startAll()
				n := f.ready(f.ids...)
				n.fill(t, createTopic(t, n.Replica, "orders"), 0, 3)
				f.same()
			})
		})
	}
}

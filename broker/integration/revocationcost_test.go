package integration

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestARevocationCostsTheSameInALongList(t *testing.T) {
	suite.Need(t, suite.Check)
	withAllPorts(t, brokertest.Options{}, func(t *testing.T, n *brokertest.Node) {
		r := n.Dial(t, "admin")
		revoke := func(from, to int) (allocated uint64) {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			for i := from; i < to; i++ {
				entry := protocol.Revocation{Identity: fmt.Sprint("spiffe://test.example/client/c", i)}
				if m := r.Request(&protocol.Revoke{Entry: entry}); brokertest.Code(m) != 0 {
					t.Fatal(m)
				}
			}

			runtime.ReadMemStats(&after)
			return after.TotalAlloc - before.TotalAlloc
		}

		short := revoke(0, 100)
		revoke(100, 900)
		if long := revoke(900, 1000); long > 2*short {
			t.Errorf("the first 100 revocations allocated %d bytes, and the last 100 allocated %d", short, long)
		}
	})
}

package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// A node samples a group from a view, and the records can be deleted before it reads them. If it then forgot that one
// has expired, its next sample would report a lost job.
func TestAPurgeDuringASampleHidesNoExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true})
		admin := n.Cluster.Native("admin")

		// The record expires between two of the node's own samples.
		_, err := admin.Publish(t.Context(), "t", client.Record{TTL: 22 * time.Second})
		wantError(t, err, nil)
		createGroup(t, n, "g", client.GroupSpec{Topics: []string{"t"}})

		view := n.Replica.View()
		g, _ := view.Group("g")
		sample := func() group.Lag {
			reader := sessionNode(n.Broker).Groups.LagReader(view)
			reader.Foresight = 10 * time.Second
			return reader.Native(g, group.Partitions(view, g)[0])
		}

		time.Sleep(21 * time.Second)
		sample()

		time.Sleep(time.Second + time.Millisecond)
		_, err = admin.Topics().Purge(t.Context(), "t")
		wantError(t, err, nil)

		if lag := sample(); lag.Skippable != 1 {
			t.Errorf("got the lag %+v, want the expired record as skippable", lag)
		}
	})
}

package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestIdleLeaderDropsAnAbandonedImport(t *testing.T) {
	suite.Need(t, suite.Nightly, "a day of virtual time")

	synctest.Test(t, func(t *testing.T) {
		replica := brokertest.Start(t, brokertest.Options{Memory: true}).Replica
		begin := state.Encode(&state.BeginImport{Name: "orders", Ranges: []topic.OffsetRange{{End: 1}}, By: "admin"})
		if _, _, err := replica.ProposeAndWait(t.Context(), begin); err != nil {
			t.Fatal(err)
		}

		time.Sleep(importstate.ImportIdleMax - time.Minute)
		if replica.View().Import("orders") == nil {
			t.Fatal("the import is gone before a day has passed")
		}

		time.Sleep(2 * time.Minute)
		if replica.View().Import("orders") != nil {
			t.Error("the import is still there after a day without progress")
		}
	})
}

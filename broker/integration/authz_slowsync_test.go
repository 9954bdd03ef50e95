package integration

import (
	"context"
	"io"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

func TestAGroupThatIsCreatedDuringASyncKeepsItsMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}

		// A sync logs a new policy after it has read the state, so the logger can hold it up there.
		var stallNext atomic.Bool
		stalled, resume := context.WithCancel(t.Context())
		stall := func(_ []string, a slog.Attr) slog.Attr {
			if a.Value.String() == "policy in force" && stallNext.Swap(false) {
				<-stalled.Done()
			}
			return a
		}

		logger := slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: stall}))
		n := brokertest.Start(t, brokertest.Options{Memory: true, Logger: logger})
		c := n.Cluster.Native("user")
		ctx := t.Context()
		must(c.Topics().Create(ctx, "jobs", client.TopicSpec{}))

		stallNext.Store(true)
		setPolicy := &policystate.SetPolicy{Expect: 1, Document: []byte(brokertest.Policy + "\n")}
		result, _, err := n.Replica.ProposeUnlessRefused(ctx, state.Encode(setPolicy))
		synctest.Wait()
		if stallNext.Load() {
			t.Fatalf("no sync has stalled: %s, %v", result.Text, err)
		}

		must(c.Groups().Create(ctx, "g", client.GroupSpec{Topics: []string{"jobs"}}, client.Earliest()))
		member, err := c.OpenConsumer(ctx, "g", client.ConsumeOptions{})
		must(member, err)
		synctest.Wait()

		resume()
		synctest.Wait()

		must(c.Publish(ctx, "jobs", client.Record{}))
		must(member.Next(ctx))
	})
}

package retention

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/storage/plan"
)

// TestWaitForAnotherProposalCanEnd: that one may wait long for a quorum. With a mutex, the clock of a test would stop.
func TestWaitForAnotherProposalCanEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := new(Merger)
		go func() { _, _ = g.propose(t.Context(), always(func() *plan.Merge { <-t.Context().Done(); return nil })) }()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := g.propose(ctx, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	})
}

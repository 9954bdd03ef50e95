package client_test

import (
	"errors"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TestNextWhileClosing closes subscriptions while somebody reads: each call of Next gives a message or an error, never
// neither. (An interrupted sub got neither, printed it, and panicked.)
func TestNextWhileClosing(t *testing.T) {
	const records = 100
	m := &protocol.Deliver{Sub: 1, Parts: []protocol.DeliverPart{{Topic: "orders", Next: records, Records: records,
		Batches: storedBatch(records)}}}
	for range 1000 {
		feed := client.NewFeed(m)
		feed.Next()
		sub := feed.Subscription()
		var reading atomic.Bool
		go func() {
			for !reading.Load() {
				runtime.Gosched()
			}
			sub.Close()
		}()

		for {
			m, err := sub.Next(t.Context())
			if errors.Is(err, client.ErrClosed) {
				break
			}
			if m == nil || err != nil {
				t.Fatalf("next: %v, %v; want a message, or %v", m, err, client.ErrClosed)
			}
			reading.Store(true)
		}
	}
}

package client_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TestRefusalThatNamesNoRecordFailsTheBatch covers a refusal without positions, and one whose positions are outside
// the batch. Sending the records again would repeat the refusal forever.
func TestRefusalThatNamesNoRecordFailsTheBatch(t *testing.T) {
	for name, refused := range map[string][]protocol.RefusedRecords{
		"no positions":      nil,
		"outside the batch": {{Code: protocol.CodeInvalid, Positions: []byte{1 << 4}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.broker.create("orders", 1)

				// The broker accepts any further attempt, so a record that is sent again would be stored.
				hasRefused := false
				f.answerWith(func(c *fakeConn, id uint64, m protocol.Message) bool {
					if m.Kind() != protocol.KindPublish || hasRefused {
						return false
					}

					hasRefused = true
					c.send(id, &protocol.Error{Code: protocol.CodeInvalid, Outcome: protocol.OutcomeRejected,
						Text: "malformed batch", Refused: refused})
					return true
				})

				// Records that wait for the topic's metadata share one batch.
				c := f.dial()
				futures := make([]*client.Future, 4)
				f.broker.mu.Lock()
				for i := range futures {
					futures[i] = c.PublishAsync(t.Context(), "orders", client.Record{})
				}
				f.broker.mu.Unlock()

				for i, future := range futures {
					_, err := future.Wait(t.Context())
					rejected, ok := errors.AsType[*client.RejectedError](err)
					if !ok || rejected.Code != protocol.CodeInvalid || rejected.Text != "malformed batch" {
						t.Errorf("record %d: got %v, want the broker's error", i, err)
					}
				}
			})
		})
	}
}

package client_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// TestImpossibleDurations: durations that the protocol cannot carry are refused before anything is sent, so even a
// closed client reports them.
func TestImpossibleDurations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFixture(t).dial()
		if err := c.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, d := range []time.Duration{-time.Second, 500 * time.Microsecond} {
			_, topicErr := c.Topics().Create(t.Context(), "t", client.TopicSpec{MaxAge: d})
			_, _, createErr := c.Groups().Create(t.Context(), "g", client.GroupSpec{AckWait: d}, client.Earliest())
			_, alterErr := c.Groups().Alter(t.Context(), "g", client.GroupSpec{Backoff: []time.Duration{0, d}},
				client.AlterBackoff)
			for _, err := range []error{topicErr, createErr, alterErr} {
				if _, rejected := errors.AsType[*client.RejectedError](err); !rejected || !strings.Contains(err.Error(), "1ms") {
					t.Errorf("%v: %v", d, err)
				}
			}
		}
	})
}

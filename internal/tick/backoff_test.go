package tick_test

import (
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

func TestBackoffDoublesUpToItsLimitUntilItIsReset(t *testing.T) {
	b := tick.Backoff{Min: 2, Max: 7}
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next()}
	b.Reset()
	got = append(got, b.Next())

	if want := []time.Duration{2, 4, 7, 7, 2}; !slices.Equal(got, want) {
		t.Errorf("got the pauses %v, want %v", got, want)
	}
}

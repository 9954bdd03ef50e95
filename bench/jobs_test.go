package bench

import (
	"testing"
	"time"
)

func TestIdealTime(t *testing.T) {
	// One worker does 5 and 2, and the other one 1, 1 and 4.
	if got := idealTime([]time.Duration{5, 1, 1, 4, 2}, 2); got != 7 {
		t.Errorf("the last job ends at %d", got)
	}
}

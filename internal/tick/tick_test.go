package tick_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

func TestAlignedTicksAtMultiplesOfItsInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		began := time.Now()
		time.Sleep(300 * time.Millisecond)

		// The second iteration ends too close to the next multiple, and the third misses one.
		work := []time.Duration{0, 950 * time.Millisecond, 1500 * time.Millisecond}
		var got []time.Duration
		for now := range tick.Aligned(ctx, time.Second) {
			got = append(got, now.Sub(began))
			if len(work) == 0 {
				cancel()
				continue
			}
			time.Sleep(work[0])
			work = work[1:]
		}

		want := []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 6 * time.Second}
		if !slices.Equal(got, want) {
			t.Errorf("got ticks after %v, want %v", got, want)
		}
	})
}

func TestEvery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		began, ticks := time.Now(), 0
		for now := range tick.Every(ctx, time.Second) {
			ticks++
			if got := now.Sub(began); got != time.Duration(ticks)*time.Second {
				t.Errorf("tick %d after %v", ticks, got)
			}
			if ticks == 3 {
				cancel()
			}
		}

		if ticks != 3 {
			t.Errorf("%d ticks, want 3: the loop ends with its context", ticks)
		}

		for range tick.Every(t.Context(), time.Hour) {
			break
		}
	})
}

// TestEveryEnded: a tick that is due when the context ends is not yielded.
func TestEveryEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range 100 { // a select with two ready cases chooses at random
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()

			ticks := 0
			for range tick.Every(ctx, time.Second) {
				ticks++
				if ticks > 1 {
					t.Fatal("a tick after the context has ended")
				}
				time.Sleep(time.Second)
				cancel()
			}
		}
	})
}

func TestStopEndsTheLoopAndWaitsForIt(t *testing.T) {
	ended := false
	stop := tick.Start(t.Context(), func(ctx context.Context) {
		<-ctx.Done()
		ended = true
	})
	stop()
	if !ended {
		t.Error("stop returned before the loop")
	}
	stop()
}

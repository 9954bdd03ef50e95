package background_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/internal/background"
)

const period = 4 * time.Second

// during runs step again and again on several goroutines for a period, while bytesPerMs are appended.
func during(s *background.Scheduler, bytesPerMs int64, goroutines int, newStep func() func()) (steps []int) {
	var running sync.WaitGroup
	end := time.Now().Add(period)
	running.Go(func() {
		for ; bytesPerMs > 0 && time.Now().Before(end); time.Sleep(time.Millisecond) {
			s.Appended(bytesPerMs)
		}
	})

	steps = make([]int, goroutines)
	for i := range steps {
		running.Go(func() {
			for step := newStep(); time.Now().Before(end); steps[i]++ {
				step()
			}
		})
	}

	running.Wait()
	return steps
}

func wantNear(t *testing.T, name string, steps []int, want int) {
	t.Helper()
	for _, n := range steps {
		if n < want*9/10 || n > want*11/10 {
			t.Errorf("%s: %v steps, want about %d each", name, steps, want)
			return
		}
	}
}

// TestTasksGetAShare: beside a foreground, tasks get equal parts of an eighth of the cores, unless they are behind.
func TestTasksGetAShare(t *testing.T) {
	const all = int(period / time.Millisecond)
	for name, c := range map[string]struct {
		cores, tasks    int
		appended        int64
		behind, hurried bool
		want            int
	}{
		"idle":       {2, 1, 0, false, false, all},
		"busy":       {2, 1, 1, false, false, all / 4},
		"four tasks": {2, 4, 1, false, false, all / 16},
		"many cores": {64, 4, 1, false, false, all},
		"behind":     {2, 4, 1, true, false, all},
		"hurried":    {2, 1, 1, false, true, all/4 + all*3/4/4}, // for the first second
	} {
		synctest.Test(t, func(t *testing.T) {
			s := background.New(c.cores)
			if c.hurried {
				s.Hurry()
			}
			wantNear(t, name, during(s, c.appended, c.tasks, func() func() {
				task := s.Task(func() bool { return c.behind })
				return func() { time.Sleep(time.Millisecond); task.Yield() }
			}), c.want)
		})
	}
}

// TestColdReadersGetAShare: readers share a rate, but each stays twice as fast as the publishers.
func TestColdReadersGetAShare(t *testing.T) {
	const bytes, all = 256 << 10, int(period / time.Millisecond)
	for name, c := range map[string]struct {
		appended int64
		want     int
	}{
		"idle":            {0, all},
		"slow publishers": {1, 4 * (128 << 20) / bytes / 8},
		"fast publishers": {bytes / 8, all / 4 * 9 / 10}, // a little less while their rate rises
	} {
		synctest.Test(t, func(t *testing.T) {
			s := background.New(2)
			wantNear(t, name, during(s, c.appended, 8, func() func() {
				return func() { time.Sleep(max(s.ColdRead(bytes), time.Millisecond)) }
			}), c.want)
		})
	}
}

// TestLongPausesEndEarly: the pause after a slow slice ends with its reason.
func TestLongPausesEndEarly(t *testing.T) {
	for _, why := range []string{"idle", "hurried", "behind"} {
		synctest.Test(t, func(t *testing.T) {
			s, change := background.New(1), time.Now().Add(200*time.Millisecond)
			task := s.Task(func() bool { return why == "behind" && time.Now().After(change) })
			var running sync.WaitGroup
			running.Go(func() {
				for ; time.Since(change) < time.Second; time.Sleep(time.Millisecond) {
					if why != "idle" || time.Now().Before(change) {
						s.Appended(1)
					}
					if why == "hurried" && time.Now().After(change) {
						s.Hurry()
					}
				}
			})

			task.Yield()
			time.Sleep(100 * time.Millisecond)
			task.Yield()
			if time.Since(change) < 0 || time.Since(change) > 100*time.Millisecond {
				t.Errorf("%s: the pause ended %v later", why, time.Since(change))
			}
			running.Wait()
		})
	}
}

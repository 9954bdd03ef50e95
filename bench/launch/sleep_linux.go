package launch

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// newSleeper returns a precise sleep function for one goroutine. Go's own timers are up to 1 ms late in an idle
// process.
func newSleeper() (sleep func(time.Duration), release func() error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return pause, func() error { return nil }
	}

	timer := os.NewFile(uintptr(fd), "timer")
	return func(d time.Duration) {
		if d > 0 && unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil) == nil {
			_, _ = timer.Read(make([]byte, 8))
		}
	}, timer.Close
}

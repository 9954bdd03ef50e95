//go:build !linux

package launch

import "time"

// newSleeper returns pause, which may be up to 1 ms late.
func newSleeper() (sleep func(time.Duration), release func() error) {
	return pause, func() error { return nil }
}

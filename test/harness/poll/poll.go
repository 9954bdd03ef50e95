// Package poll lets a test wait for a state that no event announces, such as the status of another process.
//
// This package is not part of the stable API, and may change in any release.
package poll

import (
	"errors"
	"testing"
	"time"
)

// Timeout is long enough for anything on a slow machine.
const Timeout = 5 * time.Minute

// Until calls check at once, and then after each interval, until it returns nil. After the timeout, it fails the test
// with what it has waited for and the last error. Call it from the test's goroutine. In a synctest bubble, the times
// are virtual.
func Until(t testing.TB, what string, interval, timeout time.Duration, check func() error) {
	t.Helper()
	deadline := time.Now().Add(timeout)

	for {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("waited %v for %s: %v", timeout, what, err)
		}

		<-time.After(interval)
	}
}

// True turns a condition into a check for Until.
func True(condition func() bool) func() error {
	return func() error {
		if !condition() {
			return errors.New("the condition is still false")
		}
		return nil
	}
}

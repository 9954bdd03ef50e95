package progress_test

import (
	"context"
	"errors"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/internal/progress"
)

const timeout = 8 * time.Second

func TestCallsTimeOutOnlyOnceProgressStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		c := &progress.Conn{Conn: near}
		c.SetReadTimeout(timeout)
		c.SetWriteTimeout(timeout)

		const slowBytes = 20
		go func() {
			for range slowBytes {
				time.Sleep(timeout / 2)
				_, _ = far.Read(make([]byte, 1)) // the writer reports errors
			}
		}()
		began := time.Now()
		check := func(call string, err error) {
			idle := time.Since(began) - slowBytes*timeout/2
			if !errors.Is(err, os.ErrDeadlineExceeded) || idle < timeout || idle > timeout*5/4 {
				t.Errorf("%s: %v after %v without progress, want a timeout after %v", call, err, idle, timeout)
			}
		}

		written := make(chan int)
		go func() {
			n, err := c.Write(make([]byte, 2*slowBytes))
			check("write", err)
			written <- n
		}()
		_, err := c.Read(make([]byte, 1))
		check("read", err)
		if n := <-written; n != slowBytes {
			t.Errorf("wrote %d bytes, want %d", n, slowBytes)
		}
	})
}

func TestContextsEndOnlyOnceProgressStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := errors.New("stuck")
		outer, cancel := progress.WithTimeout(t.Context(), timeout, stuck)
		defer cancel()
		inner, cancel := progress.WithTimeout(outer, time.Hour, nil)
		defer cancel()

		for range 20 {
			time.Sleep(timeout / 2)
			progress.Note(inner)
		}
		last := time.Now()
		<-inner.Done()
		if err := context.Cause(inner); !errors.Is(err, stuck) || time.Since(last) != timeout {
			t.Errorf("%v after %v without progress, want %v after %v", err, time.Since(last), stuck, timeout)
		}
	})
}

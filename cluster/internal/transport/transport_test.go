package transport

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"
)

func TestClosingLogsNothing(t *testing.T) {
	var log strings.Builder
	synctest.Test(t, func(t *testing.T) {
		transport := New(Options{Logger: hclog.New(&hclog.LoggerOptions{Output: &log})})

		// Close begins with this step. On a busy machine, raft's goroutines run before the next one.
		transport.stop()
		synctest.Wait()

		if err := transport.Close(); err != nil {
			t.Error(err)
		}
	})

	if log.Len() > 0 {
		t.Error(&log)
	}
}

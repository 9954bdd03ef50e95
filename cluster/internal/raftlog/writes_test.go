package raftlog_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
)

// A leader that has yielded for its slow disk stores a term and a vote, with several fsyncs each.
func TestSlowStepsDoNotAddUpToAHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := openNew(t)
		defer l.Close()

		failpoint.Arm("meta.write", failpoint.Hang, 1)
		failpoint.Arm("meta.syncdir", failpoint.Hang, 1)
		defer failpoint.Disarm()

		stored := make(chan error)
		go func() { stored <- l.SetUint64([]byte("CurrentTerm"), 2) }()

		const fsync = 3 * time.Second
		for range 2 {
			time.Sleep(fsync)
			if silent := l.Writes.Longest(); silent != fsync {
				t.Errorf("the disk counts as silent for %v, want %v", silent, fsync)
			}
			failpoint.Release()
		}

		if err := <-stored; err != nil {
			t.Error(err)
		}
	})
}

package raftlog_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// sleepingDisk is a log whose writes only take time.
type sleepingDisk struct {
	raft.LogStore
	seconds atomic.Int64
}

func (d *sleepingDisk) StoreLogs([]*raft.Log) error { return d.sync() }

func (d *sleepingDisk) sync() error {
	time.Sleep(time.Duration(d.seconds.Load()) * time.Second)
	return nil
}

func TestIdleDiskCountsAsSlowForAsLongAsItIs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &sleepingDisk{}
		timed := &raftlog.Timed{LogStore: disk}
		stop := tick.Start(t.Context(), func(ctx context.Context) { timed.RunProbes(ctx, disk.sync) })
		defer stop()

		disk.seconds.Store(2)
		if err := timed.StoreLogs(nil); err != nil {
			t.Fatal(err)
		}

		for i, step := range []struct {
			seconds int64
			wait    time.Duration
			slow    bool
		}{{2, 8 * time.Second, false}, {2, 8 * time.Second, true}, {2, time.Hour, true}, {0, 8 * time.Second, false}} {
			disk.seconds.Store(step.seconds)
			time.Sleep(step.wait)
			if got := timed.Latency(); got.IsSlow() != step.slow || timed.WasBusy(time.Second) {
				t.Errorf("step %d: %+v, want an idle disk that is slow: %v", i, got, step.slow)
			}
		}
	})
}

package recovery

import (
	"context"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// DataDirReport is the state of a stopped node's data folder, except for the segments.
type DataDirReport struct {
	Node      string // the node that owns the folder; "" if node.json is damaged or missing
	NodeError string // what is wrong with node.json or the parts of the folder; "" = nothing

	First, Last  uint64 // first and last index of the raft log; 0 if the log is empty
	ExpectedLast uint64 // the entry that the log must reach; 0 = unknown
	Entries      uint64 // number of entries that were read
	Bytes        uint64 // total size of their data
	LogError     string // the first thing that is wrong with the log; "" = nothing
}

// CheckDataDir reads node.json and every entry of the raft log, and compares the log with the newest sealed segment as
// a starting node would. Damage goes into the report. An error means that the check could not finish: ctx ended, or the
// machine is short of disk space, file descriptors or memory.
func CheckDataDir(ctx context.Context, d *datadir.Dir, keys *keyring.Ring,
	sealed func() (storage.Head, bool)) (DataDirReport, error) {
	var r DataDirReport
	err := d.Load()
	if unfinished := d.CheckRestored(); unfinished != nil {
		err = unfinished // this also explains a missing node.json
	}
	if err != nil {
		r.NodeError = fmt.Sprint(err)
	}

	r.Node = d.Node()
	if err := r.checkLog(ctx, d.Raft(), keys, sealed); durable.IsShortage(err) {
		return r, err
	} else if err != nil {
		r.LogError = fmt.Sprint(err)
	}

	if ctx.Err() != nil {
		return r, context.Cause(ctx)
	}
	return r, nil
}

// checkLog reads every entry of the raft log, which verifies it, and fills in the bounds and totals of the report.
func (r *DataDirReport) checkLog(ctx context.Context, dir string, keys *keyring.Ring,
	sealed func() (storage.Head, bool)) error {
	log, err := raftlog.OpenReadOnly(dir, keys, sealed)
	if err != nil {
		return err
	}
	defer log.Close()

	r.ExpectedLast = log.ExpectedLast()
	if r.First, r.Last, err = log.Bounds(); err != nil {
		return err
	}
	if err := log.Check(); err != nil {
		return err
	}

	// Both bounds of an empty log are 0, which is not an entry.
	for i := r.First; i <= r.Last && i > 0 && ctx.Err() == nil; i++ {
		var l raft.Log
		if err := log.GetLog(i, &l); err != nil {
			return err
		}
		r.Entries++
		r.Bytes += uint64(len(l.Data))
	}

	return nil
}

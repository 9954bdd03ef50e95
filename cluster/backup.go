package cluster

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/internal/retention"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/storage"
)

// Snapshot is a backup that is ready to be streamed.
type Snapshot struct {
	*storage.Export

	// TieredRecords counts the records that the snapshot lacks because only the bucket has them. The count comes from the
	// state inside the snapshot.
	TieredRecords uint64
}

// Snapshot ends the active segment and returns all segments up to it as a stream. So it has every record that was
// acknowledged before the call, and none that is published later, or was deleted, tiered or expired by then. It
// waits until the segment is sealed. The files of the stream stay until the export is closed.
func (r *Replica) Snapshot(ctx context.Context, program string) (*Snapshot, error) {
	defer r.options.Log.PauseCompaction()() // trims after the rotation must not reach the stream

	number, err := r.rotateNow(ctx)
	if err == nil {
		err = r.options.Log.WaitSealedUnlessFull(ctx, number)
	}
	if err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}

	head := snapshot.Head{Cluster: r.View().ClusterID(), Node: r.options.NodeID, Program: program,
		TimeMs: time.Now().UnixMilli(), Version: format.Backup.At(r.View().ClusterVersion())}
	s := new(Snapshot)

	// Which records are readable is decided by the state inside the snapshot, not by this node's newer state.
	readable := func(chunks iter.Seq2[[]byte, error]) (*storage.Readable, error) {
		m, err := state.Restore(r.options.Limits, chunks)
		if err != nil {
			return nil, err
		}
		for p := range m.View().Partitions() {
			s.TieredRecords += uint64(p.Local() - p.Low)
		}
		return retention.Readable(m.View(), m.View().TimeMs()), nil
	}

	if s.Export, err = r.options.Log.Exporter.Pin().Export(number, head, readable); err != nil {
		return nil, err
	}
	return s, nil
}

// ArchiveRecipients returns the keys that the archive is encrypted for, or nil if there is no archive.
func (r *Replica) ArchiveRecipients() archive.Recipients {
	if r.options.Archive == nil {
		return nil
	}
	return r.options.Archive.Recipients
}

// rotateNow ends the active segment and returns its number. It works on any node.
func (r *Replica) rotateNow(ctx context.Context) (uint64, error) {
	// This node may lag, and so may not know which segment is active. Asking to rotate a segment that has already ended
	// changes nothing, but the index of that command tells this node how far it must catch up.
	if !r.SingleNode() {
		auth, _ := r.fsm.authVersion()
		_, index, err := r.SubmitAndWait(ctx, auth, state.Encode(&state.RotateSegment{}))
		if err == nil {
			err = r.WaitApplied(ctx, index)
		}
		if err != nil {
			return 0, err
		}
	}

	for {
		number := r.View().Segment()
		auth, _ := r.fsm.authVersion()
		result, index, err := r.SubmitAndWait(ctx, auth,
			state.Encode(&state.RotateSegment{Segment: number}))
		if err != nil {
			return number, err
		}
		if err := r.WaitApplied(ctx, index); err != nil || result.Status.Done() {
			return number, err
		}

		// The command shared its entry with the rotation of the previous segment, and an entry rotates only once.
		// Try again in the next entry.
	}
}

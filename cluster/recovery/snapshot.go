package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/storage"
)

// SnapshotReport describes the contents of a valid snapshot.
type SnapshotReport struct {
	Head        snapshot.Head
	Digest      string // SHA-256 of the contents, hex
	Contents    storage.Contents
	Topics      int
	Partitions  int
	Revocations int
	Policy      uint64  // version of the policy
	Tiered      *Tiered // records that are only in the bucket, not in the snapshot; nil = none

	view *state.View
}

// VerifySnapshot reads a snapshot to its end and checks all of it: the checksums of the file, every batch, every
// segment, and that the state fits the records. Errors wrap snapshot.ErrNotSnapshot, snapshot.ErrNewer or
// snapshot.ErrCorrupt, or say that a part was written by a newer program.
func VerifySnapshot(ctx context.Context, in io.Reader) (*SnapshotReport, error) {
	r, err := snapshot.NewReader(in)
	if err != nil {
		return nil, err
	}

	var m *state.Machine
	contents, err := storage.VerifySnapshot(ctx, r, func(chunks iter.Seq2[[]byte, error]) (err error) {
		m, err = restoreState(r.Head(), chunks)
		return err
	})
	if err != nil {
		return nil, err
	}

	view := m.View()
	report := &SnapshotReport{Head: *r.Head(), Digest: r.Digest(), Contents: contents.Contents,
		Topics: view.TopicCount(), Revocations: len(view.Revocations()), Policy: view.Policy().Version,
		Tiered: tieredOf(view), view: view}

	// The snapshot must hold every record that its state expects on disk. Those below Local are deleted or tiered.
	for p := range view.Partitions() {
		report.Partitions++
		if err := contents.CheckCoverage(p.ID, p.Local(), p.Next); err != nil {
			return nil, fmt.Errorf("topic %s, %w", p.Topic, err)
		}
	}
	return report, nil
}

// restoreState makes a state machine from a snapshot, and compares it with the head of the snapshot.
func restoreState(h *snapshot.Head, chunks iter.Seq2[[]byte, error]) (*state.Machine, error) {
	m, err := state.Restore(apply.Limits{}, chunks)
	if errors.Is(err, checkpoint.ErrDamaged) && !errors.Is(err, format.ErrPrerelease) {
		return nil, fmt.Errorf("%w: %w", snapshot.ErrCorrupt, err)
	}
	if err != nil {
		return nil, err
	}

	view := m.View()
	last := h.Segments[len(h.Segments)-1].Last
	if view.Applied() != h.Index || view.Segment() != last+1 || view.ClusterID() != h.Cluster {
		return nil, fmt.Errorf("%w: it says entry %d and segment %d of cluster %s, its state is of entry %d and segment %d "+
			"of cluster %s", snapshot.ErrCorrupt,
			h.Index, last, h.Cluster, view.Applied(), view.Segment()-1, view.ClusterID())
	}
	return m, nil
}

package recovery

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
)

// recoveryEntry returns the entry that begins a new cluster after a restore or a recovery. It holds the command c,
// followed by a segment rotation. The epoch comes from the clock; c.Epoch is the minimum that the operator has asked
// for.
func recoveryEntry(view *state.View, c state.Recover) []byte {
	c.From = view.ClusterID()
	c.Epoch = view.NextEpoch(time.Now(), c.Epoch)

	entry := state.AppendCommand(state.AppendEntryHeader(nil, view.TimeMs()), state.Encode(&c))
	return state.AppendCommand(entry, state.Encode(&state.RotateSegment{Segment: view.Segment()}))
}

// applyRecovery applies a recoveryEntry. It fails if the state machine rejects any of its commands.
func applyRecovery(m *state.Machine, index uint64, entry []byte) (*apply.Effects, error) {
	var e apply.Effects
	if err := m.Apply(index, entry, &e); err != nil {
		return nil, err
	}
	for _, r := range e.Results {
		if !r.Status.Done() {
			return nil, errors.New(r.Text)
		}
	}
	return &e, nil
}

// Descendant says where a new cluster continues the old one.
type Descendant struct {
	Epoch   timeline.Epoch `json:"epoch"`
	Time    time.Time      `json:"time"`    // log time of the last entry taken over from the old cluster
	Ends    []PartitionEnd `json:"ends"`    // sorted by topic and partition
	Aborted []string       `json:"aborted"` // transactional ids whose transaction was open
	Retired int            `json:"retired"` // number of retired transactional ids, including Aborted

	Tiered *Tiered `json:"tier,omitempty"` // records that are read from the bucket of the old cluster
}

// PartitionEnd is the first offset of a partition that may have another record in the old cluster than in the new one.
type PartitionEnd struct {
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	End       int64  `json:"end"`
}

// descendantOf describes the new cluster. view must be the state right after a recoveryEntry.
func descendantOf(view *state.View) *Descendant {
	parent := view.Ancestors()[len(view.Ancestors())-1]
	d := &Descendant{Epoch: view.Epoch(), Time: time.UnixMilli(parent.TimeMs).UTC(), Ends: []PartitionEnd{},
		Aborted: []string{}, Tiered: tieredOf(view)}

	for p := range view.Partitions() {
		if p.ID != view.SchedulePartition() {
			end, _ := parent.End(p.ID)
			d.Ends = append(d.Ends, PartitionEnd{string(p.Topic), p.Index, int64(end)})
		}
	}
	slices.SortFunc(d.Ends, func(a, b PartitionEnd) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})

	for t := range view.Transactions() {
		d.Retired++

		// Only the recovery entry comes after parent.Index, so it has changed this transaction by aborting it.
		if t.ChangedIndex > parent.Index {
			d.Aborted = append(d.Aborted, string(t.ID))
		}
	}
	return d
}

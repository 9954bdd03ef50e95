package groupstate

import (
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// LossRecentFor is how long a loss counts as recent, from the group's next settlement in the partition.
const LossRecentFor = time.Hour

// recentLoss is the part of Cursor.Lost that has come without a pause of LossRecentFor. Without it, the loss of a slow
// group would show only between a deletion and the next settlement.
type recentLoss struct {
	records uint64
	atMs    int64 // the log time at which the last of them was counted
}

func (l recentLoss) recordsAt(nowMs int64) uint64 {
	if nowMs-l.atMs > LossRecentFor.Milliseconds() {
		return 0
	}
	return l.records
}

func (l *recentLoss) item(f *codec.Fields) {
	checkpoint.Tag(f, recentLossTag)
	codec.Uint(f, &l.records)
	codec.UintMax(f, &l.atMs, field.TimeMsMax)
	f.Require(l.records > 0, codec.ErrRange)
}

// noteLoss adds the records that a changed cursor has lost. stored is the cursor that it replaces, or nil.
func (m *Machine) noteLoss(stored, changed *Cursor) {
	lostBefore := uint64(0)
	if stored != nil {
		lostBefore = stored.Lost
	}

	if m.Has(feature.RecentLoss) && changed.Lost > lostBefore {
		changed.recentLoss = recentLoss{changed.recentLoss.recordsAt(m.TimeMs()) + changed.Lost - lostBefore, m.TimeMs()}
	}
}

// LostLately returns the part of Cursor.Lost that is recent at the log time nowMs. That includes all records that were
// deleted since the group's last settlement in the partition.
func (v *GroupView) LostLately(g topic.GroupID, id topic.PartitionID, nowMs int64) uint64 {
	stored, ok := btree.Get(&v.cursors, cursorKey{id, g}.treeKey())
	if !ok {
		stored = &Cursor{}
	}

	part, _ := v.Partition(id)
	return stored.trimmed(part.Low).Lost - stored.Lost + stored.recentLoss.recordsAt(nowMs)
}

package recovery

import (
	"context"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// errSurvivorDamaged is wrapped by errors about records that a survivor has lost.
var errSurvivorDamaged = errors.New("no other node is left to repair it. Recover on another survivor, or " +
	"restore a backup")

// verify reads every sealed segment, and makes sure that no record that the state knows of is missing. On a standby it
// reads only the segment summaries, because clients are waiting and there is no other survivor to choose.
func (s *Survivor) verify(ctx context.Context, report func(storage.SegmentStatus)) error {
	spans := map[topic.PartitionID][]plan.Span{}
	damaged := 0
	var firstDamage string
	read := storage.Verify
	if s.Report.Standby {
		read = storage.List
	}

	err := read(ctx, s.dir.Store(), s.keys, func(st storage.SegmentStatus) {
		report(st)

		// The manifest is reported like a segment, but holds no records.
		if st.Error != "" && st.Name != storage.ManifestFile {
			damaged++
			if damaged == 1 {
				firstDamage = st.Name + ": " + st.Error
			}
		}

		for e := range st.Extents.All() {
			spans[e.Partition] = append(spans[e.Partition], plan.Span{Base: int64(e.Base), Next: int64(e.Next)})
		}
	})

	switch {
	case err != nil:
		return err
	case damaged > 0:
		return fmt.Errorf("%d sealed segments are corrupt, and %w; the first: %s", damaged, errSurvivorDamaged, firstDamage)
	}

	// The sealed segments, followed by the records that are only in the raft log, must cover each partition.
	for p := range s.machine.View().Partitions() {
		var tail plan.Span
		if base, there := s.tails[p.ID]; there {
			tail = plan.Span{Base: int64(base), Next: int64(p.Next)}
		}
		if gap, _, missing := plan.MissingRange(int64(p.Local()), int64(p.Next), spans[p.ID], tail); missing {
			return fmt.Errorf("topic %s, partition %d: records %d to %d are missing, and %w", p.Topic, p.Index,
				gap.Base, gap.Next-1, errSurvivorDamaged)
		}
	}

	return nil
}

package offloader

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

const (
	objectBytesMin = 1 << 20 // less of a partition waits, unless it is overdue or a disk needs the space
	roundSegments  = 16      // at most; they are open at the same time
	pressurePart   = 4       // a round for space moves this part of the sealed records
)

// pressure says how much the disks need space.
type pressure int

const (
	relaxed    pressure = iota
	halfFull            // topics without a local age move their oldest records
	nearlyFull          // all tiered topics do, however few they are
	short               // also the newest
)

// round is what moves next: for each partition, its local records up to an offset.
type round struct {
	ends   map[topic.PartitionID]topic.Offset
	urgent bool
}

func (r round) partitions() []topic.PartitionID { return slices.Sorted(maps.Keys(r.ends)) }

// candidate is a partition of a tiered topic.
type candidate struct {
	local topic.Offset
	limit topic.Offset  // records from here on cannot move yet, so they must not fill the round
	age   time.Duration // Spec.LocalAge
	end   topic.Offset  // of what is due
	bytes uint64
}

// plan finds the next round, and notes the backlog. It cuts all partitions at the end of a segment.
func (t *term) plan() (round, error) {
	view, nowMs := t.View(), t.NowMs()
	all := map[topic.PartitionID]*candidate{}
	sealedBytes := uint64(0)
	view.Topics("", func(topic *state.Topic) bool {
		for i := 0; i < len(topic.Partitions) && topic.Spec.Tiered; i++ {
			p, _ := view.Partition(topic.Partitions[i])
			all[p.ID] = &candidate{local: p.Local(), limit: view.Stable(p.ID), age: topic.Spec.LocalAge}
			sealedBytes += t.Log.SealedBytes(p.ID)
		}
		return true
	})
	if len(all) == 0 {
		t.backlog.Store(0)
		t.freesFrom.Store(0)
		return round{}, nil
	}

	segments, _ := t.Log.Sealed()
	need := t.pressure(view, segments)
	ids := slices.Sorted(maps.Keys(all))
	roundBytes := roundSegments * uint64(t.Log.SegmentBytes())
	var due, backlog uint64

	for _, s := range segments {
		forSpace := backlog <= sealedBytes/pressurePart && (need == short || s.ID.Last <= plan.Old(view.Segment()-1))
		fits := due < roundBytes
		for e := range s.Extents.Of(ids) {
			c := all[e.Partition]
			if e.Next <= c.local || max(e.Base, c.local) >= c.limit || !(c.age > 0 && e.LastMs < nowMs-c.age.Milliseconds() ||
				forSpace && (need >= nearlyFull || need == halfFull && c.age == 0)) {
				continue
			} else if s.Damaged {
				c.limit = min(c.limit, e.Next)
			}

			bytes := plan.Live(int64(e.Base), int64(e.Next), int64(c.local), e.Bytes)
			backlog += bytes
			if fits {
				c.end, c.bytes, due = e.Next, c.bytes+bytes, due+bytes
			}
		}
	}

	r := round{map[topic.PartitionID]topic.Offset{}, need >= nearlyFull}
	least := uint64(objectBytesMin)
	if r.urgent || backlog > due { // those above half of the mean have at least half of the bytes
		least = min(least, due/uint64(2*len(all)))
	}

	var err error
	if backlog == due && time.Since(t.looked) >= t.RetainEvery {
		t.looked, err = time.Now(), t.addOverdue(r, all, nowMs)
	}

	for id, c := range all {
		if c.bytes >= max(least, 1) {
			r.ends[id] = max(r.ends[id], c.end)
		}
		r.ends[id] = min(r.ends[id], c.limit)
		if r.ends[id] <= c.local {
			delete(r.ends, id)
			backlog -= c.bytes
		}
	}

	t.backlog.Store(backlog)
	if need == short && len(r.ends) == 0 {
		t.freesFrom.Store(view.Segment() + 1)
	} else {
		t.freesFrom.Store(1)
	}
	return r, err
}

// addOverdue adds the partitions with a record of twice their local age, also if it is not sealed or has little
// company.
func (t *term) addOverdue(r round, all map[topic.PartitionID]*candidate, nowMs int64) (first error) {
	for id, c := range all {
		if c.age == 0 {
			continue
		}
		dueMs := nowMs - c.age.Milliseconds()
		end, err := t.Log.LowOffsetByAge(id, dueMs-c.age.Milliseconds())
		if end > c.local {
			r.ends[id], err = t.Log.LowOffsetByAge(id, dueMs)
		}
		first = cmp.Or(first, err)
	}
	return first
}

// pressure judges this node's disk as if it had already lost the records that are deleted or offloaded.
func (t *term) pressure(view *state.View, segments []storage.Sealed) pressure {
	s := t.Log.Space()
	if s.Short() || t.OtherDiskShort() {
		return short
	} else if s.Free >= s.Total/2 {
		return relaxed
	}

	var all, live uint64
	for _, segment := range segments {
		all += segment.Bytes
	}

	for p := range view.Partitions() {
		live += t.Log.SealedBytes(p.ID)
	}

	switch free := s.Free + all - min(live, all); {
	case free < max(s.Total/4, 2*s.Guard):
		return nearlyFull
	case free < s.Total/2:
		return halfFull
	}
	return relaxed
}

package offloader

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

const (
	objectBytesMin  = 1 << 20 // a partition with fewer due bytes waits, unless it is overdue or space is needed
	roundSegments   = 16      // limits a round, in full segments, because they are open at the same time
	pressureDivisor = 4       // a round that frees space moves about a quarter of the sealed, tiered bytes
)

// pressure says how much the disks need space.
type pressure int

const (
	relaxed    pressure = iota // records move only when they reach their topic's local age
	halfFull                   // topics without a local age also move their oldest records
	nearlyFull                 // all tiered topics move their oldest records, even into small objects
	short                      // records in the two newest sealed segments may move, too
)

// round describes the records that move next: for each partition, its local records up to an offset.
type round struct {
	ends   map[topic.PartitionID]topic.Offset
	urgent bool // a disk needs the space, so the uploads do not yield to publishers
}

func (r round) partitions() []topic.PartitionID { return slices.Sorted(maps.Keys(r.ends)) }

// candidate is a partition of a tiered topic.
type candidate struct {
	local topic.Offset  // its first offset on the disks
	limit topic.Offset  // records from here on cannot move yet, so they must not fill the round
	age   time.Duration // Spec.LocalAge
	end   topic.Offset  // the offset after its due records in this round
	bytes uint64        // the size of these records
}

// plan chooses the records for the next round, and updates the backlog. Records are due when they are older than their
// topic's local age, or when a disk needs space. They are chosen by whole segments, oldest first, so that a round
// empties segments and the disks can delete them. The round is valid even if there is an error.
func (t *term) plan() (round, error) {
	view, nowMs := t.View(), t.NowMs()

	// Collect the partitions of tiered topics. Records from the first open transaction on cannot move.
	candidates := map[topic.PartitionID]*candidate{}
	sealedBytes := uint64(0)
	view.StoredTopics(func(topic *topicstate.Topic) bool {
		for i := 0; i < len(topic.Partitions) && topic.Spec.Tiered; i++ {
			p, _ := view.Partition(topic.Partitions[i])
			candidates[p.ID] = &candidate{local: p.Local(), limit: view.Stable(p.ID), age: topic.Spec.LocalAge}
			sealedBytes += t.Log.Local.SealedBytes(p.ID)
		}
		return true
	})
	if len(candidates) == 0 {
		t.backlog.Store(0)
		t.mayFree.Store(false)
		return round{}, nil
	}

	segments, _ := t.Log.Local.Sealed()
	need := t.pressure(view, segments)
	ids := slices.Sorted(maps.Keys(candidates))
	roundBytes := roundSegments * uint64(t.Log.Local.SegmentBytes())

	// Find the due records. All of them count as backlog, but only the oldest fit into this round.
	var inRound, backlog uint64
	for _, s := range segments {
		// The two newest sealed segments cannot be deleted yet, so moving their records frees no space for now.
		deletable := s.ID.Last <= plan.Old(view.Segment()-1)

		// Lack of space moves only the oldest fraction of the tiered bytes at a time.
		forSpace := backlog <= sealedBytes/pressureDivisor && (need == short || deletable)
		fits := inRound < roundBytes

		for e := range s.Extents.Of(ids) {
			c := candidates[e.Partition]
			movable := e.Next > c.local && max(e.Base, c.local) < c.limit
			oldEnough := c.age > 0 && e.LastMs < nowMs-c.age.Milliseconds()
			evict := forSpace && (need >= nearlyFull || need == halfFull && c.age == 0)
			if !movable || !oldEnough && !evict {
				continue
			}

			// The upload may stop at the damage. The partition's later records must not use up every round then.
			if s.Damaged {
				c.limit = min(c.limit, e.Next)
			}

			bytes := plan.Live(int64(e.Base), int64(e.Next), int64(c.local), e.Bytes)
			backlog += bytes
			if fits {
				c.end = e.Next
				c.bytes += bytes
				inRound += bytes
			}
		}
	}

	r := round{ends: map[topic.PartitionID]topic.Offset{}, urgent: need >= nearlyFull}

	// Small objects cost requests, so a partition with few due bytes normally waits for more. But an urgent or full round
	// must make progress, even if its bytes are spread over many partitions. The threshold then drops to half of the mean:
	// the partitions above that have at least half of the bytes.
	bytesMin := uint64(objectBytesMin)
	if r.urgent || backlog > inRound {
		bytesMin = min(bytesMin, inRound/uint64(2*len(candidates)))
	}

	// The search for overdue records may read from disk. It runs only now and then, and not while rounds are full.
	var err error
	if backlog == inRound && time.Since(t.overdueCheckedAt) >= t.RetainEvery {
		t.overdueCheckedAt = time.Now()
		err = t.addOverdue(r, candidates, nowMs)
	}

	// Add the partitions that reach the threshold. Those that wait on purpose do not count as backlog.
	for id, c := range candidates {
		if c.bytes >= max(bytesMin, 1) {
			r.ends[id] = max(r.ends[id], c.end)
		}
		r.ends[id] = min(r.ends[id], c.limit)
		if r.ends[id] <= c.local {
			delete(r.ends, id)
			backlog -= c.bytes
		}
	}

	t.backlog.Store(backlog)

	// If nothing can move although a disk is short, only the next rotation can bring records that do.
	freesFrom := view.Segment()
	if need == short && len(r.ends) == 0 {
		freesFrom++
	}
	t.freesFromSegment.Store(freesFrom) // before mayFree, which Freeing reads first
	t.mayFree.Store(true)

	return r, err
}

// addOverdue adds the partitions that have a record older than twice their local age, even if it is unsealed or the
// partition is below objectBytesMin. Such a partition then moves all records older than its local age.
func (t *term) addOverdue(r round, candidates map[topic.PartitionID]*candidate, nowMs int64) (first error) {
	for id, c := range candidates {
		if c.age == 0 {
			continue
		}

		dueMs := nowMs - c.age.Milliseconds()
		end, err := t.Log.Local.LowOffsetByAge(id, dueMs-c.age.Milliseconds())
		if end > c.local {
			r.ends[id], err = t.Log.Local.LowOffsetByAge(id, dueMs)
		}
		first = cmp.Or(first, err)
	}
	return first
}

// pressure returns how urgently the disks need space.
func (t *term) pressure(view *state.View, segments []storage.Sealed) pressure {
	s := t.Log.Local.Space()
	if s.Short() || t.OtherDiskShort() {
		return short
	} else if s.Free >= s.Total/2 {
		return relaxed
	}

	// Records that are already deleted or offloaded stay on the disk until compaction. Count their space as free, or each
	// round until then would move still more records.
	var all, live uint64
	for _, segment := range segments {
		all += segment.Bytes
	}

	for p := range view.Partitions() {
		live += t.Log.Local.SealedBytes(p.ID)
	}

	switch free := s.Free + all - min(live, all); {
	case free < max(s.Total/4, 2*s.Guard):
		return nearlyFull
	case free < s.Total/2:
		return halfFull
	}
	return relaxed
}

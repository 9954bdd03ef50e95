package session

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// DeliverBytes is about how much one DELIVER frame carries; a larger batch is sent alone.
const DeliverBytes = 256 << 10

// subscription delivers the records of its partitions, as far as its credit goes. Its loop is one
// goroutine; what it waits for (records, credit, room, changes) arrives as a signal.
type subscription struct {
	stream
	patterns      []topic.Pattern
	onlyPartition int64 // only this partition of each topic, or -1

	generation atomic.Uint64 // the state.View.Generation up to which the cursors follow the topics
	incomplete atomic.Bool   // a limit has left out partitions, which are added when there is room

	// Owned by loop.
	cursors      map[cursorKey]*cursor
	reader       Reader            // has the policy against which the cursors were last checked
	staleCursors []protocol.Cursor // cursors of SUBSCRIBE whose partition is gone
	denied       bool              // the policy has left out a topic, which another policy may allow
	leftOut      int               // partitions left out by the identity's limit
	pause        time.Duration     // how long to wait after the current delivery; see storage.Log.PaceRead
	oversized    map[*cursor]int   // the size of the batches that wait until the identity has room for them

	mu      sync.Mutex
	ready   []*cursor // Guarded by mu. Cursors with records, each once, served from the front.
	bytes   int64     // Guarded by mu. The credit in bytes. One batch may take it below 0.
	records int64     // Guarded by mu. The credit in records.
}

// cursorKey is one partition of one incarnation.
type cursorKey struct {
	name        topic.Name
	incarnation topic.Incarnation
	partition   uint32
}

func keyOf(p protocol.Cursor) cursorKey {
	return cursorKey{topic.Name(p.Topic), topic.Incarnation(p.Incarnation), p.Partition}
}

// cursor is a subscription's position in a partition.
type cursor struct {
	key     cursorKey
	id      topic.PartitionID
	next    topic.Offset
	waiter  storage.Waiter
	queued  bool // Guarded by subscription.mu. It is in ready.
	removed bool // Owned by loop.

	stopPending func() bool // Owned by loop. Ends its last wait for the bucket; may be nil.
}

func newSubscription(c *Caller, m *protocol.Subscribe, patterns []topic.Pattern) *subscription {
	s := &subscription{
		stream: stream{caller: c}, patterns: patterns, onlyPartition: -1,
		cursors: map[cursorKey]*cursor{}, oversized: map[*cursor]int{},
		bytes: clampCredit(m.CreditBytes), records: clampCredit(m.CreditRecords),
	}
	if m.HasPartition {
		s.onlyPartition = int64(m.OnlyPartition)
	}
	return s
}

// clampCredit keeps sums of credit inside int64.
func clampCredit(n uint64) int64 { return int64(min(n, math.MaxInt64/4)) }

// begin finds the partitions of a new subscription and their start offsets. A client that resumes sends cursors with
// its positions. All other partitions start where m.Start says.
func (s *subscription) begin(m *protocol.Subscribe) *apierror.Error {
	view := s.caller.Node.Replica.View()

	// A client that comes from another node may name topics or offsets that this node has not applied yet.
	if s.ahead(view, m.Cursors) {
		if !s.caller.Node.Replica.IsLeader() {
			return apierror.New(protocol.CodeNotCaughtUp,
				"this node has not caught up with the position from which you want to read; try again, or ask the leader")
		}

		// No node is ahead of the leader, so here the cursors are wrong, unless the view was just outdated.
		view = s.caller.Node.Replica.View()
	}

	s.generation.Store(view.Generation())
	s.reader = s.caller.NewReader(policy.Subscribe)

	resumeAt := map[cursorKey]topic.Offset{}
	for _, p := range m.Cursors {
		resumeAt[keyOf(p)] = topic.Offset(p.Offset)
	}

	// The first pass only lists the partitions that need a start, so that Starts can search them in parallel.
	starts := s.caller.Starts(m.Start, m.Value, func(yield func(topic.PartitionID) bool) {
		room := s.assignmentRoom(m)
		s.eachPartition(view, func(key cursorKey, id topic.PartitionID) bool {
			_, resumes := resumeAt[key]
			return resumes || !room.take(key) || yield(id)
		})
	})

	// The second pass makes the cursors. SUBSCRIBED must list them all, which limits their number.
	var fail *apierror.Error
	room := s.assignmentRoom(m)
	s.eachPartition(view, func(key cursorKey, id topic.PartitionID) bool {
		p, _ := view.Partition(id)
		at, ok := resumeAt[key]
		if !ok && !room.take(key) {
			if len(m.Cursors) == 0 {
				fail = room.exceeded(&s.caller.Node.Limits)
				return false
			}

			// A subscription that resumes must not fail because others have created partitions meanwhile. Resetting the
			// generation makes refresh add them later.
			s.generation.Store(0)
			return true
		}

		if !ok {
			if at, fail = starts.Of(p); fail != nil {
				return false
			}
		} else if end := s.caller.Node.Store.NextOffset(id); at < 0 || at > end {
			fail = apierror.New(protocol.CodeOutOfRange,
				fmt.Sprintf("the cursor for %s has offset %d, which is beyond the end of the partition, %d",
					key.name, at, end))
			return false
		}

		s.add(key, id, at)
		return true
	})

	// The client's remaining cursors match no partition any more. The method answer reports them.
	s.staleCursors = slices.DeleteFunc(slices.Clone(m.Cursors),
		func(p protocol.Cursor) bool { return s.cursors[keyOf(p)] != nil })

	if fail == nil && m.Start == protocol.StartOffset && len(m.Cursors) == 0 && len(s.cursors) != 1 {
		fail = apierror.Invalid("a start offset needs exactly one partition, but the subscription has %d; name a topic and "+
			"a partition", len(s.cursors))
	}
	return fail
}

// ahead reports whether a cursor refers to a topic or partition that this node does not know yet, because the client
// was connected to a node that has applied more entries. It ignores topics that the client may not read, because the
// answer would reveal whether they exist.
func (s *subscription) ahead(view *state.View, cursors []protocol.Cursor) bool {
	subject := s.caller.Subject()
	return slices.ContainsFunc(cursors, func(p protocol.Cursor) bool {
		if name, err := topic.ParseName(p.Topic); err != nil || !subject.Decide(policy.Subscribe, name).Allow {
			return false
		}

		t, there := view.Topic(topic.Name(p.Topic))
		switch {
		case view.FutureIncarnation(topic.Incarnation(p.Incarnation)):
			return true
		case !there || uint64(t.Incarnation) != p.Incarnation:
			return false
		}

		return uint64(p.Partition) >= uint64(len(t.Partitions)) ||
			topic.Offset(p.Offset) > s.caller.Node.Store.NextOffset(t.Partitions[p.Partition])
	})
}

// eachPartition calls f for the partitions that the patterns match and the policy allows, until f returns false.
func (s *subscription) eachPartition(view *state.View, f func(cursorKey, topic.PartitionID) bool) {
	patterns := make([]string, len(s.patterns))
	for i, p := range s.patterns {
		patterns[i] = p.String()
	}

	// f may wait for a disk or the bucket, so it is not called during the search.
	var topics []*topicstate.Topic
	s.caller.Search(func() {
		view.TopicsMatching(patterns, func(t *topicstate.Topic) bool {
			topics = append(topics, t)
			return true
		})
	})

	for _, t := range topics {
		if !s.mayRead(t.Name) {
			continue
		}

		for i, id := range t.Partitions {
			if s.wantsPartition(uint32(i)) && !f(cursorKey{t.Name, t.Incarnation, uint32(i)}, id) {
				return
			}
		}
	}
}

// mayRead reports whether the policy allows a topic, and remembers if it does not.
func (s *subscription) mayRead(name topic.Name) bool {
	allowed := s.reader.subject().Decide(policy.Subscribe, name).Allow
	s.denied = s.denied || !allowed
	return allowed
}

func (s *subscription) wantsPartition(index uint32) bool {
	return s.onlyPartition < 0 || int64(index) == s.onlyPartition
}

func (s *subscription) matches(name topic.Name) bool {
	for _, p := range s.patterns {
		if p.Match(name) {
			return true
		}
	}
	return false
}

// add makes a cursor for a partition, unless it has one because two patterns match it.
func (s *subscription) add(key cursorKey, id topic.PartitionID, at topic.Offset) bool {
	if s.cursors[key] != nil {
		return false
	}
	cur := &cursor{key: key, id: id, next: at}
	cur.waiter = storage.Waiter{Partition: id, Wake: func() { s.enqueue(cur) }}
	s.cursors[key] = cur
	return true
}

// remove forgets a cursor.
func (s *subscription) remove(cur *cursor) {
	cur.removed = true
	s.stopWaiting(cur)
	delete(s.cursors, cur.key)
	s.caller.Account.ReleasePositions(1)
}

// enqueue puts a cursor that has records into the queue. The store calls it too, from other goroutines.
func (s *subscription) enqueue(cur *cursor) {
	s.mu.Lock()
	if !cur.queued {
		cur.queued = true
		s.ready = append(s.ready, cur)
	}
	s.mu.Unlock()
	s.Signal()
}

// grant adds credit.
func (s *subscription) grant(bytes, records uint64) {
	s.mu.Lock()
	s.bytes = min(s.bytes+clampCredit(bytes), math.MaxInt64/2)
	s.records = min(s.records+clampCredit(records), math.MaxInt64/2)
	s.mu.Unlock()
	s.Signal()
}

// credit is what a delivery costs.
type credit struct{ bytes, records int64 }

// spend takes credit.
func (s *subscription) spend(c credit) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bytes -= c.bytes
	s.records -= c.records
}

// next removes the first ready cursor from the queue, and returns it with the bytes that it may read. It returns nil if
// none is ready or the credit is used up. reserved is the credit that the unsent frame will cost.
func (s *subscription) next(reserved credit) (*cursor, int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.ready) == 0 || s.bytes <= reserved.bytes || s.records <= reserved.records {
		return nil, 0
	}

	cur := s.ready[0]
	s.ready = s.ready[1:]
	if len(s.ready) == 0 {
		s.ready = nil
	}

	cur.queued = false
	return cur, int(min(s.bytes-reserved.bytes, DeliverBytes))
}

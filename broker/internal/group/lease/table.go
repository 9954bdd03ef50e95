package lease

import (
	"hash/maphash"
	"iter"
	"maps"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/internal/offsetmap"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Member is the name of a member, or of an identity that has detached leases.
type Member [16]byte

// Record is a position in a partition.
type Record struct {
	Partition topic.PartitionID
	Offset    topic.Offset
}

// Range is a range of records that are leased to a member.
type Range struct {
	Record
	Count   uint32
	Attempt uint64 // number of the delivery, from 1
}

// Source returns the group's cursor in a partition, and the end of the partition. ok is false if the partition was
// deleted.
type Source func(topic.PartitionID) (c *groupstate.Cursor, end topic.Offset, ok bool)

// heldRecord is the lease of one record.
type heldRecord struct {
	holder       *holder
	attempt      uint64
	since, until time.Time
	orderKey     OrderKey
	settling     bool // The end of the delivery, or a transfer, is proposed to the log.
	started      bool // The member's program is known to have received the record.
	reported     bool // The member has said so itself. For a member without a buffer, started is only assumed.
	alone        bool // The record was delivered without any others.
	suspect      bool // The record must be delivered alone.
	inDoubt      bool // Another lease of the member has expired, and this one was not extended since.
	toStalled    bool // The member was stalled when it got the record; see Taker.Stalled.
	answered     bool // The proposed settlement comes from the member, not from the broker.
}

// delivery remembers which member had a record, after the lease has ended.
type delivery struct {
	member   Member
	attempt  uint64
	answered bool // as in heldRecord
}

// holder is a member that has leases.
type holder struct {
	name          Member
	held          int       // the number of its leases
	active        int       // the number of its leases that are not settling
	isolatedUntil time.Time // Until then it works on a suspect, and gets nothing else.
}

// Table holds the leases of one group. Its times are those of the node's monotonic clock, not log time.
type Table struct {
	// LocalTime converts log time to the node's clock. If it is nil, the two are taken to be the same.
	LocalTime func(logMs int64) time.Time

	// RemovedBelow returns the offset below which compaction may have removed records. Every table has those records
	// scanned, so that removed ones are skipped without a lease. It may be nil.
	RemovedBelow func(topic.PartitionID) topic.Offset

	// Counted returns how many of a record's deliveries, up to the one with the given number, count towards MaxDeliver.
	// Postponed ones do not. By default all do.
	Counted func(r Record, delivery uint64) uint64

	// ScanWaits reports whether a partition cannot be scanned for now, so that lower ranks need not wait for it. It may be
	// nil.
	ScanWaits func(topic.PartitionID) bool

	// HiddenFrom returns a lower bound for the Scanned.Sequence of the records that an open transaction hides behind the
	// end of a partition, or false if there are none. It may be nil.
	HiddenFrom func(topic.PartitionID) (sequence int64, ok bool)

	// OnRoom is called when one of the numbers that Held returns for a member falls.
	OnRoom func(Member)

	MaxDeliver uint64 // The group's limit of deliveries for each record; 0 means no limit.
	LowMemory  bool   // While it is set, each partition queues only a few records behind their keys.
	SpareBytes int    // The memory that the group's identity has left for records. It limits those that are given back.

	ackWait     time.Duration
	maxInFlight int
	scansAll    bool // Every record must be scanned before it is leased.
	seed        maphash.Seed
	now         time.Time // the latest time that a caller passed

	partitions map[topic.PartitionID]*partition
	ranks      []*rank       // the highest first; never empty
	unscanned  partitionList // partitions that wait for AddScanned
	full       partitionList // partitions that wait for room in the queues, or for fewer refusals

	termStart func(topic.PartitionID) topic.Offset // nil unless records are withheld; see Withhold
	unclaimed []Record                             // where AwaitsClaims continues in each partition

	held           offsetmap.Map[heldRecord]
	earliestExpiry time.Time // No lease expires before this time. It is zero if none can expire.
	holders        map[Member]*holder
	isolated       map[*holder]bool // the holders that may have an isolatedUntil; Due removes the others
	interrupted    []Ended          // see TakeInterrupted

	unknownKeys map[topic.PartitionID]int // the number of leases with unknownKey, if not 0

	lastDelivery map[Record]delivery // for each retry and suspect; its member may still settle it late
	recheckAt    time.Time           // a time for Due that the tops of the heaps do not show
	unblocked    uint64              // see Unblocked
	sweepAt      time.Time           // see Sweep

	refused map[Record]time.Duration // the last delay of each record; see Refuse

	givenBack     int       // the sum of the sizes of givenBack over all partitions
	givenBackStop time.Time // when Take has last found a partition with too many of them

	// queues has, for each key, the scanned records that may still be unsettled, in order. The first is leased or waiting;
	// the others follow one by one.
	queues      map[OrderKey][]Record
	queued      int // the number of records in queues, without the first of each
	scannedSize int // the sum of scannedSize over all partitions
}

// New returns an empty table. maxInFlight 0 means no limit. With 1, a failed record is delivered again before any
// other.
func New(ackWait time.Duration, maxInFlight int) *Table {
	return &Table{ackWait: ackWait, maxInFlight: maxInFlight, ranks: []*rank{{}}, holders: map[Member]*holder{},
		lastDelivery: map[Record]delivery{}, refused: map[Record]time.Duration{}, isolated: map[*holder]bool{},
		unknownKeys: map[topic.PartitionID]int{}, OnRoom: func(Member) {}, SpareBytes: math.MaxInt,
		Counted: func(_ Record, number uint64) uint64 { return number }}
}

// NewScanning returns a table that leases a record only after it was scanned (AddScanned), and leases records with the
// same key one after the other.
func NewScanning(ackWait time.Duration, maxInFlight int) *Table {
	t := New(ackWait, maxInFlight)
	t.scansAll = true
	t.seed = maphash.MakeSeed()
	t.queues = map[OrderKey][]Record{}
	return t
}

// Configure changes the settings. Existing leases keep their expiry.
func (t *Table) Configure(ackWait time.Duration, maxInFlight int) {
	t.ackWait = ackWait
	t.maxInFlight = maxInFlight
}

func recordAt(p offsetmap.Key) Record {
	return Record{topic.PartitionID(p.ID), topic.Offset(p.Offset)}
}

func (t *Table) heldAt(r Record) *heldRecord { return t.held.Get(uint64(r.Partition), int64(r.Offset)) }

func (t *Table) holderOf(m Member) *holder {
	if t.holders[m] == nil {
		t.holders[m] = &holder{name: m}
	}
	return t.holders[m]
}

func (t *Table) dropIfEmpty(h *holder) {
	if h.held == 0 {
		delete(t.holders, h.name)
	}
}

// hold adds a lease that is not settling.
func (t *Table) hold(r Record, h heldRecord) {
	t.held.Set(uint64(r.Partition), int64(r.Offset), h)
	h.holder.held++
	h.holder.active++
	t.noteExpiry(h.until)
	if h.orderKey == unknownKey {
		t.unknownKeys[r.Partition]++
	}
}

// setSettling sets h.settling, and keeps the member's number of active leases in step. The member's isolation ends once
// it has finished its suspect.
func (t *Table) setSettling(h *heldRecord, settling bool) {
	switch {
	case settling == h.settling:
	case settling:
		h.holder.active--
		t.OnRoom(h.holder.name)
		if h.holder.active == 0 || h.suspect {
			h.holder.isolatedUntil = time.Time{}
		}
	default:
		h.holder.active++
	}
	h.settling = settling
}

// finish marks a record as settling, and accounts for the time that its member has spent on it: retries raise
// the retryLead of their rank, and first deliveries lower it. Both lower that of all higher ranks. A refused record is
// a retry, although its attempt has not risen.
func (t *Table) finish(now time.Time, r Record, h *heldRecord) {
	t.setSettling(h, true)

	own := t.rankOf(r)
	own.finishedAt = now
	isRetry := h.attempt > 1 || h.suspect || t.isRefused(r)
	for _, other := range t.ranks[:own.index+1] {
		if other == own && isRetry {
			other.retryLead += now.Sub(h.since)
		} else if other.retryLead > 0 {
			other.retryLead = max(other.retryLead-now.Sub(h.since), 0)
		}
	}
}

// release ends a lease. h is not valid afterwards.
func (t *Table) release(r Record, h *heldRecord) {
	t.setSettling(h, true)
	h.holder.held--
	t.OnRoom(h.holder.name)
	t.dropIfEmpty(h.holder)
	if h.orderKey == unknownKey {
		t.forgetUnknownKey(r.Partition)
	}
	t.held.Delete(uint64(r.Partition), int64(r.Offset))
}

// noteExpiry makes sure that NextExpiry is not later than at.
func (t *Table) noteExpiry(at time.Time) {
	if t.earliestExpiry.IsZero() || at.Before(t.earliestExpiry) {
		t.earliestExpiry = at
	}
}

// Held returns the number of records that are leased to a member, and how many of them it has not settled.
func (t *Table) Held(m Member) (all, active int) {
	if h := t.holders[m]; h != nil {
		return h.held, h.active
	}
	return 0, 0
}

// IsInProgress reports whether a record is leased, or waits after a failed delivery. The replicated state does not know
// about all such deliveries.
func (t *Table) IsInProgress(r Record) bool {
	_, failed := t.lastDelivery[r]
	return failed || t.heldAt(r) != nil
}

// Holders yields the members that have leases.
func (t *Table) Holders() iter.Seq[Member] { return maps.Keys(t.holders) }

// Isolated reports whether a member works on a suspect.
func (t *Table) Isolated(now time.Time, m Member) bool {
	return t.holders[m] != nil && t.holders[m].isolatedUntil.After(now)
}

// AtMaxInFlight reports whether the group's limit allows no further lease.
func (t *Table) AtMaxInFlight() bool { return t.maxInFlight > 0 && t.held.Len() >= t.maxInFlight }

// InFlight returns the number of leased records.
func (t *Table) InFlight() int { return t.held.Len() }

// Redeliveries returns the number of leased records that have failed or were postponed before.
func (t *Table) Redeliveries() (count int) {
	for _, h := range t.held.All() {
		if h.attempt > 1 {
			count++
		}
	}
	return count
}

// The approximate memory of a lease among leases of neighbouring offsets, and of a lease without neighbours.
const leaseBytes, LeaseBytesMax = 160, 1400

// RecordBytes estimates the memory that the table uses for individual records: leased, returned, queued and scanned.
// It leaves out retries, including postponed records, because the limits of the replicated state bound their number.
func (t *Table) RecordBytes() int {
	leases := max(leaseBytes*t.held.Len(), t.held.Bytes())
	next, retries, suspects := t.countWaiting()
	keys := max(len(t.queues)-retries, 0)

	// A suspect also has an entry in lastDelivery. A refused record has that too, and one in retries.
	entries := next + keys + 2*suspects + 3*len(t.refused)
	return leases + 64*entries + givenBackBytes*t.givenBack + 16*(t.queued+t.scannedSize)
}

// HasSuspects reports whether records wait to be delivered alone.
func (t *Table) HasSuspects() bool {
	_, _, suspects := t.countWaiting()
	return suspects > 0
}

// Lease describes a record that its member has not settled.
type Lease struct {
	Record
	Member  Member
	Attempt uint64
	Since   time.Time
	Started bool
}

// Leases yields the leases that are not settling, in any order.
func (t *Table) Leases() iter.Seq[Lease] {
	return func(yield func(Lease) bool) {
		for p, h := range t.held.All() {
			if !h.settling && !yield(Lease{recordAt(p), h.holder.name, h.attempt, h.since, h.started}) {
				return
			}
		}
	}
}

// Register adds a lease for a record that a member got earlier, for example from another leader. It does nothing if the
// record is leased.
func (t *Table) Register(now time.Time, m Member, r Record, attempt uint64, started bool) {
	if t.heldAt(r) == nil {
		t.hold(r, heldRecord{holder: t.holderOf(m), attempt: attempt, since: now, until: now.Add(t.ackWait),
			started: started})
	}
}

// leaseOf returns the lease of a delivery if the member holds it and it is not settling. Otherwise it returns nil.
func (t *Table) leaseOf(m Member, r Record, attempt uint64) *heldRecord {
	if h := t.heldAt(r); h != nil && h.holder.name == m && h.attempt == attempt && !h.settling {
		return h
	}
	return nil
}

// Transfer moves a lease to another member, and reports whether from held it. The record is settling until the caller
// confirms the transfer with Undo, or cancels it with Return. alone says that no other record is transferred with it.
func (t *Table) Transfer(from, to Member, r Record, attempt uint64, alone bool) bool {
	h := t.leaseOf(from, r, attempt)
	if h == nil {
		return false
	}

	// The lease does not end, so the replays that wait for its key must go on waiting.
	t.unknownKeys[r.Partition]++
	defer t.forgetUnknownKey(r.Partition)

	moved := *h
	t.release(r, h)
	moved.holder = t.holderOf(to)
	moved.alone = alone
	t.hold(r, moved)
	t.setSettling(t.heldAt(r), true)
	return true
}

// Reconcile compares a member's leases with the records that it really has. Leases for which holds is false end, and do
// not count as deliveries. The others last at least until the given time, and are marked as started if started is true.
// Call TakeInterrupted afterwards.
func (t *Table) Reconcile(m Member, holds func(Record, uint64) bool, started bool, until time.Time) {
	if t.holders[m] == nil {
		return
	}

	for p, h := range t.held.All() {
		switch r := recordAt(p); {
		case h.holder.name != m || h.settling:
		case !holds(r, h.attempt):
			t.drop(r, h)
		default:
			h.started = h.started || started
			h.reported = h.reported || started
			if h.until.Before(until) {
				h.until = until
			}
		}
	}
}

// Verdict is the result of checking a settlement.
type Verdict uint8

// Verdicts.
const (
	Accepted Verdict = iota // the caller must propose it
	Settled                 // the record or this delivery is settled already
	Stale                   // it is for another delivery of the record
)

// Settle checks a member's settlement of one delivery. If the verdict is Accepted, the record is settling, and the
// caller must propose the settlement. A settlement that arrives after its lease has expired still counts while nobody
// holds the record.
func (t *Table) Settle(now time.Time, m Member, r Record, attempt uint64, cursor *groupstate.Cursor) Verdict {
	t.now = now
	h := t.heldAt(r)
	switch {
	case cursor.Settled(r.Offset):
		if h != nil && !h.settling { // retention deleted it
			t.Done(r, time.Time{})
		}
		return Settled
	case h == nil && !t.maySettleLate(m, r, attempt, cursor):
		return Stale
	case h == nil && t.lastDelivery[r].answered:
		// The member has settled this delivery before, and the first settlement counts. If the state has not counted
		// the attempt, a limit has refused that settlement.
		if attempt > cursor.Attempt(r.Offset).Count {
			return Stale
		}
		return Settled
	case h == nil:
		// The settlement is late. A new lease keeps the record from other members while it is proposed.
		t.Register(now, m, r, attempt, true)
		h = t.heldAt(r)
	case h.holder.name != m || h.attempt != attempt:
		return Stale
	case h.settling && !h.answered: // The broker has ended the delivery.
		return Stale
	case h.settling:
		return Settled // already proposed; the first settlement counts
	}

	t.finish(now, r, h)
	h.suspect = false // The record has not crashed its member.
	h.answered = true
	return Accepted
}

// WasLeased reports whether the last delivery of a record went to a member, had this number, and ended unsettled.
func (t *Table) WasLeased(m Member, r Record, attempt uint64) bool {
	return t.lastDelivery[r] == delivery{member: m, attempt: attempt}
}

// maySettleLate reports whether a member may settle a record that nobody holds. For a delivery that is older than this
// table, the state does not say which member got it, so any member may (docs/internals/groups.md).
func (t *Table) maySettleLate(m Member, r Record, attempt uint64, cursor *groupstate.Cursor) bool {
	if last, known := t.lastDelivery[r]; known {
		return last.member == m && attempt <= last.attempt
	}
	return attempt <= cursor.Attempt(r.Offset).Count
}

// IsSettling reports whether the end of a member's delivery is proposed, and its outcome is not known yet.
func (t *Table) IsSettling(m Member, r Record, attempt uint64) bool {
	h := t.heldAt(r)
	return h != nil && h.settling && h.holder.name == m && h.attempt == attempt
}

// Extend restarts the ack wait of a record, and reports whether the member holds that delivery.
func (t *Table) Extend(now time.Time, m Member, r Record, attempt uint64) bool {
	h := t.heldAt(r)
	if h == nil || h.holder.name != m || h.attempt != attempt {
		return false
	}
	h.until = now.Add(t.ackWait)
	h.started = true
	h.reported = true
	h.inDoubt = false
	return true
}

// Done reports that a settlement was applied. The record is settled or, if due is set, will be delivered again from
// then on.
func (t *Table) Done(r Record, due time.Time) { t.endLease(r, due, asRetry) }

// HandBack is like Done, for a postponement without a delay. Unless the record has failed before, it is leased again
// before new ones of its rank.
func (t *Table) HandBack(now time.Time, r Record) { t.endLease(r, now, asHandedBack) }

// delayUncounted is like Done, for a delivery that the replicated state has not counted. That can repeat without end,
// so the record waits among the late retries.
func (t *Table) delayUncounted(r Record, due time.Time) { t.endLease(r, due, asLateRetry) }

// comeback says how a record waits for its next delivery.
type comeback uint8

const (
	asRetry comeback = iota
	asLateRetry
	asHandedBack
)

func (t *Table) endLease(r Record, due time.Time, how comeback) {
	h := t.heldAt(r)
	if h == nil {
		return
	}

	if h.settling || due.IsZero() {
		t.forgetRefusal(r)
		t.forgetGiveBack(r)
	}

	// Remember the member, which may still settle late. A record that is not settling comes from GiveBack, and has never
	// reached the member.
	if h.settling && !due.IsZero() {
		t.lastDelivery[r] = delivery{h.holder.name, h.attempt, h.answered}
	}

	switch {
	case due.IsZero():
		delete(t.lastDelivery, r)
		orderKey := h.orderKey
		t.release(r, h)
		t.unblockNextOfKey(r, orderKey)
	case how == asLateRetry:
		t.requeueRetry(&t.rankOf(r).late, r, h, due)
	case how == asHandedBack && t.keepsItsPlace(r, h.attempt):
		t.requeue(&t.rankOf(r).next, r, h, time.Time{})
	default:
		t.requeueRetry(t.retryQueueOf(r, h.attempt), r, h, due)
	}
}

// Return ends a lease whose delivery does not count. The record is leased again before new ones of its rank. But a
// suspect stays a suspect, and a retry stays a retry: after a recall, a whole buffer of them would otherwise come
// first.
func (t *Table) Return(r Record) {
	h := t.heldAt(r)
	if h == nil {
		return
	}

	if h.suspect {
		t.lastDelivery[r] = delivery{h.holder.name, h.attempt, h.answered}
	}

	switch {
	case t.isRefused(r):
		t.requeueRetry(&t.rankOf(r).late, r, h, t.now)
	case h.suspect || !t.keepsItsPlace(r, h.attempt-1):
		t.requeueRetry(t.retryQueueOf(r, h.attempt-1), r, h, t.now)
	default:
		t.requeue(&t.rankOf(r).next, r, h, time.Time{})
	}
}

// requeue ends a lease, and lets its record wait in the given heap.
func (t *Table) requeue(in *waitingHeap, r Record, h *heldRecord, due time.Time) {
	orderKey := h.orderKey
	t.release(r, h)

	// A lease without an order key comes from Register. Its record is either in a heap already, or takeNew has yet to
	// reach it.
	if orderKey != unknownKey {
		t.pushIfFirstOfKey(in, waitingRecord{r, due, orderKey})
	}
}

// HeldIn yields the leased records among count records from r on. A skipped range may have a billion offsets, so it
// walks through either the range or the leases, whichever is shorter.
func (t *Table) HeldIn(r Record, count uint32) iter.Seq[Record] {
	return func(yield func(Record) bool) {
		end := r.Offset + topic.Offset(count)
		if int(count) <= t.held.Len() {
			for h := r; h.Offset < end; h.Offset++ {
				if t.heldAt(h) != nil && !yield(h) {
					return
				}
			}
			return
		}

		for p := range t.held.All() {
			if h := recordAt(p); h.Partition == r.Partition && h.Offset >= r.Offset && h.Offset < end && !yield(h) {
				return
			}
		}
	}
}

// Undo reports that a settlement was rejected, or that its outcome is unknown. The member keeps the record.
func (t *Table) Undo(now time.Time, r Record) {
	if h := t.heldAt(r); h != nil {
		t.setSettling(h, false)
		h.answered = false
		h.until = now.Add(t.ackWait)
		t.noteExpiry(h.until)
	}
}

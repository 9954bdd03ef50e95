package session

import (
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/backlog"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// A full queue refuses a batch with CodeOverloaded, which every client retries. The broker does not wait for room
// itself, because that would stop the connection's other topics and its acknowledgements.

const (
	// feederFactor is how far beyond its limits a queue takes the batches of another full queue's workers. It leaves room
	// for its own workers.
	feederFactor = 1.5

	// kafkaWorkerStall is how long a backlog must stand still before a Kafka worker counts as waiting for itself. It is
	// twice the interval at which Kafka clients commit by default.
	kafkaWorkerStall = 10 * time.Second

	// storedHeaderBytes is about what storing adds to a batch, besides the publisher's name.
	storedHeaderBytes = 100

	limitQueueFull = "queue_full"
)

// dependence says whether a queue needs a publisher in order to drain.
type dependence uint8

const (
	independent dependence = iota

	// sharesIdentity is for a Kafka producer whose identity also consumes the queue. Kafka clients use separate
	// connections for the two, so the producer may be a worker, or another program.
	sharesIdentity

	// drains is for a worker of the queue, and for an open transaction that holds back its readers. If these waited for
	// room, it might never come.
	drains
)

// dependenceOn finds out how a queue depends on the publisher. It is too slow to be called for every batch.
func (p *publication) dependenceOn(view *state.View, t *topicstate.Topic) dependence {
	c := p.caller
	principal := string(c.Peer.Principal)
	queue := view.Queue(t)

	switch c.Peer.Port() {
	case identity.KafkaPort:
		if transaction, ok := view.Transaction(p.transactionID, principal); ok && transaction.HasWrittenTo(t) {
			return drains
		}
		if queue.HasKafkaWorker(principal) {
			return sharesIdentity
		}
	case identity.WebPort:
		if queue.HasLeaseHolder(principal) {
			return drains
		}
	default:
		if queue.HasConsumingGroup(c.worksFor(t)) {
			return drains
		}
	}

	return independent
}

// worksForFullQueue reports whether some full queue depends on the publisher. That queue's publishers are waiting, and
// they may be the workers that the publisher is waiting for.
func (p *publication) worksForFullQueue(view *state.View) bool {
	return slices.ContainsFunc(p.caller.Node.Backlog.FullQueues(), func(full *topicstate.Topic) bool {
		t, exists := view.Topic(full.Name)
		return exists && t.Spec.Queue && p.dependenceOn(view, t) != independent
	})
}

// worksFor returns a function that reports whether the connection belongs to a worker of a queue's group.
func (c *Caller) worksFor(queue *topicstate.Topic) func(group topic.Name) bool {
	subject := c.Subject()
	if !EmptyingQueue.Decide(subject, queue.Name).Allow {
		return func(topic.Name) bool { return false }
	}

	streams := c.Streams()
	return func(group topic.Name) bool {
		if c.IsWorker {
			return Consuming.Decide(subject, group).Allow
		}
		return slices.ContainsFunc(streams, func(st Stream) bool {
			member, ok := st.(*consumer)
			return ok && member.group == group
		})
	}
}

// admit checks a valid batch against the storage quota, and takes room for it if its topic is a queue with limits.
// bytes is the size of its records. The caller must call endTickets once the publish has its outcome.
func (p *publication) admit(t *topicstate.Topic, b *producerstate.PublishBatch, bytes int) *apierror.Error {
	fail := p.caller.Node.checkStorage(t.Name, bytes)
	if !t.Spec.Queue {
		return fail
	}

	view := p.caller.Node.Replica.View()
	switch {
	case fail != nil && p.dependenceOn(view, t) != drains:
		// Workers make room in the quota, too.
		fail = apierror.Rejected(protocol.CodeOverloaded, fail.Text()).WithLimit(fail.Limit()).WithDecision(fail.Decision())
	case fail == nil && backlog.HasLimit(t) && view.Has(feature.RefusingQueues):
		bytes += storedHeaderBytes + len(p.caller.Peer.Principal)
		fail = p.takeRoom(view, t, b.Partition, backlog.Size{Records: uint64(b.Info.Count), Bytes: uint64(bytes)})
	}

	// A client that has lost the response must learn that its batch is stored, even if that batch has filled the queue.
	if fail != nil && p.isRepeat(view, b) {
		return nil
	}
	return fail
}

// isRepeat reports whether the state machine would recognize a batch, and not store it again.
func (p *publication) isRepeat(view *state.View, b *producerstate.PublishBatch) bool {
	c := p.caller
	attempt := &producerstate.PublishAttempt{Principal: string(c.Peer.Principal), Producer: p.producer, Key: p.key,
		Batch: *b}
	if p.isScheduled {
		attempt.Batch.Partition = view.SchedulePartition()
	}
	return c.Node.Replica.IsRepeat(attempt)
}

// takeRoom adds a ticket for a batch to p.tickets, or returns the error for a full queue.
func (p *publication) takeRoom(view *state.View, t *topicstate.Topic, id topic.PartitionID,
	size backlog.Size) *apierror.Error {
	// The batches of one request for one partition are stored together, so the first must not lock out the others.
	factor := 1.0
	if p.isWhole && slices.Contains(p.admitted, id) {
		factor = backlog.Unlimited
	}

	meter := p.caller.Node.Backlog
	ticket, refusal := meter.Admit(t, id, size, factor)

	role := independent
	if refusal != nil {
		role = p.dependenceOn(view, t)
	}
	switch {
	case role != independent:
		ticket, refusal = meter.AdmitWorker(t, id, size)
	case refusal != nil && p.worksForFullQueue(view):
		ticket, refusal = meter.Admit(t, id, size, feederFactor)
	}

	if refusal == nil {
		p.tickets = append(p.tickets, ticket)
		p.admitted = append(p.admitted, id)
		return nil
	}

	text := p.caller.fullQueueText(view, t, id, refusal.Setting)
	if refusal.IsStored && (role == drains || role == sharesIdentity && refusal.Unchanged >= kafkaWorkerStall) {
		return apierror.Rejected(protocol.CodeLimit, text+"; it holds twice its limit, and its own workers and open "+
			"transactions cannot wait for room; publish fewer records from them, or raise the limit").
			WithLimit(limitQueueFull)
	}
	return apierror.Rejected(protocol.CodeOverloaded, text+"; try again later, start more workers, or raise the limit").
		WithLimit(limitQueueFull)
}

// fullQueueText names the limit that is reached, and the slowest group if the caller may describe it.
func (c *Caller) fullQueueText(view *state.View, t *topicstate.Topic, id topic.PartitionID, setting string) string {
	limit := fmt.Sprint(t.Spec.MaxRecords)
	if setting == "max_bytes" {
		limit = fmt.Sprint(units.Bytes(t.Spec.MaxBytes))
	}

	cause := "its records are not finished yet"
	if group := view.Queue(t).Slowest(id); group == "" {
		cause = "no group consumes it"
	} else if DescribingGroup.Decide(c.Subject(), group).Allow {
		cause = fmt.Sprintf("group %s has not finished its records", group)
	}

	return fmt.Sprintf("queue %s is full: partition %d has reached its %s of %s, because %s", t.Name,
		slices.Index(t.Partitions, id), setting, limit, cause)
}

// endTickets gives back the room that admit has taken. index is that of the Raft entry, or 0 if there is none.
func (p *publication) endTickets(index uint64) {
	for _, ticket := range p.tickets {
		ticket.End(index)
	}
	p.tickets = nil
	p.admitted = nil
}

package backlog

import (
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// workerFactor is how far beyond its limits a queue takes the batches of a publisher that must not wait for it.
	workerFactor = 2

	// overflowIdleMax is the time without a measurement after which a partition may have drained unseen.
	overflowIdleMax = time.Minute
)

// overflow is what a partition remembers until it is below its limit again. Both fields are factors of the limit.
type overflow struct {
	workerPeak float64 // the most that the batches of this node's workers have reached
	ceiling    float64 // replaces workerFactor, or is 0
}

// AdmitWorker is Admit for a publisher that the queue needs in order to drain. It may fill the queue to twice the
// limit. If something else has filled the queue beyond that, such as scheduled records, the publisher gets one limit of
// room above those. Otherwise jobs that publish their next step could never finish.
func (m *Meter) AdmitWorker(t *topicstate.Topic, id topic.PartitionID, size Size) (Ticket, *Refusal) {
	p := m.partition(id)
	p.deciding.Lock()
	defer p.deciding.Unlock()

	m.refresh(p, t, id, workerFactor)

	// The ceiling rises only once, because nodes would otherwise take each other's workers for such a cause.
	if stored := fullness(t, p.measured); p.ceiling == 0 && stored > max(workerFactor, p.workerPeak) {
		scheduledShare := float64(m.view().ScheduledFor(id)) / float64(max(p.measured.Records, 1))
		p.ceiling = stored*(1+scheduledShare) + 1
	}

	ticket, refusal := p.take(t, size, max(workerFactor, p.ceiling))
	if refusal == nil {
		p.workerPeak = max(p.workerPeak, fullness(t, p.measured.plus(p.unmeasuredSize())))
	}
	return ticket, refusal
}

// fullness returns a size as a factor of the nearest limit.
func fullness(t *topicstate.Topic, size Size) (factor float64) {
	if t.Spec.MaxRecords > 0 {
		factor = float64(size.Records) / float64(t.Spec.MaxRecords)
	}
	if t.Spec.MaxBytes > 0 {
		factor = max(factor, float64(size.Bytes)/float64(t.Spec.MaxBytes))
	}
	return factor
}

package activity

import (
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// StepsMax limits the topics and partitions that one LagMeter looks at, because every group may match every topic.
const StepsMax = 200_000

// LagMeter counts the records that groups have not settled.
type LagMeter struct {
	View    *state.View
	Reader  *group.LagReader      // must belong to View
	Include func(topic.Name) bool // which topics count
	Steps   int                   // how many more topics and partitions it may look at
}

// Lag is the sum of group.Lag over the partitions of a group.
type Lag struct {
	Records, Retries uint64
	OldestMs         int64
	CommittedMs      int64 // the log time of the last commit of a Kafka group
	Excluded         bool  // LagMeter.Include has left out a topic
	Complete         bool  // the meter had enough steps left
}

func (l *Lag) add(part group.Lag) {
	l.Records += part.Records
	l.Retries += part.Retries
	if part.OldestMs != 0 && (l.OldestMs == 0 || part.OldestMs < l.OldestMs) {
		l.OldestMs = part.OldestMs
	}
}

// Lag returns the lag of a native group.
func (m *LagMeter) Lag(g *state.Group) (lag Lag) {
	m.View.TopicsWithin(&g.Spec, &m.Steps, func(t *state.Topic) bool {
		if !m.Include(t.Name) {
			lag.Excluded = true
			return true
		}

		for _, id := range t.Partitions {
			m.Steps--
			if m.Steps <= 0 {
				return false
			}
			lag.add(m.Reader.Native(g, id))
		}
		return true
	})

	lag.Complete = m.Steps > 0
	return lag
}

// KafkaLag is Lag for a Kafka group. Outside its queues, only partitions with a committed offset count.
func (m *LagMeter) KafkaLag(g *state.KafkaGroup) (lag Lag) {
	for o := range m.View.KafkaPositions(g) {
		m.Steps--
		if m.Steps <= 0 {
			break
		}

		if p, _ := m.View.Partition(o.Partition); m.Include(p.Topic) {
			lag.add(m.Reader.Kafka(o))
			lag.CommittedMs = max(lag.CommittedMs, o.TimeMs())
		} else {
			lag.Excluded = true
		}
	}

	lag.Complete = m.Steps > 0
	return lag
}

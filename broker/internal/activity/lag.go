package activity

import (
	"math/rand/v2"

	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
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
	group.Lag
	Expired  []topic.PartitionID // the partitions whose backlog begins with expired records
	Excluded bool                // LagMeter.Include has left out a topic
	Complete bool                // the meter had enough steps left
}

func (l *Lag) addPartition(id topic.PartitionID, part group.Lag) {
	l.Add(part)
	if part.Expires && part.Skippable > 0 {
		l.Expired = append(l.Expired, id)
	}
}

// LagsOf returns the lags of many groups, in their order. It sets Steps itself.
//
// It first gives each group an equal part of the steps, so that a few groups with very many partitions cannot hide the
// others. The groups for which that was too little then share as many steps again.
func (m *LagMeter) LagsOf(groups []group.Any) []Lag {
	measure := func(g group.Any) Lag {
		if g.Kafka != nil {
			return m.KafkaLag(g.Kafka)
		}
		return m.Lag(g.Native)
	}

	// A random start keeps the same busy groups from using up the reads every time.
	lags := make([]Lag, len(groups))
	start := rand.N(len(groups) + 1)
	for turn := range groups {
		i := (start + turn) % len(groups)
		m.Steps = StepsMax / len(groups)
		lags[i] = measure(groups[i])
	}

	m.Steps = StepsMax
	for i, g := range groups {
		if lags[i].Complete {
			continue
		}
		if lag := measure(g); lag.Complete {
			lags[i] = lag
		}
	}

	return lags
}

// Lag returns the lag of a native group.
func (m *LagMeter) Lag(g *groupstate.Group) (lag Lag) {
	m.View.TopicsWithin(&g.Spec, &m.Steps, func(t *topicstate.Topic) bool {
		if !m.Include(t.Name) {
			lag.Excluded = true
			return true
		}

		for _, id := range t.Partitions {
			m.Steps--
			if m.Steps <= 0 {
				return false
			}

			lag.addPartition(id, m.Reader.Native(g, id))
		}
		return true
	})

	lag.Complete = m.Steps > 0
	return lag
}

// KafkaLag is Lag for a Kafka group. Outside its queues, only partitions with a committed offset count.
func (m *LagMeter) KafkaLag(g *groupstate.KafkaGroup) (lag Lag) {
	for o := range m.View.KafkaPositions(g) {
		m.Steps--
		if m.Steps <= 0 {
			break
		}

		if p, _ := m.View.Partition(o.Partition); m.Include(p.Topic) {
			lag.addPartition(o.Partition, m.Reader.Kafka(o))
		} else {
			lag.Excluded = true
		}
	}

	lag.Complete = m.Steps > 0
	return lag
}

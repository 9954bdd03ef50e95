package activity

import (
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// stepsMax limits the topics and partitions that one LagMeter looks at, because every group may match every topic.
const stepsMax = 200_000

// LagMeter counts the records that groups have not settled.
type LagMeter struct {
	View    *state.View
	Reader  *group.LagReader      // must belong to View
	Include func(topic.Name) bool // which topics count

	steps int
}

// Lag returns the lag of a group. Once the meter has reached its limit, the lag is not complete.
func (m *LagMeter) Lag(g *state.Group) (lag uint64, complete bool) {
	for i, pattern := range g.Spec.Topics {
		m.candidates(pattern, func(t *state.Topic) {
			// A topic that several patterns match counts only for the first of them.
			first := slices.IndexFunc(g.Spec.Topics, func(p string) bool { return topic.Match(p, t.Name) })
			if first == i && m.Include(t.Name) {
				lag += m.topicLag(g, t)
			}
		})
	}
	return lag, m.steps < stepsMax
}

// KafkaLag is Lag for a Kafka group. Outside its queues, only partitions with a committed offset count.
func (m *LagMeter) KafkaLag(g *state.KafkaGroup) (lag uint64, complete bool) {
	for o := range m.View.KafkaPositions(g) {
		m.steps++
		if m.steps >= stepsMax {
			break
		}
		if p, _ := m.View.Partition(o.Partition); m.Include(p.Topic) {
			lag += m.Reader.Kafka(o).Records
		}
	}
	return lag, m.steps < stepsMax
}

// candidates visits the topics that may match a pattern, judging by the text before its first wildcard.
func (m *LagMeter) candidates(pattern string, visit func(*state.Topic)) {
	m.steps++
	if m.steps >= stepsMax {
		return
	}

	wildcard := strings.IndexAny(pattern, "*>")
	if wildcard < 0 {
		if t, ok := m.View.Topic(topic.Name(pattern)); ok {
			visit(t)
		}
		return
	}

	m.View.Topics(pattern[:wildcard], func(t *state.Topic) bool {
		visit(t)
		m.steps++
		return m.steps < stepsMax && strings.HasPrefix(string(t.Name), pattern[:wildcard])
	})
}

func (m *LagMeter) topicLag(g *state.Group, t *state.Topic) (lag uint64) {
	m.steps += len(t.Partitions)
	for _, id := range t.Partitions {
		lag += m.Reader.Native(g, id).Records
	}
	return lag
}

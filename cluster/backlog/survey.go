package backlog

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
)

const surveyEvery = time.Second

// survey is the last search for full queues.
type survey struct {
	running sync.Mutex // Held during a search. It comes before partition.deciding.
	next    time.Time  // Guarded by running.

	full atomic.Pointer[[]*topicstate.Topic]
}

// FullQueues returns the queues that have reached a limit. The list is read-only. It is up to a second old, or older if
// there are so many queues that measuring them would take more than a tenth of the time.
func (m *Meter) FullQueues() []*topicstate.Topic {
	if m.survey.running.TryLock() {
		m.repeatSurvey()
		m.survey.running.Unlock()
	}

	if full := m.survey.full.Load(); full != nil {
		return *full
	}
	return nil
}

// repeatSurvey searches again if that is due. The caller holds m.survey.running.
func (m *Meter) repeatSurvey() {
	began := time.Now()
	if began.Before(m.survey.next) {
		return
	}

	var full []*topicstate.Topic
	m.view().Topics("", func(t *topicstate.Topic) bool {
		if m.FullPercent(t) >= 100 {
			full = append(full, t)
		}
		return true
	})

	m.survey.full.Store(&full)
	m.survey.next = began.Add(max(surveyEvery, measureTimeDivisor*time.Since(began)))
}

package client

import (
	"context"
	"sync"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// eventsMax is how many events wait for a slow OnEvent.
const eventsMax = 64

// eventQueue hands events to OnEvent from one goroutine, so that neither the reader
// nor the connect loop ever waits for the program.
type eventQueue struct {
	handler func(Event)
	wake    chan struct{} // cap 1: events are waiting

	mu sync.Mutex
	// Guarded by mu.
	waiting []Event
}

func newEventQueue(handler func(Event)) *eventQueue {
	return &eventQueue{handler: handler, wake: make(chan struct{}, 1)}
}

// put never blocks; a full queue loses its oldest event.
func (q *eventQueue) put(e Event) {
	if q.handler == nil {
		return
	}
	q.mu.Lock()
	if len(q.waiting) == eventsMax {
		q.waiting = q.waiting[1:]
	}
	q.waiting = append(q.waiting, e)
	q.mu.Unlock()
	tick.Wake(q.wake)
}

func (q *eventQueue) take() []Event {
	q.mu.Lock()
	defer q.mu.Unlock()
	es := q.waiting
	q.waiting = nil
	return es
}

// loop runs until ctx ends, and then delivers the remaining events.
func (q *eventQueue) loop(ctx context.Context) {
	for {
		for _, e := range q.take() {
			q.handler(e)
		}
		select {
		case <-q.wake:
		case <-ctx.Done():
			for _, e := range q.take() {
				q.handler(e)
			}
			return
		}
	}
}

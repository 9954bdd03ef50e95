package clients_test

import (
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/clients"
)

// postponeTwice returns a handler that postpones the record at offset 0 twice, and otherwise succeeds.
func postponeTwice(handled *inbox, delay time.Duration) clients.Handler {
	var deliveries atomic.Int64
	return func(job clients.Result) clients.Command {
		handled.add(job)
		if job.Offset > 0 {
			return clients.Command{Op: clients.Return}
		}

		delivery := deliveries.Add(1)
		if delivery > 2 {
			return clients.Command{Op: clients.Return}
		}
		return clients.Command{Op: clients.Postpone, Delay: delay.Milliseconds()}
	}
}

// postponeJobs postpones a job on its only attempt. The next job of its key must wait for it.
func postponeJobs(s *scene) {
	const delay = time.Second
	s.sideBySide(func(s *scene, l, _ clients.Language) {
		p := s.startOne(l)
		s.fill(client.GroupSpec{MaxDeliver: 1, Order: client.OrderKey}, "a-first", "a-second")

		var handled inbox
		began := time.Now()
		s.watch("the worker", p.Consume(s.name, 4, postponeTwice(&handled, delay)))
		s.awaitAcknowledged(s.name)

		s.equal("deliveries", attemptsOf(handled.all()), []string{"a-first 1", "a-first 1", "a-first 1", "a-second 1"})
		if took := time.Since(began); took < 2*delay {
			s.Errorf("two postponements by %v took %v", delay, took)
		}
	})
}

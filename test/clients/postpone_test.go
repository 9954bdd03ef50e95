package clients_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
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

// useOlderCluster runs the libraries against the first release, and then through its upgrade.
func useOlderCluster(s *scene) {
	current := s.binary
	s.suite = &suite{binary: processtest.BuildCommit(s, golden.Releases(s)[0].Commit), languages: s.languages}
	s.useOwnCluster(1)

	step := func(name string, test func(*scene)) {
		s.run(s.T, name, func(s *scene) {
			s.begin()
			test(s)
		})
	}
	step("old-trace", followTrace)
	step("old-program", refusePostponing)

	s.cluster.Kill("n1")
	s.cluster.SpawnWith("n1", launch.Options{Binary: current})
	s.cluster.Await("n1")
	step("not-finalized", refusePostponing)

	step("finalized", func(s *scene) {
		s.must(admin.New(s.admin).Cluster().FinalizeUpgrade(s.ctx, 2))
		settleByHand(s)
	})
}

// refusePostponing requires an error that says what to do, and that the job keeps its only attempt.
func refusePostponing(s *scene) {
	const advice = "waxwing cluster finalize-upgrade 2"
	s.sideBySide(func(s *scene, l, _ clients.Language) {
		p, awaitLog := s.startLogging(l, s.options(l, "n1"))
		s.fill(client.GroupSpec{MaxDeliver: 1, AckWait: time.Hour}, "job")

		job := s.fetch(p, 1)[0]
		refusal := s.mustFail(p, s.settle(job, clients.Postpone), "unsupported")
		if !strings.Contains(refusal.Error, advice) {
			s.Errorf("got the error %q, want the advice %q", refusal.Error, advice)
		}
		s.mustDo(p, s.settle(job, clients.Release))

		var handled inbox
		s.watch("the worker", p.Consume(s.name, 1, postponeTwice(&handled, time.Millisecond)))
		s.awaitAcknowledged(s.name)
		s.equal("deliveries", attemptsOf(handled.all()), slices.Repeat([]string{"job 1"}, 3))
		awaitLog(advice)
	})
}

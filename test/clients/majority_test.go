package clients_test

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

// keepJobsWithoutMajority has no majority for longer than the ack wait, while good jobs run on their only attempt. A
// library may interrupt their handlers, but that must not count as a failure.
func keepJobsWithoutMajority(s *scene) {
	const jobs, ackWait, outage = 4, 6 * time.Second, 10 * time.Second
	programs := s.beginFault(leader)
	s.createTopic(s.name, 1)
	for range jobs {
		s.mustDo(programs[0], publish(s.name, "good"))
	}

	working, finish := context.WithCancel(s.ctx)
	defer finish()

	for _, p := range programs {
		var started inbox
		group := s.nameOf(p.Language)
		s.createGroup(group, client.GroupSpec{MaxDeliver: 1, AckWait: ackWait})
		s.watch("the worker of "+p.Name, p.Consume(group, jobs, func(job clients.Result) clients.Command {
			started.add(job)
			<-working.Done()
			return clients.Command{Op: clients.Return}
		}))
		s.awaitCount(p.Name, &started, jobs)
	}

	s.cluster.Kill("n2")
	s.cluster.Kill("n3")
	tick.Pause(s.ctx, outage)
	s.heal()
	finish()

	for _, p := range programs {
		s.awaitAcknowledged(s.nameOf(p.Language))
	}
}

// reportHealth asks for health and state while first the majority is lost, and then the programs' own node.
func reportHealth(s *scene) {
	programs := s.beginFault(leader)
	health := clients.Command{Op: clients.Health}

	awaitState := func(p *clients.Program, connected bool) {
		s.await("the state of "+p.Name, poll.True(func() bool {
			return s.mustDo(p, clients.Command{Op: clients.State}).Connected == connected
		}))
	}
	awaitHealthy := func() {
		for _, p := range programs {
			s.await(p.Name+" to be healthy", func() error { return s.do(p, health).Err() })
			awaitState(p, true)
		}
	}
	awaitHealthy()

	s.cluster.Kill("n2")
	s.cluster.Kill("n3")
	for _, p := range programs {
		began := time.Now()
		r := s.do(p, health)
		if took := time.Since(began); r.Outcome != clients.Rejected || r.Error == "" || took >= defaultTimeout {
			s.Errorf("without a majority, %s reports %s %q after %v, want a quick failure", p.Name, r.Outcome, r.Error, took)
		}
	}

	s.cluster.Kill(leader)
	for _, p := range programs {
		awaitState(p, false)
	}

	s.heal()
	awaitHealthy()
}

package clients_test

import (
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/clients"
)

// fetch returns exactly n jobs of the group that has the test's name, in the order of their offsets.
func (s *scene) fetch(p *clients.Program, n int) (jobs []clients.Result) {
	s.Helper()
	for len(jobs) < n {
		c := clients.Command{Op: clients.Fetch, Name: s.name, Number: int64(n - len(jobs)), Delay: 1000}
		jobs = append(jobs, s.mustDo(p, c).Items...)
	}

	s.equal("fetched jobs", len(jobs), n)
	slices.SortFunc(jobs, func(a, b clients.Result) int { return int(a.Offset - b.Offset) })
	return jobs
}

// fetchNothing requires that a short fetch ends without a job.
func (s *scene) fetchNothing(p *clients.Program) {
	s.Helper()
	r := s.mustDo(p, clients.Command{Op: clients.Fetch, Name: s.name, Number: 1, Delay: 300})
	s.equal("fetched jobs", attemptsOf(r.Items), []string(nil))
}

// settle returns the command that ends a fetched job.
func (s *scene) settle(job clients.Result, action clients.Op) clients.Command {
	return clients.Command{Op: clients.Settle, Name: s.name, Number: job.Handler, Action: action, Reason: "by hand",
		Delay: 1}
}

// attemptsOf shows each job as "BODY ATTEMPT".
func attemptsOf(jobs []clients.Result) (list []string) {
	for _, job := range jobs {
		list = append(list, fmt.Sprintf("%s %d", job.Body, job.Attempt))
	}
	return list
}

// settleByHand fetches a batch, and ends its jobs in each way. Another language gets those that come again, and the one
// that was not asked for.
func settleByHand(s *scene) {
	s.sideBySide(func(s *scene, l, other clients.Language) {
		p := s.startOne(l)
		heir := s.startOne(other)
		s.fill(client.GroupSpec{AckWait: time.Hour}, "return", "retry", "reject", "postpone", "release", "spare")

		for _, job := range s.fetch(p, 5) {
			s.mustDo(p, s.settle(job, clients.Op(job.Body)))
		}
		s.equal("dead records", s.dead(s.name), []string{"reject: by hand"})

		jobs := s.fetch(heir, 4)
		s.equal("the other jobs", attemptsOf(jobs), []string{"retry 2", "postpone 1", "release 1", "spare 1"})
		s.fetchNothing(p)

		// A confirmed acknowledgement outlives its program.
		for _, job := range jobs {
			s.mustDo(heir, s.settle(job, clients.Return))
		}
		heir.Kill()
		s.equal("unsettled records", int(s.group().Lag.Records), 0)
		s.must(p.Close(s.ctx))
	})
}

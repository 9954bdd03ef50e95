package clients_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// shareQueueWithSpring has a Spring Boot worker and a Python worker share an ordered queue. They work through a killed
// leader, a frozen leader, a rolling restart and three renewals. Each copies its jobs to a topic of results.
func shareQueueWithSpring(s *scene) {
	const keys, renewals, lifetime = 16, 3, 2 * time.Minute

	s.beginWithin(patience + renewals*lifetime)
	s.useOwnIssuingCluster()
	results := s.name + ".results"
	s.createTopic(results, 1)
	_, err := s.admin.Topics().Create(s.ctx, s.name, client.TopicSpec{Partitions: 2, Queue: true})
	s.must(err)
	s.createGroup(s.name, client.GroupSpec{Order: client.OrderKey})

	python := clients.BlockingPython(s)
	p := s.start(python, s.startAgent(python, lifetime))
	s.watch("the Python worker", p.Consume(s.name, 4, func(job clients.Result) clients.Command {
		return clients.Command{Op: clients.Forward, Name: results, Record: job.Record}
	}))
	spring := s.startSpringWorker(results, lifetime)

	// Each round publishes one job for each key, whose body is the number of the round.
	rounds := 0
	publishRound := func() {
		set := s.admin.NewPublishSet()
		for key := range keys {
			set.Add(s.ctx, s.name, client.Record{Key: fmt.Append(nil, key), Body: fmt.Append(nil, rounds)})
		}
		s.must(set.Wait(s.ctx))
		rounds++
	}

	// awaitWork publishes until both workers have handled a new job, with at least so many certificates so far.
	awaitWork := func(certificates int) {
		before := len(s.stored(results))
		for {
			publishRound()
			stored := s.stored(results)
			if worksAfter(stored, before, s.identityOf(python), certificates) &&
				worksAfter(stored, before, spring, certificates) {
				return
			}
			tick.Pause(s.ctx, time.Second)
			s.must(s.ctx.Err())
		}
	}

	// A backlog keeps both workers busy at the moment of each fault.
	during := func(fault func()) {
		for range 20 {
			publishRound()
		}
		fault()
		awaitWork(1)
		s.heal()
	}

	awaitWork(1)
	during(func() { s.cluster.Kill(s.cluster.Leader()) })
	during(func() { s.must(s.cluster.Process(s.cluster.Leader()).Signal(syscall.SIGSTOP)) })
	for _, id := range s.cluster.IDs {
		during(func() { s.must(s.cluster.Process(id).Stop(s.ctx)) })
	}
	awaitWork(1 + renewals)

	s.awaitAcknowledged(s.name)
	s.checkOrder(s.stored(results), keys, rounds)
}

// worksAfter reports whether a publisher has a result from an offset on, and has used so many keys in all its results.
func worksAfter(results []*client.Message, offset int, publisher string, certificates int) bool {
	used := map[[32]byte]bool{}
	last := int64(-1)
	for _, m := range results {
		if m.Publisher == publisher {
			used[m.PublisherSPKI] = true
			last = m.Offset
		}
	}
	return last >= int64(offset) && len(used) >= certificates
}

// checkOrder requires that each key's jobs were all handled, and each only after the one before. A job may repeat.
func (s *scene) checkOrder(results []*client.Message, keys, rounds int) {
	next := map[string]int{}
	for _, m := range results {
		var round int
		_, err := fmt.Sscan(string(m.Body), &round)
		s.must(err)

		key := string(m.Key)
		if round > next[key] {
			s.Fatalf("%s has handled job %d of key %s before job %d", m.Publisher, round, key, next[key])
		}
		next[key] = max(next[key], round+1)
	}

	for key := range keys {
		s.equal(fmt.Sprint("the handled jobs of key ", key), next[fmt.Sprint(key)], rounds)
	}
	s.Logf("%d jobs have %d results", keys*rounds, len(results))
}

// useOwnIssuingCluster gives the scene three nodes that issue certificates, and that it may harm.
func (s *scene) useOwnIssuingCluster() {
	s.suite = &suite{binary: s.binary, languages: s.languages}
	s.startIssuingCluster(s.T)
	s.Cleanup(s.heal)
}

// startSpringWorker starts an application that enrolls with a token, as client/java/README.md describes. It returns
// the identity of that worker.
func (s *scene) startSpringWorker(results string, lifetime time.Duration) string {
	token, err := admin.New(s.admin).Certificates().CreateToken(s.ctx,
		admin.TokenSpec{Identity: s.name + "-spring", Lifetime: lifetime})
	s.must(err)

	target := processtest.Root(s) + "/client/java/starter-test/target/"
	jars, err := os.ReadFile(target + "classpath")
	s.must(err)

	dir := s.TempDir()
	worker := exec.CommandContext(s.Context(), "java", "-cp", target+"test-classes:"+string(jars),
		"io.github.waxwingmq.spring.test.ForwardingWorker", "--group="+s.name, "--results="+results,
		"--waxwing.servers="+strings.Join(s.cluster.ClientOptions("admin", 0).Servers, ","),
		"--waxwing.cert-file="+dir+"/tls.crt", "--waxwing.key-file="+dir+"/tls.key",
		"--waxwing.ca-file="+dir+"/roots.crt", "--waxwing.enrollment-token="+token.Text)
	worker.Stdout, worker.Stderr = s.Output(), s.Output()
	s.must(worker.Start())
	s.Cleanup(func() { _ = worker.Wait() }) // it is killed

	s.await("the Spring worker to join", func() error {
		if s.group().Members.Count < 2 {
			return errors.New("it is no member")
		}
		return nil
	})
	return token.Identity
}

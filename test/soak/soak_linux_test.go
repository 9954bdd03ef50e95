package soak

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var (
	soakTime   = flag.Duration("soak.time", 0, "how long TestSoak causes faults; 0 skips it")
	soakEnding = flag.String("soak.ending", "", "failover or restore; default: the seed decides")
)

// TestSoak is S-04. The seed repeats the choices of the nemesis, but not their timing.
func TestSoak(t *testing.T) {
	if *soakTime == 0 {
		t.Skip("`make soak` runs it")
	}

	seed := suite.Seed(t)
	e := endings[rand.New(rand.NewPCG(seed, 0)).IntN(len(endings))]
	if *soakEnding != "" {
		i := slices.IndexFunc(endings, func(e ending) bool { return e.name == *soakEnding })
		if i < 0 {
			t.Fatalf("-soak.ending: there is no ending %q", *soakEnding)
		}
		e = endings[i]
	}

	var run sync.WaitGroup
	run.Go(func() { soak(t, seed, e) }) // site.must ends a goroutine
	run.Wait()
}

func soak(t *testing.T, seed uint64, e ending) {
	s := newSite(t)
	defer s.cancel()
	s.protocolChanges.Store(seed % 2)
	s.spawn(nodes...)
	old := newLoad(s, nodes)
	defer old.close()
	defer s.cancel()
	s.await("add the standby", func(ctx context.Context) error {
		return admin.New(old.admin).Cluster().JoinStandby(ctx, standby, s.Address(standby).Peer)
	})
	old.create()
	old.start(nil)
	old.awaitCaughtUp(nodes)
	maintain(old, seed)
	disturb(old, seed)
	coldStart(old)

	s.logf("the site is lost; the way back is a %s", e.name)
	durable, index := old.history(), old.committed()
	e.freeze(old, index, time.Duration(seed%2000)*time.Millisecond)
	old.awaitProgress()
	h := old.finish(voters)
	s.report("the old cluster", old, h, h.Check())
	s.kill(voters...)

	s.configureStandby(s.issuerSettings())
	s.linkTier("frozen", "bucket")
	e.recover(s, index)
	tick.Pause(s.ctx, 2*clockError)
	s.spawn(standby)
	recovered := newLoad(s, []string{standby})
	defer recovered.close()
	defer s.cancel()
	recovered.checkLogTime()
	h, violations := h.Recover(recovered.kept(durable))
	recovered.start(h.agreed())
	recovered.awaitProgress()
	h = h.Then(recovered.finish(recovered.members))
	s.report("both clusters", recovered, h, append(violations, h.Check()...))
}

// disturb runs disruptions and operations at the same time, and checks the levels. At the end of each quarter all
// workloads must make progress, and all nodes erase, so that one sample does not depend on how far they are behind.
func disturb(l *load, seed uint64) {
	disruptor := newNemesis(l, disruptions, rand.New(rand.NewPCG(seed, 1)))
	operator := newNemesis(l, operations, rand.New(rand.NewPCG(seed, 2)))
	operator.deck = slices.Clone(operations[:1]) // A short run has no time for all operations.
	began, measured := time.Now(), make([]Level, len(levels))
	var metrics map[string]float64
	for quarter := range quarters {
		l.protocolChanges.Add(1)
		until := began.Add(*soakTime * time.Duration(quarter+1) / quarters)
		var both sync.WaitGroup
		both.Go(func() { operator.run(until, func() {}) })
		both.Go(func() {
			disruptor.run(until, func() {
				l.awaitCaughtUp(nodes)
				l.measure(measured, quarter)
			})
		})

		both.Wait()
		l.must(l.ctx.Err())
		l.awaitProgress()
		l.erase()
		metrics = l.measure(measured, quarter)
		l.logf("quarter %d has ended, with group.protocol=%s", quarter+1, l.pipelineProtocol())
	}

	l.logf("%v\n%v", disruptor.counts, operator.counts)
	for _, name := range []string{"waxwing_raft_term", "waxwing_storage_sealed_segments_total",
		"waxwing_storage_deleted_segments_total", `waxwing_tls_reloads_total{result="ok"}`} {
		l.logf("%s of %s: %.0f", name, elder, metrics[name])
	}

	for i := range measured {
		l.logf("median of each quarter: %v", &measured[i])
	}

	for _, err := range CheckLevels(measured) {
		l.t.Error(err)
	}
}

// report logs how much has happened, and ends the run if there are violations.
func (s *site) report(of string, l *load, h *History, violations []history.Violation) {
	for _, w := range l.workers {
		if n := w.failed.Load(); n > 0 {
			s.logf("%s: %d steps, and %d failed, the last with: %.200s", w.name, w.achieved.Load(), n, w.lastError.Load())
		}
	}

	outcomes, kinds := map[history.Outcome]int{}, map[string]int{}
	for _, t := range h.Transactions {
		outcomes[t.Outcome]++
	}

	s.logf("%s:%s; transactions %v", of, history.Count(h.Ops), outcomes)
	for _, v := range violations {
		kinds[v.Kind]++
		if kinds[v.Kind] <= 5 {
			s.t.Error(v)
		}
	}

	if len(violations) > 0 {
		s.must(fmt.Errorf("violations in %s: %v", of, kinds))
	}
}

package soak

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/harness/powercut"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var (
	soakTime   = flag.Duration("soak.time", 0, "how long TestSoak causes faults; 0 skips it")
	soakEnding = flag.String("soak.ending", "", "failover or restore; default: none with -soak.dir, else the seed decides")
	soakDir    = flag.String("soak.dir", "", "keeps the data and the plots; continues a soak there that had no ending")
	soakFrom   = flag.String("soak.from", "", "a commit that creates the data directories, and is upgraded under load")
)

// TestSoak is S-04. The seed repeats the choices of the nemesis, but not their timing.
func TestSoak(t *testing.T) {
	if *soakTime == 0 {
		t.Skip("`make soak` runs it")
	}
	if err := powercut.Missing(t.TempDir()); err != nil {
		t.Skip(err)
	}

	seed := suite.Seed(t)
	var e *ending
	if i := slices.IndexFunc(endings, func(e ending) bool { return e.name == *soakEnding }); i >= 0 {
		e = &endings[i]
	} else if *soakEnding != "" {
		t.Fatalf("-soak.ending: there is no ending %q", *soakEnding)
	} else if *soakDir == "" {
		e = &endings[rand.New(rand.NewPCG(seed, 0)).IntN(len(endings))]
	}

	var run sync.WaitGroup
	run.Go(func() { soak(t, seed, e) }) // site.must ends a goroutine
	run.Wait()
}

// soak runs the load under faults. Without an ending, it leaves a directory that the next soak can continue.
func soak(t *testing.T, seed uint64, e *ending) {
	s, earlier := newSite(t)
	defer s.cancel()
	s.spawn(nodes...)

	l := newLoad(s, nodes)
	defer l.close()
	defer s.cancel()

	if earlier == nil {
		l.create()
		l.start(new(History))
	} else {
		l.resume(earlier, earlier)
	}
	l.awaitCaughtUp(nodes)

	if s.broker != s.binary {
		upgrade(l)
	}
	l.limitOrders()
	s.protocolChanges.Add(seed % 2)

	maintain(l, seed)
	disturb(l, seed)
	blackout(l)

	if e != nil {
		loseSite(l, e, seed)
		return
	}

	h := l.finish(nodes)
	l.report("the cluster", h)
	s.stop(nodes...)
	s.savePast(h)
}

// loseSite replaces the cluster by a recovered one, and checks the history of both.
func loseSite(old *load, e *ending, seed uint64) {
	s := old.site
	s.logf("the site is lost; the way back is a %s", e.name)
	durable, index := old.history(), old.committed()
	e.freeze(old, index, time.Duration(seed%2000)*time.Millisecond)
	old.awaitProgress()
	h := old.finish(voters)
	old.report("the old cluster", h)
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
	recovered.resume(h, durable)
	recovered.awaitProgress()
	recovered.report("both clusters", recovered.finish(recovered.members))
}

// disturb runs disruptions and operations at the same time, and checks the levels. At the end of each quarter all
// workloads must make progress, and all nodes erase, so that one sample does not depend on how far they are behind.
func disturb(l *load, seed uint64) {
	disruptor := newNemesis(l, disruptions, rand.New(rand.NewPCG(seed, 1)))
	operator := newNemesis(l, operations, rand.New(rand.NewPCG(seed, 2)))
	operator.deck = slices.Clone(operations[:1]) // A short run has no time for all operations.
	began, measured := time.Now(), make([]Level, len(levels))
	origin := began.Add(-l.elapsed())
	var metrics map[string]float64
	for quarter := range quarters {
		l.protocolChanges.Add(1)
		until := began.Add(*soakTime * time.Duration(quarter+1) / quarters)
		var both sync.WaitGroup
		both.Go(func() { operator.run(until, func() {}) })
		both.Go(func() {
			disruptor.run(until, func() {
				l.awaitCaughtUp(nodes)
				l.measure(measured, quarter, origin)
			})
		})

		both.Wait()
		l.must(l.ctx.Err())
		l.awaitProgress()
		l.erase()
		metrics = l.measure(measured, quarter, origin)
		l.plot()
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

// report logs how much has happened, and ends the run if the history has violations.
func (l *load) report(of string, h *History) {
	for _, w := range l.workers {
		if n := w.failed.Load(); n > 0 {
			l.logf("%s: %d steps, and %d failed, the last with: %.200s", w.name, w.achieved.Load(), n, w.lastError.Load())
		}
	}

	outcomes := map[history.Outcome]int{}
	for _, t := range h.Transactions {
		outcomes[t.Outcome]++
	}

	l.logf("%s:%s; transactions %v", of, history.Count(h.Ops), outcomes)
	l.judge(of, h.Check())
}

// judge ends the run if there are violations.
func (s *site) judge(of string, violations []history.Violation) {
	if kinds := s.show(violations); len(kinds) > 0 {
		s.must(fmt.Errorf("violations in %s: %v", of, kinds))
	}
}

// show fails the test with the first violations of each kind, and returns the number of each.
func (s *site) show(violations []history.Violation) map[string]int {
	kinds := map[string]int{}
	for _, v := range violations {
		kinds[v.Kind]++
		if kinds[v.Kind] <= 5 {
			s.t.Error(v)
		}
	}
	return kinds
}

package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

// lifeWorkers are the services of TestClusterLife: one process for each language, which is never restarted. Each has a
// user, an identity and a group with the language's name. All publish to the topic orders, and consume all of it.
type lifeWorkers struct {
	*machine
	all []*lifeWorker

	mu     sync.Mutex
	paused bool // Guarded by mu.
}

type lifeWorker struct {
	*clients.Program

	// Guarded by the mu of lifeWorkers.
	outcomes []string        // of each record that it has begun to publish; "" while it waits
	handled  map[string]bool // by body
	resumed  bool            // its next outcome is the first after a pause
}

func (w *lifeWorker) body(n int) string { return fmt.Sprint(w.Name, "-", n) }

func (w *lifeWorker) waits() bool { return len(w.outcomes) > 0 && w.outcomes[len(w.outcomes)-1] == "" }

// startLifeWorkers enrols the services as docs/operations/cluster.md says, and starts them.
func startLifeWorkers(host *machine, languages []clients.Language) *lifeWorkers {
	s := &lifeWorkers{machine: host}
	binding := blockWith(s.t, clusterPage, "- identity:").text
	asAdmin := blockWith(s.t, clusterPage, "token create").script()
	onHost := blockWith(s.t, clusterPage, "cert enroll").script()

	for _, language := range languages {
		name := language.Name
		edit := strings.NewReplacer(
			"topic create orders", "topic create orders", // The topic keeps its name.
			"pub orders", "pub orders",
			"[publish], topics: [orders]", "[publish, consume], topics: [orders], groups: ["+name+"]",
			"orders", name,
			"token create", "token create --cert-ttl "+lifeTTL,
			"n1.example.org,n2.example.org,n3.example.org", sharedName,
		).Replace

		s.admin.sh("cat >>cluster/admin/policy.yaml <<E\n" + edit(binding) + "E")
		token := ""
		for _, line := range asAdmin {
			token = s.admin.sh(edit(line))
		}
		s.admin.sh("waxwing group create " + name + " --topic orders --from earliest")

		s.sh("useradd --system --user-group " + name)
		for _, line := range onHost {
			// The agent gets its default timeout. With that of the tests, it would wait minutes for a lost host.
			line = strings.Replace(line, "systemctl", "WAXWING_TIMEOUT= systemctl", 1)
			s.sh(strings.Replace(edit(line), "TOKEN", token, 1))
		}
		s.start(language)
	}
	return s
}

func (s *lifeWorkers) start(language clients.Language) {
	onHost := func(words []string) *exec.Cmd {
		return s.cmd(fmt.Sprintf("WAXWING_CONFIG_DIR=/var/lib/waxwing-%s exec '%s' 2>>/run/log", language.Name,
			strings.Join(words, "' '")))
	}

	// The timeout is longer than any outage. The process ends with its machine.
	program, err := language.Start(clients.Options{Command: onHost, Timeout: 10 * time.Minute})
	s.check(err)
	s.check(program.Begin(clients.Command{Op: clients.Connect}).Wait(s.t.Context()).Err())

	w := &lifeWorker{Program: program, handled: map[string]bool{}}
	s.all = append(s.all, w)
	s.t.Cleanup(tick.Start(s.t.Context(), func(ctx context.Context) { s.consume(ctx, w) }))
	s.t.Cleanup(tick.Start(s.t.Context(), func(ctx context.Context) {
		for tick.Pause(ctx, 200*time.Millisecond) {
			s.publish(ctx, w)
		}
	}))
}

func (s *lifeWorkers) consume(ctx context.Context, w *lifeWorker) {
	end := w.Consume(w.Name, 1, func(r clients.Result) clients.Command {
		s.mu.Lock()
		defer s.mu.Unlock()

		w.handled[string(r.Body)] = true
		return clients.Command{Op: clients.Return}
	}).Wait(ctx)

	if ctx.Err() == nil {
		s.t.Errorf("the %s worker has stopped consuming: %v", w.Name, end.Err())
	}
}

// publish publishes the worker's next record, unless the workers are paused.
func (s *lifeWorkers) publish(ctx context.Context, w *lifeWorker) {
	s.mu.Lock()
	if s.paused {
		s.mu.Unlock()
		return
	}
	n := len(w.outcomes)
	w.outcomes = append(w.outcomes, "")
	s.mu.Unlock()

	began := time.Now()
	record := clients.Record{Body: []byte(w.body(n))}
	result := w.Begin(clients.Command{Op: clients.Publish, Name: "orders", Record: record}).Wait(ctx)
	if ctx.Err() != nil {
		return
	}

	if took := time.Since(began); took > 5*time.Second {
		s.t.Logf("the publish of %s took %v", w.body(n), took.Round(time.Second))
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	// The first record after the pause may go to the lost cluster, and no library can know what has become of it.
	inDoubt := w.resumed && result.Outcome == clients.Unknown
	if result.Outcome != clients.OK && !inDoubt {
		s.t.Errorf("publish %s: %v", w.body(n), result.Err())
	}
	w.outcomes[n] = result.Outcome
	w.resumed = false
}

func (s *lifeWorkers) certificates() (files []certificateFile) {
	for _, w := range s.all {
		files = append(files, certificateFile{s.machine, "/var/lib/waxwing-" + w.Name + "/tls.crt"})
	}
	return files
}

// awaitEach waits until a condition holds for each worker in turn. The condition runs under the lock.
func (s *lifeWorkers) awaitEach(what string, condition func(*lifeWorker) bool) {
	s.t.Helper()
	for _, w := range s.all {
		poll.Until(s.t, "the "+w.Name+" worker to "+what, 100*time.Millisecond, 3*time.Minute, poll.True(func() bool {
			if s.t.Failed() {
				s.t.FailNow()
			}

			s.mu.Lock()
			defer s.mu.Unlock()
			return condition(w)
		}))
	}
}

// awaitTraffic waits until each worker has published a new record, and has got it back from its group.
func (s *lifeWorkers) awaitTraffic() {
	s.t.Helper()
	next := map[*lifeWorker]int{}
	s.mu.Lock()
	for _, w := range s.all {
		next[w] = len(w.outcomes)
	}
	s.mu.Unlock()

	s.awaitEach("publish and consume", func(w *lifeWorker) bool {
		for n := next[w]; n < len(w.outcomes); n++ {
			if w.outcomes[n] == clients.OK && w.handled[w.body(n)] {
				return true
			}
		}
		return false
	})
}

// pause returns when no publish is in progress, and none will begin.
func (s *lifeWorkers) pause() {
	s.mu.Lock()
	s.paused = true
	s.mu.Unlock()

	s.awaitEach("finish its publish", func(w *lifeWorker) bool { return !w.waits() })
}

func (s *lifeWorkers) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.paused = false
	for _, w := range s.all {
		w.resumed = true
	}
}

// wantNothingLost checks that the topic has each acknowledged record once and in order, and that each worker has
// handled all of the topic.
func (s *lifeWorkers) wantNothingLost() {
	s.pause()
	bodies := strings.Fields(s.admin.await("waxwing sub orders --from earliest --stop-at-end -o raw"))
	offsets := map[string][]int{}
	for offset, body := range bodies {
		offsets[body] = append(offsets[body], offset)
		s.awaitEach("handle "+body, func(w *lifeWorker) bool { return w.handled[body] })
	}

	for _, w := range s.all {
		last := -1
		for n, outcome := range w.outcomes {
			found := offsets[w.body(n)]
			if outcome == clients.Unknown && len(found) == 0 {
				continue
			}
			if len(found) != 1 || found[0] < last {
				s.t.Fatalf("%s (%s) is at the offsets %v, and the record before it at %d", w.body(n), outcome, found, last)
			}
			last = found[0]
		}
	}
	s.t.Logf("each worker has handled all %d records", len(bodies))
}

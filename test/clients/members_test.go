package clients_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// useOwnCluster gives the scene nodes that it may destroy.
func (s *scene) useOwnCluster(nodes int) {
	s.suite = &suite{binary: s.binary, languages: s.languages}
	s.cluster = processtest.Start(s, processtest.Options{Nodes: nodes, Binary: s.binary})
	s.admin = s.cluster.Dial(s, s.cluster.ClientOptions("admin", 0))
}

// outliveNodes gives the programs one address, and then leaves only a node that has joined after they had connected.
func outliveNodes(s *scene) {
	s.useOwnCluster(3)
	s.cluster.Add("n4", s.cluster.IDs...)
	admin := s.cluster.ClientOptions("admin", 0)
	admin.Servers = append(admin.Servers, s.cluster.Address("n4").Client)
	s.admin = s.cluster.Dial(s, admin)

	var learning, fixed []*clients.Program
	for _, l := range s.languages {
		o := s.options(l, "n1")
		o.Servers = o.Servers[:1]
		learning = append(learning, s.start(l, o))

		o.DisableDiscovery = true
		o.Timeout = 3 * time.Second
		fixed = append(fixed, s.start(l, o))
	}
	l := s.startLoad(learning)

	s.cluster.Spawn("n4")
	s.await("n4 to join", func() error {
		return clientadmin.New(s.admin).Cluster().Join(s.ctx, "n4", s.cluster.Address("n4").Peer)
	})
	s.await("n4 to lead", func() error { return clientadmin.New(s.admin).Cluster().TransferLeader(s.ctx, "n4") })
	for _, id := range slices.Backward(s.cluster.IDs) {
		s.await("the removal of "+id, func() error {
			err := clientadmin.New(s.admin).Cluster().Remove(s.ctx, id, clientadmin.RemoveOptions{Force: true})
			if errors.Is(err, client.ErrNotFound) { // the answer to an earlier attempt was lost
				return nil
			}
			return err
		})
		s.cluster.Kill(id)
		l.awaitProgress()
	}
	l.finish()

	for _, p := range fixed {
		r := s.do(p, publish(s.name, "without discovery"))
		if r.Outcome == clients.OK {
			s.Errorf("%s has found another node, although discovery is off", p.Name)
		}
	}
}

// outliveRestore replaces the cluster by an older backup, which gives the offsets of handled records to new ones.
func outliveRestore(s *scene) {
	s.useOwnCluster(1)
	s.createTopic(s.name, 1)
	programs := s.startAll()
	handled := make([]inbox, len(programs))
	for i, p := range programs {
		s.createGroup(p.Name, client.GroupSpec{})
		s.watch("the worker of "+p.Name, p.Consume(p.Name, 1, handled[i].acknowledge))
	}

	exchange := func(when string) {
		for _, p := range programs {
			body := p.Name + " " + when
			s.mustDo(p, publish(s.name, body))
			for i, worker := range programs {
				s.await("the worker of "+worker.Name, func() error {
					if !slices.ContainsFunc(handled[i].all(), func(r clients.Result) bool { return string(r.Body) == body }) {
						return fmt.Errorf("it has not handled %q", body)
					}
					return nil
				})
			}
		}
	}
	run := func(args ...string) {
		o := s.options(s.languages[0], "n1")
		cmd := exec.CommandContext(s.ctx, s.binary, args...)
		cmd.Env, cmd.Stderr = o.Environment(), s.Output()
		s.must(cmd.Run())
	}

	backup, data := s.cluster.File("backup"), s.cluster.File("data-n1")
	exchange("in the backup")
	run("snapshot", "save", backup, "--timeout", patience.String())
	exchange("after the backup")

	s.cluster.Kill("n1")
	s.must(os.RemoveAll(data))
	run("snapshot", "restore", backup, "--data-dir", data, "--node-id", "n1")
	s.cluster.Start("n1")

	exchange("after the restore")
	for _, p := range programs {
		s.awaitSettled(p.Name)
	}
	if got, want := len(s.stored(s.name)), 2*len(programs); got != want {
		s.Errorf("the topic has %d records, want %d", got, want)
	}
}

// atStandIns runs a test for each language, with a site of its own.
func atStandIns(test func(*site, clients.Language)) func(*scene) {
	return func(s *scene) {
		s.sideBySide(func(s *scene, l, _ clients.Language) { test(s.newSite(), l) })
	}
}

func giveHeadStart(s *site, l clients.Language) {
	learned := s.standIn(script{cluster: "a"})
	configured := s.standIn(script{cluster: "a", members: []*standIn{learned}})
	s.publishAt(l, configured)

	lost := time.Now()
	configured.restart(script{silent: true})
	s.awaitAtLeast("an attempt at the learned address", &learned.dialed, 1)
	if took := time.Since(lost); took < time.Second {
		s.Errorf("the configured address had a head start of %v, want 1s", took)
	}
	s.awaitAtLeast("the use of the learned address", &learned.used, 1)
}

// passSilentServers has a new program whose servers are all silent. It must not wait for one before it tries the next.
func passSilentServers(s *site, l clients.Language) {
	silent := []*standIn{s.standIn(script{silent: true})}
	o := s.optionsFor(silent[0])
	for range 3 {
		next := s.standIn(script{silent: true})
		silent = append(silent, next)
		o.Servers = append(o.Servers, next.address)
	}

	p, err := l.Start(o)
	s.must(err)
	s.Cleanup(p.Kill)

	p.Begin(clients.Command{Op: clients.Connect})
	s.awaitOverlap(silent)
}

func (s *site) awaitOverlap(silent []*standIn) {
	s.await("attempts that overlap", func() error {
		var open int64
		for _, n := range silent {
			open += n.open.Load()
		}
		if open < 3 {
			return fmt.Errorf("%d are open", open)
		}
		return nil
	})
}

// passSilentMembers returns to the configured address long before the program can have tried all learned ones.
func passSilentMembers(s *site, l clients.Language) {
	var silent []*standIn
	for range 64 {
		silent = append(silent, s.standIn(script{silent: true}))
	}
	configured := s.standIn(script{cluster: "a", members: silent})
	s.publishAt(l, configured)

	configured.restart(script{down: true})
	s.awaitOverlap(silent)

	configured.restart(script{cluster: "a"})
	s.awaitAtLeast("the return to the configured address", &configured.used, 2)
	if !slices.ContainsFunc(silent, func(n *standIn) bool { return n.dialed.Load() == 0 }) {
		s.Error("the program has returned only after it had tried all silent members")
	}
}

// checkLearnedAddresses has learned addresses that belong to others by now. None is used, and none ends the client.
func checkLearnedAddresses(s *site, l clients.Language) {
	strangers := []*standIn{
		s.standIn(script{cluster: "b"}),
		s.standIn(script{cluster: "a", cert: s.mint(s.root, holder("/client/n1"))}),
		s.standIn(script{cluster: "a", cert: s.mint(s.mint(nil, authority("other")), holder("/broker/n1"))}),
		s.standIn(script{refusal: protocol.CodeRevoked}),
	}
	configured := s.standIn(script{cluster: "a", members: strangers})
	s.publishAt(l, configured)

	configured.restart(script{down: true})
	for i, n := range strangers {
		s.awaitAtLeast("attempts at each learned address", &n.dialed, 3)
		if n.used.Load() > 0 {
			s.Errorf("the program has used stranger %d", i)
		}
	}

	configured.restart(script{cluster: "a"})
	s.awaitAtLeast("the return to the configured address", &configured.used, 2)
}

// forgetMembers drops a learned address after a new list, and after a new cluster that sends no list.
func forgetMembers(s *site, l clients.Language) {
	first, second := s.standIn(script{down: true}), s.standIn(script{down: true})
	configured := s.standIn(script{cluster: "a", members: []*standIn{first}})
	s.publishAt(l, configured)

	for i, step := range []struct {
		next      script
		forgotten *standIn
	}{
		{script{cluster: "a", members: []*standIn{second}}, first},
		{script{cluster: "b"}, second},
	} {
		configured.restart(step.next)
		s.awaitAtLeast("the next connection", &configured.used, int64(i+2))

		// One attempt of the last round may still wait to be accepted.
		allowed := step.forgotten.dialed.Load() + 1
		configured.restart(script{down: true})
		s.awaitAtLeast("some rounds", &configured.dialed, configured.dialed.Load()+3)
		if step.forgotten.dialed.Load() > allowed {
			s.Errorf("step %d: the program still tries a former member", i)
		}
	}
}

// carryFence leads a program from the new cluster to the old one, which gets the fence and nothing else.
func carryFence(s *site, l clients.Language) {
	current, old := s.standIn(script{down: true}), s.standIn(script{cluster: "old"})
	configured := s.standIn(script{cluster: "new", members: []*standIn{current},
		fences: []protocol.Fence{{Old: "old", New: "new", Signer: []byte{1}, Signature: []byte{2}}}})
	s.publishAt(l, configured)

	configured.restart(script{cluster: "old", members: []*standIn{old}})
	s.awaitAtLeast("the fence", &configured.fenced, 2)

	current.restart(script{cluster: "new"})
	s.awaitAtLeast("the return to the new cluster", &current.used, 1)
	if configured.used.Load() > 1 || old.dialed.Load() > 0 {
		s.Error("the program has used the old cluster, or has learned its members")
	}
}

// learnOfRevocation fails calls for good if the configured address is gone, and all members refuse the program.
func learnOfRevocation(s *site, l clients.Language) {
	refusing := script{refusal: protocol.CodeRevoked}
	configured := s.standIn(script{cluster: "a", members: []*standIn{s.standIn(refusing), s.standIn(refusing)}})
	call := s.publishAt(l, configured)

	configured.restart(script{down: true})
	r := call.Wait(s.ctx)
	if r.Code != "revoked" {
		s.Errorf("the publish has ended with the code %q, want revoked: %v", r.Code, r.Err())
	}
}

// logOutage has a broker that is gone, then not trusted, and then back. By default, each state gets one line.
func logOutage(s *site, l clients.Language) {
	broker := s.standIn(script{cluster: "a"})
	p, awaitLog := s.startLogging(l, s.optionsFor(broker))
	p.Begin(publish("t", ""))
	s.awaitAtLeast("the first connection", &broker.used, 1)

	broker.restart(script{down: true})
	awaitLog("cannot connect")

	broker.restart(script{cluster: "a", cert: s.mint(s.mint(nil, authority("other")), holder("/broker/n1"))})
	s.awaitAtLeast("further attempts", &broker.dialed, broker.dialed.Load()+3)
	s.await("the second warning", func() error {
		warnings := strings.Split(awaitLog(""), "cannot connect")[1:]
		if len(warnings) < 2 || !strings.Contains(warnings[1], "certificate") {
			return fmt.Errorf("got %q", warnings)
		}
		return nil
	})

	broker.restart(script{cluster: "a"})
	s.equal("warnings", strings.Count(awaitLog("connected again"), "cannot connect"), 2)
}

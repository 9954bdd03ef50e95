package clients_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
)

const (
	leader   = "n1"
	follower = "n2"
	relayed  = "n3" // programs that begin there go through a relay
)

// fault happens under load, while all programs are connected to one node.
type fault struct {
	name string
	node string
	run  func(*load)
}

var faults = []fault{
	{"lost-answers", relayed, func(l *load) { l.muted.Store(true) }},
	{"kill-own-leader", leader, killWaitingLeader},
	{"kill-other-leader", follower, func(l *load) { l.kill(leader) }},
	{"kill-own-follower", follower, func(l *load) { l.kill(follower) }},
	{"freeze-own-leader", leader, func(l *load) { l.freeze(leader) }},
	{"freeze-other-leader", follower, func(l *load) { l.freeze(leader) }},
	{"freeze-own-follower", follower, func(l *load) { l.freeze(follower) }},
	{"freeze-under-large-records", follower, freezeUnderLargeRecords},
	{"rolling-restart", leader, restartEach},
	{"outage", leader, outlastTimeouts},
	{"freeze-programs", follower, freezePrograms},
}

func (f fault) test(s *scene) {
	l := s.startLoad(s.beginFault(f.node))
	f.run(l)
	l.awaitProgress()
	l.finish()
}

// beginFault begins a test that harms the shared nodes, and connects a program of each language to one of them.
func (s *scene) beginFault(node string) (programs []*clients.Program) {
	s.begin()
	s.Cleanup(s.heal)
	s.await("the leader", func() error { return admin.New(s.admin).Cluster().TransferLeader(s.ctx, leader) })

	for _, l := range s.languages {
		programs = append(programs, s.startAt(l, node))
	}
	return programs
}

// startAt starts a program until it connects to a node, because a library may choose any.
func (s *scene) startAt(l clients.Language, node string) *clients.Program {
	o := s.options(l, node)
	if node == relayed {
		o.Servers = []string{s.relay(o.Servers[0]), s.cluster.Address(follower).Client} // Go would publish to the leader
		o.DisableDiscovery = true
	}

	for {
		p := s.start(l, o)
		list, _, err := admin.New(s.admin).Cluster().Clients(s.ctx)
		s.must(err)
		if slices.ContainsFunc(list, func(c admin.Connection) bool {
			return c.Principal == s.identityOf(l) && c.Node == node
		}) {
			return p
		}
		p.Kill()
	}
}

// relay returns another address of a server. While the scene is muted, requests arrive there and answers are lost. So
// each library must send records again that are certainly stored.
func (s *scene) relay(server string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	s.must(err)
	s.Cleanup(func() { listener.Close() })
	forward := func(program net.Conn) { // it ends with the program
		defer program.Close()
		node, err := net.Dial("tcp", server)
		if err != nil {
			return
		}

		go func() {
			defer node.Close()
			_, _ = io.Copy(node, program)
		}()

		for buffer := make([]byte, 32<<10); err == nil; {
			var n int
			if n, err = node.Read(buffer); err == nil && !s.muted.Load() {
				_, err = program.Write(buffer[:n])
			}
		}
	}

	go func() {
		for program, err := listener.Accept(); err == nil; program, err = listener.Accept() {
			go forward(program)
		}
	}()
	return listener.Addr().String()
}

// heal continues and starts the nodes that a fault has left behind.
func (s *scene) heal() {
	var ended []string
	for id, p := range s.cluster.Processes() {
		if p.Signal(syscall.SIGCONT) != nil {
			ended = append(ended, id)
		}
	}
	s.cluster.Start(ended...)
}

func (l *load) signal(signal syscall.Signal, ids ...string) {
	for _, id := range ids {
		l.must(l.cluster.Process(id).Signal(signal))
	}
}

func (l *load) kill(id string) {
	l.cluster.Kill(id)
	l.awaitProgress()
	l.heal()
}

// freeze stops a node until everybody has moved. When it continues, it reads the records that were sent again.
func (l *load) freeze(id string) {
	l.signal(syscall.SIGSTOP, id)
	l.awaitProgress()
	l.heal()
}

// freezeUnderLargeRecords sends megabytes to a frozen node. A library that takes it for a slow link stays there until
// the records time out.
func freezeUnderLargeRecords(l *load) {
	const records = 280 // On a link of 2 Mbit/s, they would take longer than defaultTimeout.
	c := clients.Command{Op: clients.Publish, Name: l.name + ".large"}
	c.Body = make([]byte, 32<<10)
	_, _ = rand.Read(c.Body)
	l.createTopic(c.Name, 1)

	// A library that does not know the topic yet would only send a small question.
	c.IdempotencyKey = "before"
	for _, r := range l.readers {
		l.mustDo(r.Program, c)
	}

	l.signal(syscall.SIGSTOP, follower)
	frozen := time.Now()
	calls := map[string][]*clients.Call{}
	for i := range records {
		c.IdempotencyKey = fmt.Sprint(i)
		for _, r := range l.readers {
			calls[r.Name] = append(calls[r.Name], r.Begin(c))
		}
		tick.Pause(l.ctx, 25*time.Millisecond)
	}

	var waiting sync.WaitGroup
	for name, own := range calls {
		waiting.Go(func() {
			for i, call := range own {
				if err := call.Wait(l.ctx).Err(); err != nil {
					l.Errorf("large record %d of %s: %v", i, name, err)
					return
				}
			}
			l.Logf("%s has stored its records %v after the freeze", name, time.Since(frozen))
		})
	}
	waiting.Wait()

	l.heal()
	l.equal("large records", len(l.stored(c.Name)), (1+records)*len(l.readers))
}

// killWaitingLeader kills the leader while it waits for its followers. Some of the open records are then stored.
func killWaitingLeader(l *load) {
	l.signal(syscall.SIGSTOP, "n2", "n3")
	l.awaitOpen()
	l.cluster.Kill(leader)
	l.signal(syscall.SIGCONT, "n2", "n3")
	l.awaitProgress()
	l.heal()
}

func restartEach(l *load) {
	for _, id := range l.cluster.IDs {
		l.must(l.cluster.Process(id).Stop(l.ctx))
		l.heal()
		l.awaitProgress()
	}
}

// outlastTimeouts adds impatient writers, and has no node until some of their records have failed: first those that
// were sent, and then those that never were.
func outlastTimeouts(l *load) {
	const timeout = 2 * time.Second
	var impatient []*writer
	for _, language := range l.languages {
		o := l.options(language, leader)
		o.Timeout = timeout
		impatient = append(impatient, l.write(l.start(language, o), 0))
	}

	l.awaitProgress()

	// On a slow machine the writers have paused for so long that Python has forgotten the topic. Each of its records
	// would then wait for a lookup in turn.
	for _, w := range l.writers {
		w.awaitAck()
	}

	l.signal(syscall.SIGSTOP, "n2", "n3")
	l.awaitOpen()
	for _, id := range l.cluster.IDs {
		l.cluster.Kill(id)
	}

	for _, w := range impatient {
		l.await("failures of "+w.label, func() error {
			if n := len(w.failed()); n <= openMax {
				return fmt.Errorf("it has only %d", n)
			}
			return nil
		})
	}

	l.heal()
}

// freezePrograms stops the programs while their node is killed, until their groups have forgotten them.
func freezePrograms(l *load) {
	for _, r := range l.readers {
		l.must(r.Signal(syscall.SIGSTOP))
	}

	l.cluster.Kill(follower)
	for _, r := range l.readers {
		l.await("the group to forget "+r.Name, func() error {
			info, err := l.admin.Groups().Get(l.ctx, l.nameOf(r.Language))
			if err == nil && (!info.Members.Known || info.Members.Count > 0) {
				err = errors.New("it is a member")
			}
			return err
		})
	}

	l.heal()
	for _, r := range l.readers {
		l.must(r.Signal(syscall.SIGCONT))
	}
}

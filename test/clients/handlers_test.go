package clients_test

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
)

// holdRecord creates a group with one record, and returns when a handler of the program has it. The handler returns
// after release.
func (s *scene) holdRecord(p *clients.Program, spec client.GroupSpec) (worker *clients.Call, held *inbox,
	release func()) {
	s.createTopic(s.name, 1)
	s.createGroup(s.name, spec)
	s.mustDo(p, publish(s.name, "held"))
	held, released := &inbox{}, make(chan struct{})
	worker = p.Consume(s.name, 2, func(r clients.Result) clients.Command {
		held.add(r)
		select {
		case <-released:
		case <-s.ctx.Done():
		}
		return clients.Command{Op: clients.Return}
	})

	s.awaitCount(p.Name, held, 1)
	return worker, held, func() { close(released) }
}

// join starts a worker that acknowledges everything, and waits until the group has so many members.
func (s *scene) join(p *clients.Program, members uint64) *inbox {
	var handled inbox
	s.watch("the worker of "+p.Name, p.Consume(s.name, 1, handled.acknowledge))
	s.await("the worker of "+p.Name+" to join", func() error {
		info, err := s.admin.Groups().Get(s.ctx, s.name)
		if err == nil && info.Members.Count != members {
			err = fmt.Errorf("the group has %d members", info.Members.Count)
		}
		return err
	})
	return &handled
}

// keepLeases has a handler that takes three times the ack wait, while another worker is idle and the certificate is
// replaced.
func keepLeases(s *scene) {
	const ackWait = 4 * time.Second
	s.sideBySide(func(s *scene, l, other clients.Language) {
		p, idle := s.startOne(l), s.startOne(other)
		worker, held, release := s.holdRecord(p, client.GroupSpec{AckWait: ackWait})
		s.watch("the slow worker", worker)
		taken := s.join(idle, 2)
		s.replaceCertificate(p)
		tick.Pause(s.ctx, 3*ackWait)
		release()
		s.awaitSettled(s.name)
		if len(held.all()) != 1 || len(taken.all()) != 0 {
			s.Errorf("the slow worker got the record %d times and the other %d times, want 1 and 0", len(held.all()),
				len(taken.all()))
		}
	})
}

// crashWorkers kills a worker in its handler. Another one must get the record.
func crashWorkers(s *scene) {
	s.sideBySide(func(s *scene, l, other clients.Language) {
		p, heir := s.startOne(l), s.startOne(other)
		s.holdRecord(p, client.GroupSpec{})
		taken := s.join(heir, 2)
		p.Kill()
		s.awaitSettled(s.name)
		if got := taken.all(); len(got) != 1 || string(got[0].Body) != "held" {
			s.Errorf("%s got %+v, want the record of the killed worker", other.Name, got)
		}
	})
}

// stopWorkers stops a worker whose handler runs. Its acknowledgement must be durable when the worker has ended.
func stopWorkers(s *scene) {
	s.sideBySide(func(s *scene, l, _ clients.Language) {
		p := s.startOne(l)
		worker, _, release := s.holdRecord(p, client.GroupSpec{})
		worker.Stop()
		s.mustDo(p, publish(s.name, "too late")) // the program has read the stop by now
		release()
		s.must(worker.Wait(s.ctx).Err())
		p.Kill()
		info, err := s.admin.Groups().Get(s.ctx, s.name)
		s.must(err)
		if at := info.Positions[0]; at.AckFloor < 1 || at.Retries > 0 {
			s.Errorf("the group is at %+v, want the first record settled and no failed delivery", at)
		}
	})
}

// limitHandlers has a handler that never ends by itself. Its job must fail, and the worker must go on.
func limitHandlers(s *scene) {
	s.sideBySide(func(s *scene, l, _ clients.Language) {
		p := s.startOne(l)
		s.fill(client.GroupSpec{AckWait: time.Hour, Backoff: []time.Duration{time.Millisecond}}, "hangs")

		worker := clients.Command{Op: clients.Consume, Name: s.name, Concurrency: 1, TimeLimit: 1000}
		s.watch("the worker", p.Work(worker, func(job clients.Result) clients.Command {
			if job.Attempt == 1 {
				<-s.ctx.Done()
			}
			return clients.Command{Op: clients.Return}
		}))
		s.awaitAcknowledged(s.name)
	})
}

// outlastStuckHandlers has a worker whose only handler ignores its time limit. Work must go on, or the worker fail.
func outlastStuckHandlers(s *scene) {
	s.sideBySide(func(s *scene, l, _ clients.Language) {
		p := s.startOne(l)
		s.fill(client.GroupSpec{Backoff: []time.Duration{time.Millisecond}}, "hangs")

		stuck, goOn := context.WithCancel(s.ctx)
		defer goOn()

		worker := clients.Command{Op: clients.Consume, Name: s.name, Concurrency: 1, TimeLimit: 1000}
		end := p.Work(worker, func(job clients.Result) clients.Command {
			if job.Attempt == 1 {
				return clients.Command{Op: clients.Hang}
			}
			goOn()
			return clients.Command{Op: clients.Return}
		}).Wait(stuck)

		s.must(s.ctx.Err())
		if stuck.Err() == nil && !strings.Contains(end.Error, "no handler has returned") {
			s.Errorf("the worker has ended with %v, want an error about its handler", end.Err())
		}
	})
}

// failDeliveries has handlers that fail in each way. Another language reads the dead letters.
func failDeliveries(s *scene) {
	const delay, reason = 1500 * time.Millisecond, "out of ink: 墨 🖋"
	s.sideBySide(func(s *scene, l, other clients.Language) {
		p, awaitLog := s.startLogging(l, s.options(l, "n1"))
		reader := s.startOne(other)
		dead := s.name + ".dead"
		s.createTopic(s.name, 1)
		s.createTopic(dead, 1)
		s.createGroup(s.name, client.GroupSpec{MaxDeliver: 3, Backoff: []time.Duration{time.Millisecond}, DeadLetter: dead})

		rows := map[string]struct {
			end      clients.Command
			attempts uint64
		}{
			"fails":      {clients.Command{Op: clients.Fail, Reason: reason}, 3},
			"is wordy":   {clients.Command{Op: clients.Fail, Reason: reason + strings.Repeat("🖋", 2000)}, 3},
			"retries":    {clients.Command{Op: clients.Retry, Reason: reason, Delay: delay.Milliseconds()}, 3},
			"is refused": {clients.Command{Op: clients.Reject, Reason: reason}, 1},
		}

		began, offsets := time.Now(), map[string]int64{}
		for body := range rows {
			offsets[body] = s.mustDo(reader, publish(s.name, body)).Offset
		}

		s.mustDo(reader, publish(s.name, "recovers"))
		var handled, letters inbox
		s.watch("the worker", p.Consume(s.name, 1, func(r clients.Result) clients.Command {
			handled.add(r)
			if row, dies := rows[string(r.Body)]; dies {
				return row.end
			} else if r.Attempt == 1 {
				return rows["fails"].end
			}
			return clients.Command{Op: clients.Return}
		}))

		s.watch("the reader", reader.Subscribe(dead, letters.add))
		s.awaitSettled(s.name)
		if took := time.Since(began); took < 2*delay {
			s.Errorf("two retries with a delay of %v took %v", delay, took)
		}
		if n := len(s.stored(dead)); n != len(rows) || len(handled.all()) < 12 {
			s.Fatalf("got %d dead letters after %d deliveries, want %d after 12", n, len(handled.all()), len(rows))
		}

		awaitLog("out of ink")
		switch l.Name {
		case "go": // An error of Go has no stack.
		case "java":
			awaitLog("(Program.java:")
		default:
			awaitLog("/program.")
		}

		for _, letter := range s.awaitCount(other.Name, &letters, len(rows)) {
			body, got := string(letter.Body), *letter.Origin
			want := clients.Origin{Topic: s.name, Offset: offsets[body], Publisher: s.identityOf(other),
				Reason: got.Reason, Attempts: rows[body].attempts}
			if got != want || !strings.Contains(got.Reason, reason) {
				s.Errorf("the dead letter %q has the origin %+v, want %+v with the reason %q", body, got, want, reason)
			}
		}
	})
}

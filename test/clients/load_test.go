package clients_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/history"
)

const (
	partitions = 2
	openMax    = 200 // records of one writer without an outcome

	// defaultTimeout is the shortest of the libraries. No record may fail sooner because of a node.
	defaultTimeout = 30 * time.Second
)

// load has one topic. Each language writes to it, subscribes to it, and consumes it with a group of its own.
type load struct {
	*scene
	recorder *history.Recorder
	writers  []*writer
	readers  []*reader
	writing  sync.WaitGroup
	until    context.Context // of the writers
	stop     context.CancelFunc
	paused   atomic.Bool // while readers catch up, so that a slow machine builds no backlog

	mu         sync.Mutex
	identities map[string]string // Guarded by mu. By the client of the history.
}

func (s *scene) newLoad() *load {
	l := &load{scene: s, recorder: history.NewRecorder(), identities: map[string]string{}}
	l.until, l.stop = context.WithCancel(s.ctx)
	s.Cleanup(func() {
		s.fail()
		l.writing.Wait()
	})
	s.createTopic(s.name, partitions)
	return l
}

// startLoad lets programs write and read.
func (s *scene) startLoad(programs []*clients.Program) *load {
	l := s.newLoad()
	for _, p := range programs {
		l.read(p)
		l.write(p, defaultTimeout)
	}
	l.awaitProgress()
	for _, w := range l.writers {
		w.awaitAck()
	}
	return l
}

// reader is the subscription and the worker of a program.
type reader struct {
	*clients.Program
	read, handled inbox
	stops         []func()
}

func (l *load) read(p *clients.Program) {
	r, group := &reader{Program: p}, l.nameOf(p.Language)
	l.createGroup(group, client.GroupSpec{})
	r.stops = []func(){l.watch("the subscription of "+p.Name, p.Subscribe(l.name, r.read.add)),
		l.watch("the worker of "+p.Name, p.Consume(group, 8, r.handled.acknowledge))}
	l.readers = append(l.readers, r)
}

// writer publishes all the time.
type writer struct {
	*load
	program *clients.Program
	label   string
	timeout time.Duration // before it, a failure is an error
	open    chan struct{} // has an element for each record without an outcome

	mu       sync.Mutex
	begun    int            // Guarded by mu. The number of the last record.
	lastAck  int            // Guarded by mu. The highest number that was acknowledged.
	last     clients.Result // Guarded by mu. Of that record.
	failures []string       // Guarded by mu. The codes.
}

func (l *load) write(p *clients.Program, timeout time.Duration) *writer {
	w := &writer{load: l, program: p, label: fmt.Sprint(p.Name, "-", len(l.writers)), timeout: timeout,
		open: make(chan struct{}, openMax)}
	l.writers = append(l.writers, w)
	l.writing.Go(func() {
		for range tick.Every(l.until, 50*time.Millisecond) {
			for i := 0; i < 3 && len(w.open) < openMax && !l.paused.Load(); i++ {
				w.begin()
			}
		}
	})
	return w
}

// begin publishes a record. Most are pipelined. The others take the ways of a library that promise no order.
func (w *writer) begin() {
	w.mu.Lock()
	w.begun++
	number, name := w.begun, fmt.Sprint(w.label, " after ", len(w.failures), " failures") // these may arrive late
	w.mu.Unlock()
	value := fmt.Sprint(w.label, " ", number)
	partition := uint32(number % partitions)
	conflicts := false
	c := publish(w.name, value)
	c.Partition = &partition
	switch number % 23 {
	case 7:
		c.Op, name = clients.Atomic, value
	case 14:
		c.ExpectOffset = new(int64(1 << 40))
		name = value
		conflicts = true
	case 21:
		c.IdempotencyKey, name = value, value
	}
	w.load.mu.Lock()
	w.identities[name] = w.identityOf(w.program.Language)
	w.load.mu.Unlock()

	w.open <- struct{}{}
	began, end := time.Now(), w.recorder.Append(name, fmt.Sprint(partition), value)
	call := w.program.Begin(c)
	w.writing.Go(func() {
		r := call.Wait(w.ctx)
		end(history.Outcome(r.Outcome), r.Offset, r.Err())
		<-w.open
		if conflicts && r.Outcome == clients.OK {
			w.Errorf("%s was stored at offset %d, and expected another", value, r.Offset)
		} else if !conflicts || r.Code != "conflict" {
			w.note(number, r, time.Since(began))
		}
	})
}

func (w *writer) note(number int, r clients.Result, took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.Outcome == clients.OK {
		if number > w.lastAck {
			w.lastAck, w.last = number, r
		}
		return
	}
	w.failures = append(w.failures, r.Code)

	// A record shares the deadline of its batch, which in Python takes records for a twentieth of the timeout.
	if took < w.timeout-w.timeout/20 && w.ctx.Err() == nil {
		w.Errorf("record %d of %s has failed after only %v: %v", number, w.label, took, r.Err())
		w.fail()
	}
}

func (w *writer) failed() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.failures)
}

// awaitAck waits until a record that begins after now is acknowledged, and returns its result.
func (w *writer) awaitAck() (r clients.Result) {
	w.Helper()
	w.mu.Lock()
	before := w.begun
	w.mu.Unlock()

	w.await("an acknowledgement for "+w.label, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		r = w.last
		if w.lastAck <= before {
			return fmt.Errorf("it has %d open records and %d failures", len(w.open), len(w.failures))
		}
		return nil
	})

	return r
}

// awaitProgress waits until each writer has stored a new record, and each subscription and worker has got it.
func (l *load) awaitProgress() {
	l.Helper()
	var acks []clients.Result
	for _, w := range l.writers {
		acks = append(acks, w.awaitAck())
	}

	l.paused.Store(true)
	defer l.paused.Store(false)

	for _, r := range l.readers {
		for who, i := range map[string]*inbox{"subscription": &r.read, "worker": &r.handled} {
			l.await("the "+who+" of "+r.Name, func() error {
				got := placesOf(i.all())
				for _, ack := range acks {
					if got[placeOf(ack)] == 0 {
						return fmt.Errorf("it has %d records, but not %v", len(got), placeOf(ack))
					}
				}
				return nil
			})
		}
	}
}

// awaitOpen waits until each writer has begun some more records, or can begin no more.
func (l *load) awaitOpen() {
	for _, w := range l.writers {
		want := min(len(w.open)+12, openMax)
		l.await("open records of "+w.label, func() error {
			if len(w.open) < want {
				return errors.New("it has too few")
			}
			return nil
		})
	}
}

func placeOf(r clients.Result) history.Place {
	return history.Place{Partition: fmt.Sprint(r.Partition), Offset: r.Offset}
}

// placesOf counts how often each record is in a list.
func placesOf(list []clients.Result) map[history.Place]int {
	counts := map[history.Place]int{}
	for _, r := range list {
		counts[placeOf(r)]++
	}
	return counts
}

func recordOf(r clients.Result) history.Record {
	return history.Record{Offset: r.Offset, Value: string(r.Body), Publisher: r.Publisher}
}

// finish stops the writers, compares what everybody saw with the topic, and closes the programs.
func (l *load) finish() {
	l.stop()
	l.writing.Wait()
	l.must(l.ctx.Err())
	stored := l.stored(l.name)
	logs := map[string][]history.Record{}
	ops := l.recorder.Ops()
	for _, m := range stored {
		partition := fmt.Sprint(m.Partition)
		logs[partition] = append(logs[partition],
			history.Record{Offset: m.Offset, Value: string(m.Body), Publisher: m.Publisher})
	}

	l.Logf("%d records are stored after%s", len(stored), history.Count(ops))
	for n := range partitions {
		partition := fmt.Sprint(n)
		violations := history.CheckLog(partition, logs[partition], ops,
			func(name string) string { return l.identities[name] })
		for _, v := range violations[:min(len(violations), 5)] {
			l.Error(v)
		}
	}

	for _, r := range l.readers {
		l.check(r, logs)
	}

	for _, w := range l.writers {
		if err := w.program.Close(l.ctx); err != nil {
			l.Errorf("close %s: %v", w.label, err)
		}
	}
}

// check requires that the subscription has got each record once and in order, and the worker at least once. Records
// with an unknown outcome may have followed since the logs were read.
func (l *load) check(r *reader, logs map[string][]history.Record) {
	l.awaitSettled(l.nameOf(r.Language))
	l.await("the subscription of "+r.Name+" to reach the end", func() error {
		got := placesOf(r.read.all())
		for partition, log := range logs {
			if last := (history.Place{Partition: partition, Offset: int64(len(log) - 1)}); got[last] == 0 {
				return fmt.Errorf("it lacks %v", last)
			}
		}
		return nil
	})

	for _, stop := range r.stops {
		stop()
	}

	read, handled := map[string][]history.Record{}, map[history.Place]history.Record{}
	for _, m := range r.read.all() {
		read[placeOf(m).Partition] = append(read[placeOf(m).Partition], recordOf(m))
	}

	for _, m := range r.handled.all() {
		handled[placeOf(m)] = recordOf(m)
	}

	for _, partition := range slices.Sorted(maps.Keys(logs)) {
		for i, want := range logs[partition] {
			if got := read[partition][i]; got != want {
				l.Fatalf("partition %s: the subscription of %s got %v, want %v", partition, r.Name, got, want)
			}
			if got := handled[history.Place{Partition: partition, Offset: want.Offset}]; got != want {
				l.Fatalf("partition %s: the worker of %s got %v, want %v", partition, r.Name, got, want)
			}
		}
	}
}

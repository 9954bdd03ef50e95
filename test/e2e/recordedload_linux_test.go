package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const recordedTopic = "recorded"

// recordedLoad is three clients that publish to one partition and read it, and the history of what they were told.
type recordedLoad struct {
	nodes    *threeNodes
	recorder *history.Recorder
	rounds   []chan struct{} // of each client: it has ended a round; closed when it stops
	stop     func()
}

func startRecordedLoad(s *threeNodes) *recordedLoad {
	ctx, cancel := context.WithCancel(s.t.Context())
	var clients sync.WaitGroup
	l := &recordedLoad{nodes: s, recorder: history.NewRecorder(), stop: func() { cancel(); clients.Wait() }}
	for i := range threeNames {
		name, rounds := fmt.Sprint("load", i), make(chan struct{})
		c := s.dialFrom(name, i)
		l.rounds = append(l.rounds, rounds)
		clients.Go(func() { l.run(ctx, c, name, rounds) })
	}
	s.t.Cleanup(l.stop)
	return l
}

// run publishes and reads in turn until ctx ends. Nothing may fail.
func (l *recordedLoad) run(ctx context.Context, c *client.Client, name string, rounds chan<- struct{}) {
	defer close(rounds)
	pace := time.Duration(suite.Pick(0, 100, 1)) * time.Millisecond
	for round, next := 0, int64(0); tick.Pause(ctx, pace); round++ {
		var records []history.Record
		err := l.publish(c, name, round)
		if err == nil {
			end := l.recorder.ReadNow(name, recordedTopic, next)
			records, err = l.read(c, next)
			end(records, err)
		}

		if err != nil {
			l.nodes.t.Errorf("%s: %v", name, err)
			return
		}

		next += int64(len(records))
		select {
		case rounds <- struct{}{}:
		default:
		}
	}
}

// publish sends ten records at once.
func (l *recordedLoad) publish(c *client.Client, name string, round int) error {
	ctx := l.nodes.t.Context()
	var waits []func() error
	for i := range 10 {
		value := fmt.Sprintf("%s %d %d", name, round, i)
		end := l.recorder.Append(name, recordedTopic, value)
		future := c.PublishAsync(ctx, recordedTopic, client.Record{Body: fmt.Appendf(nil, "%-128s", value)})
		waits = append(waits, func() error {
			ack, err := future.Wait(ctx)
			if err == nil {
				end(history.OK, ack.Offset, nil)
			}
			return err
		})
	}

	for _, wait := range waits {
		if err := wait(); err != nil {
			return err
		}
	}
	return nil
}

// read returns the records from an offset to the end.
func (l *recordedLoad) read(c *client.Client, from int64) (records []history.Record, err error) {
	sub, err := c.Subscribe(l.nodes.t.Context(), client.SubscribeOptions{Topics: []string{recordedTopic},
		From: client.AtOffset(from), StopAtEnd: true})
	if err != nil {
		return nil, err
	}
	defer sub.Close()

	for m, err := range sub.Messages(l.nodes.t.Context()) {
		if err != nil {
			return nil, err
		}
		records = append(records, history.Record{Offset: m.Offset, Value: strings.TrimSpace(string(m.Body)),
			Publisher: m.Publisher})
	}
	return records, nil
}

// some waits until every client has ended a round.
func (l *recordedLoad) some() {
	for _, rounds := range l.rounds {
		if _, ok := <-rounds; !ok {
			l.nodes.t.FailNow()
		}
	}
}

// check ends the load and compares the log of each node with the history.
func (l *recordedLoad) check() {
	l.stop()
	t, ops := l.nodes.t, l.recorder.Ops()
	for i, name := range threeNames {
		log, err := l.read(l.nodes.dialOnly("load0", i), 0)
		if err != nil {
			t.Fatalf("read from %s: %v", name, err)
		}
		violations := history.CheckLog(recordedTopic, log, ops,
			func(name string) string { return "spiffe://" + siteTrustDomain + "/client/" + name })
		if len(violations) > 0 {
			t.Errorf("%s has %d violations, first: %v", name, len(violations), violations[0])
		}
	}

	t.Log(history.Count(ops))
}

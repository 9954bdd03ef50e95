package e2e

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// journal publishes numbered records and notes the acknowledgements.
type journal struct {
	t     *testing.T
	c     *client.Client
	topic string     // "" = journalTopic
	acked chan int64 // how many are acknowledged, at each acknowledgement
	stop  chan struct{}
	done  chan int64 // how many were acknowledged in the end
}

const journalTopic = "journal"

// beginJournal publishes until end is called. The caller must receive from acked, or call some.
func beginJournal(t *testing.T, c *client.Client, topic string) *journal {
	j := &journal{t: t, c: c, topic: topic, acked: make(chan int64, 1024), stop: make(chan struct{}),
		done: make(chan int64, 1)}
	go func() { j.done <- j.publish() }()
	return j
}

// some waits for n more acknowledgements.
func (j *journal) some(n int) {
	j.t.Helper()
	for len(j.acked) > 0 {
		<-j.acked
	}
	for range n {
		select {
		case <-j.acked:
		case <-j.t.Context().Done():
			j.t.Fatal("no acknowledgements any more")
		}
	}
}

// end stops publishing and returns how many records were acknowledged.
func (j *journal) end() int64 {
	close(j.stop)
	go func() {
		for range j.acked {
		}
	}()
	return <-j.done
}

// publish keeps records in flight until stop, then waits for all of them and returns the number of acknowledgements.
func (j *journal) publish() int64 {
	defer close(j.acked)
	var inFlight []*client.Future
	next, settled := int64(0), int64(0)
	settle := func() {
		ack, err := inFlight[0].Wait(context.Background())
		switch {
		case err != nil:
			j.t.Errorf("record %d: %v", settled, err)
		case ack.Offset != settled:
			j.t.Errorf("record %d was acknowledged at offset %d", settled, ack.Offset)
		}

		inFlight = inFlight[1:]
		settled++
		j.acked <- settled
	}

	for {
		select {
		case <-j.stop:
			for len(inFlight) > 0 {
				settle()
			}
			return settled
		default:
		}

		inFlight = append(inFlight, j.c.PublishAsync(context.Background(), cmp.Or(j.topic, journalTopic),
			client.Record{Body: journalBody(next)}))
		next++
		if len(inFlight) >= 256 {
			settle()
		}
	}
}

// journalBody is 1 KiB long, so that a run fills segments.
func journalBody(n int64) []byte {
	return binary.BigEndian.AppendUint64(bytes.Repeat([]byte{byte(n)}, 1016), uint64(n))
}

// verify reads everything back and compares it with the acknowledgements: record i must be at offset i.
func (j *journal) verify(s *brokerProcess, want int64) {
	j.t.Helper()
	sub, err := j.c.Subscribe(j.t.Context(), client.SubscribeOptions{Topics: []string{cmp.Or(j.topic, journalTopic)},
		From: client.Earliest(), StopAtEnd: true})
	if err != nil {
		j.t.Fatal(err)
	}

	var log []history.Record
	for m, err := range sub.Messages(j.t.Context()) {
		if err != nil {
			j.t.Fatal(err)
		}
		log = append(log, history.Record{Offset: m.Offset, Value: journalSum(m.Body), Publisher: m.Publisher})
	}

	ops := make([]history.Op, want)
	for i := range ops {
		ops[i] = history.Op{Client: "orders", Kind: history.Append, Partition: journalTopic, Outcome: history.OK,
			Number: i, Value: journalSum(journalBody(int64(i))), Offset: int64(i)}
	}

	for i, f := range history.CheckLog(journalTopic, log, ops, func(name string) string {
		return identity.ClientID(siteTrustDomain, name)
	}) {
		j.t.Error(f)
		if i == 10 {
			break
		}
	}

	if int64(len(log)) != want {
		j.t.Errorf("%d records read, %d were acknowledged", len(log), want)
	}
}

// journalSum is a short checksum of the body.
func journalSum(body []byte) string { return fmt.Sprintf("%x", sha256.Sum256(body)) }

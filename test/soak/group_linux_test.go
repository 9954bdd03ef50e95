package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// The consumer groups of events.
const (
	handlers = "handlers" // with members in Go, Python, TypeScript, Java and over HTTPS
	pipeline = "pipeline" // with Kafka members
)

const ackWait = 3 * time.Second

// handle notes a delivery, and returns what the member does with it: an action of the HTTPS API, or nothing.
func (w *worker) handle(partition string, r history.Record) (action string) {
	w.excerpt(w.name, partition, r)
	g := w.group(partition)
	g.Note(w.name, history.Delivered, r.Offset, 0) // the number of a delivery may fall at each failover
	switch n := rand.N(100); {
	case n < 1:
		return ""
	case n < 6:
		return "nack"
	}

	g.Begin(w.name, history.Acked)(history.Unknown, r.Offset, 0)
	if isPoison(r.Value) {
		return "reject"
	}
	return "ack"
}

// dawdle sometimes holds records for longer than the ack wait.
func (w *worker) dawdle() {
	if rand.N(60) == 0 {
		tick.Pause(w.until, ackWait*3/2)
	}
}

// consumeNative leaves the group now and then, with records in its hands.
func consumeNative(w *worker) {
	for ctx := range w.every(time.Second) {
		member, err := w.native["native"].OpenConsumer(ctx, handlers, client.ConsumeOptions{Window: 64})
		if err != nil {
			w.progress(err)
			continue
		}

		for ctx := range w.every(200 * time.Millisecond) {
			deliveries, err := member.Fetch(ctx, 64, time.Second)
			if err != nil || rand.N(200) == 0 {
				break
			}

			w.dawdle()
			for _, d := range deliveries {
				switch w.handle(partitionName(d.Topic, d.Partition), recordOf(&d.Message)) {
				case "ack":
					d.Ack()
					w.progress(nil)
				case "nack":
					d.Nack()
				case "reject":
					w.progress(d.Term(ctx, "poison"))
				}
			}
		}

		go member.Close() // it waits for a cluster that may be down, until the client is closed
	}
}

// consumeHTTPS takes records from one node, and settles them on another.
func consumeHTTPS(w *worker) {
	h := w.https["https"]
	for ctx := range w.every(300 * time.Millisecond) {
		taken, err := decode[struct{ Records []line }](
			h.do(ctx, w.anyNode(), "POST /v1/groups/"+handlers+"/take?max=20&wait=1s", ""))
		if err != nil {
			w.progress(err)
			continue
		}

		w.dawdle()
		var leases []map[string]string
		for _, r := range taken[0].Records {
			if action := w.handle(r.partition(), r.record()); action != "" {
				leases = append(leases, map[string]string{"lease": r.Lease, "action": action})
			}
		}

		if len(leases) > 0 {
			body, _ := json.Marshal(map[string]any{"leases": leases})
			_, err = h.do(ctx, w.anyNode(), "POST /v1/groups/"+handlers+"/settle", string(body))
			w.progress(err)
		}
	}
}

// transform is an instance of the pipeline. After an error it starts again, which fences what it has left open. It also
// starts again to change its protocol.
func transform(w *worker) {
	for ctx := range w.every(300 * time.Millisecond) {
		options := w.kafkaOptions(w.members, kgo.WithContext(w.until),
			kgo.TransactionalID(w.name), kgo.TransactionTimeout(attemptTimeout/2), kgo.InstanceID(w.name),
			kgo.ConsumeTopics(events), kgo.ConsumerGroup(pipeline), kgo.SessionTimeout(requestTimeout),
			kgo.RebalanceTimeout(requestTimeout), kgo.HeartbeatInterval(time.Second))
		protocol := w.pipelineProtocol()
		if protocol == "consumer" {
			options = append(options, kgo.ServerSideBalancer())
		}

		s, err := kgo.NewGroupTransactSession(options...)
		w.must(err)
		if _, _, err = s.Client().ProducerID(ctx); err == nil {
			for ctx := range w.every(300 * time.Millisecond) {
				err = w.transact(ctx, s)
				if err != nil || protocol != w.pipelineProtocol() {
					break
				}
			}
		}

		if err != nil { // A change of the protocol is no progress.
			w.progress(err)
		}
		s.Close()
	}
}

// pipelineProtocol returns the group.protocol that the pipeline is to use now.
func (s *site) pipelineProtocol() string {
	if s.protocolChanges.Load()%2 == 0 {
		return "classic"
	}
	return "consumer"
}

// awaitProtocol waits until the pipeline's group has members of the intended protocol. Without this check, franz-go
// could fall back to the classic one unnoticed.
func (l *load) awaitProtocol() {
	want := l.pipelineProtocol()
	l.await("the pipeline to use the protocol "+want, func(ctx context.Context) error {
		info, err := l.admin.Groups().Get(ctx, pipeline)
		if err == nil && (info.KafkaInfo.Protocol != want || info.Members.Count == 0) {
			err = fmt.Errorf("it has %d members: %+v", info.Members.Count, info.KafkaInfo)
		}
		return err
	})
}

// transact writes a debit and a credit for some events. It aborts some transactions, and abandons a few.
func (w *worker) transact(ctx context.Context, s *kgo.GroupTransactSession) error {
	fetches := s.PollRecords(ctx, 200)
	if fetches.NumRecords() == 0 {
		return fetches.Err()
	}

	t := history.Transaction{Name: unique(w.name), Outcome: history.Rejected, Writes: map[string]string{}}
	defer func() { w.transaction(t) }()

	for r := range fetches.RecordsAll() {
		t.Inputs = append(t.Inputs, history.Place{Partition: partitionName(r.Topic, r.Partition), Offset: r.Offset})
	}

	if err := s.Begin(); err != nil {
		return err
	}

	for _, topic := range []string{debits, credits} {
		var records []*kgo.Record
		for range 1 + rand.N(6) {
			r := &kgo.Record{Topic: topic, Partition: rand.N[int32](outputPartitions), Value: []byte(unique(t.Name))}
			records, t.Writes[string(r.Value)] = append(records, r), partitionName(topic, r.Partition)
		}
		if err := s.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return err
		}
		tick.Pause(ctx, rand.N(200*time.Millisecond)) // so that most faults meet an open transaction
	}

	n := rand.N(100)
	if n < 1 {
		return errAbandoned
	}

	commit := n >= 15
	committed, err := s.End(ctx, kgo.TransactionEndTry(commit))
	switch {
	case committed:
		t.Outcome = history.OK
		w.progress(nil)
	case commit && err != nil:
		t.Outcome = history.Unknown
	}
	return err
}

const outputPartitions = 2

var errAbandoned = errors.New("the transaction was abandoned on purpose")

package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// orderKeys is the number of keys of each writer.
const orderKeys = 20

// newOrder returns an order with one of the worker's keys. Its body is its value.
func (w *worker) newOrder() *Order {
	return &Order{Value: unique("order"), Topic: orderQueues[rand.N(len(orderQueues))],
		Key: fmt.Sprint(w.name, " ", rand.N(orderKeys)), Doomed: rand.N(100) == 0}
}

func (w *worker) endOrder(o *Order, outcome history.Outcome, err error) {
	w.orders.update(o.Value, func(o *Order) { o.Outcome = outcome })
	w.progress(err)
}

// writeNativeOrders keeps several orders in flight, and gives some a TTL.
func writeNativeOrders(w *worker) {
	for range w.every(300 * time.Millisecond) {
		sent := map[*Order]*client.Future{}
		for range 4 {
			o := w.newOrder()
			record := client.Record{Key: []byte(o.Key), Body: []byte(o.Value)}
			if rand.N(10) == 0 {
				o.Expires = true
				record.TTL = time.Second
			}

			w.orders.add(o)
			sent[o] = w.native["shop"].PublishAsync(w.ctx, o.Topic, record)
		}

		for o, future := range sent {
			_, err := future.Wait(w.ctx)
			w.endOrder(o, outcomeOf(err), err)
		}
	}
}

func scheduleOrders(w *worker) {
	for range w.every(time.Second) {
		o := w.newOrder()
		o.Due = time.Now().Add(rand.N(30 * time.Second))
		w.orders.add(o)

		record := client.Record{Key: []byte(o.Key), Body: []byte(o.Value)}
		_, err := w.native["shop"].Schedule(w.ctx, o.Topic, record, client.DueAt(o.Due))
		w.endOrder(o, outcomeOf(err), err)
	}
}

// writeHTTPSOrders makes one attempt for each order.
func writeHTTPSOrders(w *worker) {
	for ctx := range w.every(100 * time.Millisecond) {
		o := w.newOrder()
		w.orders.add(o)

		_, err := w.https["https"].do(context.WithoutCancel(ctx), w.anyNode(), "POST /v1/topics/"+o.Topic+"/records",
			o.Value, "Waxwing-Key", o.Key)
		w.endOrder(o, outcomeOrUnknown(err), err)
	}
}

func writeKafkaOrders(w *worker) {
	producer := w.dialDefaultKafka()
	defer producer.Close()
	defer context.AfterFunc(w.ctx, producer.Close)() // A context does not end what is in flight.

	for range w.every(300 * time.Millisecond) {
		var records []*kgo.Record
		sent := map[string]*Order{}
		for range 4 {
			o := w.newOrder()
			w.orders.add(o)
			sent[o.Value] = o
			records = append(records, &kgo.Record{Topic: o.Topic, Key: []byte(o.Key), Value: []byte(o.Value)})
		}

		for _, result := range producer.ProduceSync(w.ctx, records...) {
			w.endOrder(sent[string(result.Record.Value)], outcomeOrUnknown(result.Err), result.Err)
		}
	}
}

// ship notes a delivery, and returns what the worker does with it, as an action of the HTTPS API.
func (w *worker) ship(value string, at history.Place) (action string) {
	action = "ack"
	w.orders.update(value, func(o *Order) {
		o.Places[at] = true
		stamp(&o.Started)

		switch {
		case o.Doomed && rand.N(3) == 0:
			action = "reject"
		case o.Doomed || rand.N(30) == 0:
			action = "nack"
		default:
			stamp(&o.Finished)
		}
	})

	w.progress(nil)
	return action
}

func shipNative(w *worker) {
	handle := func(ctx context.Context, d *client.Delivery) error {
		switch w.ship(string(d.Body), history.Place{Partition: partitionName(d.Topic, d.Partition), Offset: d.Offset}) {
		case "reject":
			return d.Term(ctx, "doomed")
		case "nack":
			return errors.New("not now")
		}
		return nil
	}

	// The worker must outlast all faults.
	err := w.native["native"].Consume(w.until, shippers, client.ConsumeOptions{Concurrency: 4}, handle)
	if w.until.Err() == nil {
		w.must(fmt.Errorf("the %s has ended: %w", w.name, err))
	}
}

// shipHTTPS has another identity than the HTTPS writer, which could otherwise exceed the limits as a worker.
func shipHTTPS(w *worker) {
	h := w.https["native"]
	for ctx := range w.every(300 * time.Millisecond) {
		taken, err := decode[struct{ Records []line }](
			h.do(ctx, w.anyNode(), "POST /v1/groups/"+shippers+"/take?wait=1s", ""))
		if err != nil {
			w.progress(err)
			continue
		}

		for _, r := range taken[0].Records {
			action := w.ship(r.Body, history.Place{Partition: r.partition(), Offset: r.Offset})
			body, _ := json.Marshal(map[string]any{"leases": []map[string]string{{"lease": r.Lease, "action": action}}})
			_, err = h.do(ctx, w.anyNode(), "POST /v1/groups/"+shippers+"/settle", string(body))
			w.progress(err)
		}
	}
}

// accountOrders is the member of the Kafka group. It commits automatically.
func accountOrders(w *worker) {
	consumer := w.dialDefaultKafka(kgo.ConsumerGroup(accounting), kgo.ConsumeTopics(orderQueues...))
	defer consumer.Close()

	for ctx := range w.every(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(ctx, time.Second) // Only the next poll lets it commit the last records.
		fetches := consumer.PollFetches(ctx)
		cancel()

		for r := range fetches.RecordsAll() {
			w.orders.update(string(r.Value), func(o *Order) {
				o.Places[history.Place{Partition: partitionName(r.Topic, r.Partition), Offset: r.Offset}] = true
				stamp(&o.Read)
			})
			w.progress(nil)
		}
	}
}

// purgeDeadOrders notes each dead letter before it purges it, which frees the original in its queue.
func purgeDeadOrders(w *worker) {
	for ctx := range w.every(2 * time.Second) {
		var dead []*client.DeadRecord
		for r, err := range w.admin.Groups().PeekDeadRecords(ctx, shippers) {
			if err != nil {
				w.progress(err)
				break
			}

			w.orders.update(string(r.Body), func(o *Order) { o.Letters[r.Died] = true })
			dead = append(dead, r)
		}

		for some := range slices.Chunk(dead, 100) {
			_, err := w.admin.Groups().Purge(ctx, shippers, some...)
			w.progress(err)
		}
	}
}

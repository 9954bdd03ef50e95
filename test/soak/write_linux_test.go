package soak

import (
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// write is a record to publish, and then its result.
type write struct {
	key, value string
	outcome    history.Outcome
	offset     int64
	err        error
}

// body returns nil for a tombstone.
func (w *write) body() []byte {
	if strings.HasPrefix(w.value, tombstone) {
		return nil
	}
	return []byte(w.value)
}

func (w *write) end(offset int64, err error) {
	w.outcome = outcomeOrUnknown(err)
	w.offset = offset
	w.err = err
}

// outcomeOrUnknown is the outcome of a publish whose errors do not tell whether the record is stored.
func outcomeOrUnknown(err error) history.Outcome {
	if err != nil {
		return history.Unknown
	}
	return history.OK
}

// outcomeOf is the outcome of a publish with the Go client.
func outcomeOf(err error) history.Outcome {
	if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); err != nil && !unknown {
		return history.Rejected
	}
	return outcomeOrUnknown(err)
}

// publisher publishes records to a partition, in order, and ends each. It outlasts the worker's context.
type publisher func(w *worker, identity, topic string, partition uint32, records []*write)

func publishNative(w *worker, identity, topic string, partition uint32, records []*write) {
	var futures []*client.Future
	for _, r := range records {
		futures = append(futures, w.native[identity].PublishAsync(w.ctx, topic,
			client.Record{Key: []byte(r.key), Body: r.body()}, client.ToPartition(partition)))
	}

	ctx, cancel := context.WithTimeout(w.ctx, patience)
	defer cancel()

	for i, f := range futures {
		ack, err := f.Wait(ctx)
		records[i].end(ack.Offset, err)
		records[i].outcome = outcomeOf(err)
	}
}

// publishHTTPS repeats its request on any node, with one idempotency key.
func publishHTTPS(w *worker, identity, topic string, partition uint32, records []*write) {
	var body strings.Builder
	for _, r := range records {
		fields := map[string]any{"key": r.key, "partition": partition, "body": nil}
		if r.body() != nil {
			fields["body"] = r.value
		}
		w.must(json.NewEncoder(&body).Encode(fields))
	}

	ctx, cancel := context.WithTimeout(w.ctx, attemptTimeout) // the key is remembered for longer
	defer cancel()

	for range tick.NowAndEvery(ctx, 200*time.Millisecond) {
		lines, err := decode[line](w.https[identity].do(ctx, w.anyNode(), "POST /v1/topics/"+topic+"/records",
			body.String(), "Content-Type", "application/x-ndjson", "Idempotency-Key", records[0].value))
		complete := true
		for i, r := range records {
			if err == nil && i < len(lines) && lines[i].Error == nil {
				r.end(lines[i].Offset, nil)
			} else if r.outcome != history.OK {
				r.end(0, fmt.Errorf("no offset in %v: %w", lines, err))
				complete = false
			}
		}

		if complete {
			return
		}
	}
}

func publishKafka(w *worker, _, topic string, partition uint32, records []*write) {
	var list []*kgo.Record
	of := map[*kgo.Record]*write{}
	for _, r := range records {
		list = append(list, &kgo.Record{Topic: topic, Partition: int32(partition), Key: []byte(r.key), Value: r.body()})
		of[list[len(list)-1]] = r
	}
	stop := context.AfterFunc(w.ctx, w.kafka.Close) // a context does not end what is in flight
	defer stop()
	for _, result := range w.kafka.ProduceSync(w.ctx, list...) {
		of[result.Record].end(result.Record.Offset, result.Err)
	}
}

// writeEvents returns a workload that publishes some events at a time.
func writeEvents(identity string, publish publisher) func(*worker) {
	return func(w *worker) {
		writer := unique(identity)
		for range w.every(250 * time.Millisecond) {
			if w.behind.Load() {
				continue
			}

			partition, records := rand.N(w.partitions.Load()), make([]*write, 1+rand.N(12))
			var ends []func(history.Outcome, int64, error)
			for i := range records {
				records[i] = &write{key: identity, value: unique(identity)}
				ends = append(ends, w.Append(writer, partitionName(events, partition), records[i].value))
			}

			publish(w, identity, events, partition, records)
			var err error
			for i, r := range records {
				ends[i](r.outcome, r.offset, r.err)
				if r.outcome == history.Unknown { // the record may still arrive, after later ones
					writer = unique(identity)
				}
				err = cmp.Or(err, r.err)
			}

			if identity == "guest" && errors.Is(err, client.ErrDenied) { // as the policy often says
				err = nil
			}
			w.progress(err)
		}
	}
}

// priceKeys is the number of keys in prices.
const priceKeys = 40

// writePrices changes and deletes keys over all protocols. Some keys are so rare that their records get old.
func writePrices(w *worker) {
	publishers := []publisher{publishNative, publishHTTPS, publishKafka}
	for range w.every(300 * time.Millisecond) {
		var records []*write
		var ends []func(history.Outcome, int64, error)
		for range 4 {
			r := &write{key: fmt.Sprint(rand.N(1 + rand.N(1+rand.N(priceKeys)))), value: unique("price")}
			if rand.N(5) == 0 {
				r.value = tombstone + r.value
			}
			records, ends = append(records, r), append(ends, w.Append(w.name, partitionName(prices, r.key), r.value))
		}

		i := rand.N(len(protocols))
		publishers[i](w, protocols[i], prices, 0, records)
		for i, r := range records {
			ends[i](r.outcome, r.offset, r.err)
			w.progress(r.err)
		}
	}
}

const (
	bulk      = "bulk"    // a topic with a short retention, and the identity that fills segments with it
	bulkQuota = 128 << 10 // bytes per second
)

// writeBulk offers several times its quota. While nodes have no link each allows the whole rate, hence the factor.
func writeBulk(w *worker) {
	began, sent := time.Now(), 0
	for ctx := range w.every(30 * time.Millisecond) {
		r := client.Record{Body: make([]byte, bulkQuota/5), TTL: time.Duration(rand.N(2)) * time.Second}
		_, _ = cryptorand.Read(r.Body)
		if _, err := w.native[bulk].Publish(ctx, bulk, r); w.progress(err) {
			sent += len(r.Body)
		}
		if took := time.Since(began); float64(sent) > 2*bulkQuota*(took.Seconds()+5) {
			w.must(fmt.Errorf("%d bytes were accepted in %v, with a quota of %d a second", sent, took, bulkQuota))
		}
	}
}

package soak

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// followedTopics are those that the pattern "log.>" matches.
var followedTopics = []string{events, debits, credits, deadLetters}

func recordOf(m *client.Message) history.Record {
	return history.Record{Offset: m.Offset, Value: string(m.Body), Publisher: m.Publisher}
}

// followNative has one subscription, which must outlast all faults.
func followNative(w *worker) {
	var sub *client.Subscription
	w.await("subscribe", func(ctx context.Context) (err error) {
		sub, err = w.native["native"].Subscribe(ctx, client.SubscribeOptions{Topics: []string{"log.>"},
			From: client.Earliest()})
		return err
	})
	defer sub.Close()

	for m, err := range sub.Messages(w.until) {
		if w.until.Err() != nil {
			return
		}
		w.must(err)
		w.follow("native", partitionName(m.Topic, m.Partition), recordOf(m))
		w.progress(nil)
	}
}

// followHTTPS continues its cursor on any node.
func followHTTPS(w *worker) {
	cursor := ""
	for ctx := range w.every(300 * time.Millisecond) {
		lines, err := w.https["https"].read(ctx, w.anyNode(), cursor)
		if !w.progress(err) {
			continue
		}

		for _, l := range lines {
			cursor = l.Cursor
			if l.Event == "" {
				w.follow("https", l.partition(), l.record())
			}
		}
	}
}

func followKafka(w *worker) {
	c := w.dialKafka(w.members, kgo.ConsumeTopics(followedTopics...))
	defer c.Close()

	for ctx := range w.every(200 * time.Millisecond) {
		fetches := c.PollFetches(ctx)
		w.progress(fetches.Err())
		for r := range fetches.RecordsAll() {
			record := history.Record{Offset: r.Offset, Value: string(r.Value)}
			for _, h := range r.Headers {
				if h.Key == "waxwing-publisher" {
					record.Publisher = string(h.Value)
				}
			}
			w.follow("kafka", partitionName(r.Topic, r.Partition), record)
		}
	}
}

// readNodes reads old records again, which have been sealed, merged, rewritten or copied meanwhile.
func readNodes(w *worker) {
	for ctx := range w.every(5 * time.Second) {
		id := w.anyNode()
		logs, err := w.readNode(ctx, id)
		w.excerptsOf(id, logs)
		w.progress(err)
	}
}

// readNode reads all that a node has of the followed topics. The result begins after the last gap.
func (l *load) readNode(ctx context.Context, id string) (Logs, error) {
	lines, err := l.https["https"].read(ctx, id, "")
	if err != nil {
		return nil, err
	}

	logs := Logs{}
	for _, line := range lines {
		partition := line.partition()
		if line.Event == "" {
			logs[partition] = append(logs[partition], line.record())
		} else {
			delete(logs, partition)
		}
	}
	return logs, nil
}

// readEnds asks any node where the partitions end.
func readEnds(w *worker) {
	for ctx := range w.every(300 * time.Millisecond) {
		id := w.anyNode()
		var ends []func(int64, error)
		for partition := range w.partitions.Load() {
			ends = append(ends, w.Tail(id, partitionName(events, partition)))
		}

		infos, err := decode[struct{ Offsets []client.PartitionInfo }](
			w.https["https"].do(ctx, id, "GET /v1/topics/"+events, ""))
		if !w.progress(err) {
			continue
		}
		if len(infos[0].Offsets) < len(ends) {
			w.must(fmt.Errorf("%s shows %d of %d partitions", id, len(infos[0].Offsets), len(ends)))
		}

		for partition, end := range ends {
			end(infos[0].Offsets[partition].Next, nil)
		}
	}
}

func readPrices(w *worker) {
	for ctx := range w.every(2 * time.Second) {
		w.progress(w.readTable(ctx))
	}
}

// readTable loads the latest value of each key.
func (l *load) readTable(ctx context.Context) error {
	var ends []func([]history.Record, error)
	for key := range priceKeys {
		ends = append(ends, l.ReadNow("a table", partitionName(prices, key), 0))
	}

	table, err := l.native["guest"].OpenTable(ctx, prices, client.TableOptions{})
	if err != nil {
		return err
	}
	defer table.Close()

	for key, end := range ends {
		var records []history.Record
		if m, ok := table.Get(fmt.Sprint(key)); ok {
			records = append(records, recordOf(m))
		}
		end(records, nil)
	}
	return nil
}

// position is how far everybody has got in a partition.
type position struct {
	client.PartitionInfo
	topic         string
	floor, offset int64 // of the group, and of the pipeline
}

func (p *position) name() string { return partitionName(p.topic, p.Partition) }

// positions returns those of all followed partitions, and notes the ack floors.
func (l *load) positions(ctx context.Context) (list []position, _ error) {
	var notes []func(history.Outcome, int64, uint64)
	for partition := range l.partitions.Load() {
		notes = append(notes, l.group(partitionName(events, partition)).Begin("admin", history.Floored))
	}

	floors := map[string]map[uint32]int64{handlers: {}, pipeline: {}}
	for group := range floors {
		info, err := l.admin.Groups().Get(ctx, group)
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return nil, err
		}
		for _, p := range info.Positions {
			floors[group][p.Partition] = p.AckFloor
		}
	}

	for partition, note := range notes {
		note(history.OK, floors[handlers][uint32(partition)], 0)
	}

	for info, err := range l.admin.Topics().List(ctx, "log.>") {
		if err != nil {
			return nil, err
		}
		for _, p := range info.Offsets {
			list = append(list, position{p, info.Name, floors[handlers][p.Partition], floors[pipeline][p.Partition]})
		}
	}

	return list, nil
}

const (
	keptRecords = 500  // of each partition, after everybody has read them
	backlogMax  = 2000 // records of a partition
)

// trim deletes what everybody has read. Retention would do that too early on a slow machine.
func trim(w *worker) {
	for ctx := range w.every(2 * time.Second) {
		positions, err := w.positions(ctx)
		if err != nil {
			w.progress(err)
			continue
		}

		q, behind := kmsg.NewPtrDeleteRecordsRequest(), false
		for _, p := range positions {
			done := w.followed(p.name())
			if p.topic == events {
				done = min(done, p.floor, p.offset)
				behind = behind || p.Next-done > backlogMax
			}

			if done-keptRecords > p.Low {
				q.Topics = append(q.Topics, kmsg.DeleteRecordsRequestTopic{Topic: p.topic,
					Partitions: []kmsg.DeleteRecordsRequestTopicPartition{
						{Partition: int32(p.Partition), Offset: done - keptRecords}}})
			}
		}

		w.behind.Store(behind)
		w.progress(w.deleteRecords(ctx, q))
	}
}

func (l *load) deleteRecords(ctx context.Context, q *kmsg.DeleteRecordsRequest) error {
	if len(q.Topics) == 0 {
		return nil
	}

	a, err := q.RequestWith(ctx, l.kafka)
	if err != nil {
		return err
	}

	for _, t := range a.Topics {
		for _, p := range t.Partitions {
			err = errors.Join(err, kerr.ErrorForCode(p.ErrorCode))
		}
	}
	return err
}

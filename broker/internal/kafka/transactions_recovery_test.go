package kafka_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

const minEpoch = 7_000_000

// loseTail calls lost while node n1 is away, and then makes a cluster of what n1 has, or had.
func (w *world) loseTail(way string, lost func()) *recovery.Descendant {
	t, dir := w.t, w.NodeOptions("n1").DataDir
	var backup []byte
	if way == "snapshot" {
		backup = w.seal()
	}

	tick.Pause(t.Context(), time.Second)
	w.Stop("n1")
	lost()
	tick.Pause(t.Context(), time.Second)
	for id := range w.Nodes {
		w.Kill(id)
	}
	defer w.Start("n1")

	if way == "snapshot" {
		want(t, os.RemoveAll(dir), nil)
		r, err := recovery.Restore(t.Context(),
			recovery.RestoreOptions{File: bytes.NewReader(backup), Dir: dir, NodeID: "n1", MinEpoch: minEpoch})
		want(t, err, nil)
		return r.Descendant
	}

	s, err := recovery.OpenSurvivor(t.Context(), dir, nil, func(storage.SegmentStatus) {})
	want(t, err, nil)
	want(t, s.Report.Standby, way == "standby")
	want(t, errors.Join(s.Recover(t.Context(), recovery.RecoverOptions{MinEpoch: minEpoch,
		GuardBytes: w.NodeOptions("n1").Storage.GuardBytes}), s.Close()), nil)
	return s.Report.Descendant
}

// onEveryWayBack leaves out the archive, which cluster/recovery tests.
func onEveryWayBack(t *testing.T, f func(t *testing.T, w *world, way string)) {
	for _, way := range []string{"survivor", "standby", "snapshot"} {
		t.Run(way, func(t *testing.T) {
			inWorld(t, brokertest.Options{Nodes: 3}, func(t *testing.T, w *world) {
				if way == "standby" {
					_, _, err := w.Leader().Replica.ProposeAndWait(t.Context(), // cluster join wants an address with a port
						state.Encode(&memberstate.SetStandby{Node: "n1", Peer: "n1"}))
					want(t, err, nil)
					tick.Pause(t.Context(), 10*time.Second)
				}
				f(t, w, way)
			})
		})
	}
}

func TestNoTransactionSurvivesARecovery(t *testing.T) {
	suite.Need(t, suite.Check)
	onEveryWayBack(t, func(t *testing.T, w *world, way string) {
		open := w.producer("app", "open")
		idle := w.producer("app", "idle")
		done := w.producer("app", "done")
		idle.Old = true
		want(t, done.Produce("a", "committed-1"), 0)
		unanswered := *done
		want(t, done.End(true)|idle.Add("b")|idle.Produce("b", "committed-2")|idle.End(true), 0)
		want(t, open.Produce("a", "open-debit"), 0)
		redial := func() {
			k := kafkatest.Dial(t, w.AwaitLeader(), "app")
			open.Client, idle.Client, done.Client, unanswered.Client = k, k, k, k
		}

		d := w.loseTail(way, func() {
			redial()
			want(t, open.Produce("b", "open-credit")|idle.Add("b")|idle.Produce("b", "open-lost")|done.Init(), 0)
		})

		want(t, fmt.Sprint(d.Epoch, d.Ends, d.Aborted, d.Retired), "7000000 [{a 0 3} {b 0 2}] [open] 3")
		redial()
		for _, p := range []*kafkatest.Transactional{open, idle, done} {
			want(t, p.End(true), api.InvalidProducerIDMapping)
			want(t, p.Add("a"), api.InvalidProducerIDMapping)
			want(t, p.Produce("a", "open-late"), api.InvalidProducerIDMapping)
			want(t, p.Init() != 0, true)
		}

		want(t, unanswered.End(true), 0)
		want(t, unanswered.Produce("a", "open-late"), api.InvalidProducerIDMapping)
		next := w.producer("app", "done") // with the old producer id, it would get the epoch that done got in the tail
		want(t, done.Produce("a", "open-late"), api.InvalidProducerIDMapping)
		want(t, next.Produce("a", "committed-3")|next.End(true), 0)
		w.wantRead("a", "0=committed-1 4=committed-3 ", 6)
		w.wantRead("b", "0=committed-2 ", 2)
	})
}

// epochs asks about partition 0 of the topic a, and the group g.
type epochs struct{ *kafkatest.Client }

func (e epochs) current() int32 {
	return kafkatest.Do[*kmsg.MetadataResponse](e.Client, &kmsg.MetadataRequest{Version: 12,
		Topics: []kmsg.MetadataRequestTopic{{Topic: new("a")}}}).Topics[0].Partitions[0].LeaderEpoch
}

func (e epochs) end(current, asked int32) string {
	p := kafkatest.Do[*kmsg.OffsetForLeaderEpochResponse](e.Client, &kmsg.OffsetForLeaderEpochRequest{Version: 4,
		Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: "a",
			Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: current, LeaderEpoch: asked}}}},
	}).Topics[0].Partitions[0]
	return fmt.Sprint(p.ErrorCode, p.LeaderEpoch, p.EndOffset)
}

func (e epochs) latest(current int32) string {
	p := kafkatest.Do[*kmsg.ListOffsetsResponse](e.Client, &kmsg.ListOffsetsRequest{Version: 7,
		Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "a",
			Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1, CurrentLeaderEpoch: current}}}},
	}).Topics[0].Partitions[0]
	return fmt.Sprint(p.ErrorCode, p.LeaderEpoch, p.Offset)
}

// commit returns the error, and the epoch and offset that the group has afterwards.
func (e epochs) commit(member string, generation, epoch int32, offset int64) string {
	code := kafkatest.Do[*kmsg.OffsetCommitResponse](e.Client, &kmsg.OffsetCommitRequest{Version: 8, Group: "g",
		MemberID: member, Generation: generation, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "a",
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: epoch}}}},
	}).Topics[0].Partitions[0].ErrorCode
	return fmt.Sprint(code, " ", e.committed())
}

func (e epochs) committed() string {
	p := kafkatest.Do[*kmsg.OffsetFetchResponse](e.Client,
		&kmsg.OffsetFetchRequest{Version: 7, Group: "g"}).Topics[0].Partitions[0]
	return fmt.Sprint(p.LeaderEpoch, p.Offset)
}

func TestKafkaConsumersNoticeARecovery(t *testing.T) {
	suite.Need(t, suite.Check)
	onEveryWayBack(t, func(t *testing.T, w *world, way string) {
		k := epochs{kafkatest.Dial(t, w.AwaitLeader(), "app")}
		w.publish("a", "kept")
		m := kafkatest.Do[*kmsg.JoinGroupResponse](k.Client, &kmsg.JoinGroupRequest{Version: 5, Group: "g",
			InstanceID: new("static"), SessionTimeoutMillis: 600_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}})
		want(t, kafkatest.Do[*kmsg.SyncGroupResponse](k.Client,
			&kmsg.SyncGroupRequest{Group: "g", Generation: m.Generation, MemberID: m.MemberID}).ErrorCode, 0)
		want(t, k.commit(m.MemberID, m.Generation, k.current(), 1), "0 1 1")
		w.loseTail(way, func() {
			w.publish("a", "lost")
			k.Client = kafkatest.Dial(t, w.AwaitLeader(), "app")
			want(t, k.end(1, 1), "0 1 2") // an election changes nothing
		})
		for range 3 {
			w.publish("a", "new")
		}
		k.Client = kafkatest.Dial(t, w.AwaitLeader(), "app")
		current := k.current()
		want(t, current >= minEpoch, true)
		want(t, k.end(minEpoch, 1), "0 1 1")
		want(t, k.end(minEpoch, 50), "0 1 1") // of another restore of the same backup
		want(t, k.end(-1, minEpoch), "0 7000000 4")
		want(t, k.end(1, 1), "74 -1 -1")
		want(t, k.latest(minEpoch)+", "+k.latest(1)+", "+k.latest(current+1), "0 7000000 4, 74 -1 -1, 75 -1 -1")

		q := isolatedFetch("a", 2, 0)
		for _, epoch := range []int32{1, current, current + 1, 0} {
			p := q.Topics[0].Partitions[0]
			p.CurrentLeaderEpoch = epoch
			q.Topics[0].Partitions = append(q.Topics[0].Partitions, p)
		}
		var got strings.Builder
		for _, p := range kafkatest.Do[*kmsg.FetchResponse](k.Client, q).Topics[0].Partitions {
			got.WriteString(fmt.Sprint(" ", p.ErrorCode))
			if len(p.RecordBatches) > 0 {
				got.WriteString(fmt.Sprint("@", binary.BigEndian.Uint32(p.RecordBatches[12:])))
			}
		}
		want(t, got.String(), " 0@7000000 74 0@7000000 75 0@7000000")

		want(t, k.commit(m.MemberID, m.Generation, -1, 2), "25 7000000 1")
		want(t, k.commit("", -1, 1, 0), "0 7000000 0")
		want(t, k.commit("", -1, 1, 2), "0 7000000 1")
		want(t, k.commit("", -1, 0, 3), "0 7000000 3") // sarama and kafka-go send 0 for none
		want(t, k.commit("", -1, minEpoch, 4), "0 7000000 4")
		p := w.producer("app", "p")
		want(t, kafkatest.Do[*kmsg.TxnOffsetCommitResponse](p.Client, &kmsg.TxnOffsetCommitRequest{Version: 5,
			TransactionalID: p.ID, ProducerID: p.Producer, ProducerEpoch: p.Epoch, Group: "g", Generation: -1,
			Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: "a",
				Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 2, LeaderEpoch: 1}}}},
		}).Topics[0].Partitions[0].ErrorCode|p.End(true), 0)
		want(t, k.committed(), "7000000 1")
	})
}

// The clients publish, follow a topic and consume it throughout, and are away while the first new records are written.
func TestOtherClientsNoticeARecovery(t *testing.T) {
	suite.Need(t, suite.Check)
	onEveryWayBack(t, func(t *testing.T, w *world, way string) {
		ctx, reader := t.Context(), w.Native("reader")
		_, err := reader.Groups().Create(ctx, "n", client.GroupSpec{Topics: []string{"a"}}, client.Earliest())
		want(t, err, nil)
		sub, err := reader.Subscribe(ctx, client.SubscribeOptions{Topics: []string{"a"}})
		want(t, err, nil)
		consumer, err := reader.OpenConsumer(ctx, "n", client.ConsumeOptions{})
		want(t, err, nil)

		read := func(bodies ...string) (subscribed, consumed map[string]bool) {
			last := bodies[len(bodies)-1]
			subscribed, consumed = map[string]bool{}, map[string]bool{}
			for !subscribed[last] {
				m, err := sub.Next(ctx)
				if _, begins := errors.AsType[*client.RecreatedEvent](err); begins {
					continue
				}
				want(t, err, nil)
				subscribed[string(m.Body)] = true
			}

			// Just after an election, newer records may overtake older ones in a group without an order.
			for slices.ContainsFunc(bodies, func(body string) bool { return !consumed[body] }) {
				d, err := consumer.Next(ctx)
				want(t, err, nil)
				want(t, d.AckSync(ctx), nil)
				consumed[string(d.Body)] = true
			}
			return subscribed, consumed
		}

		w.publish("a", "kept")
		read("kept")
		var end struct{ Cursor string }
		w.loseTail(way, func() {
			w.publish("a", "lost")
			read("lost")
			webtest.DialHTTP1(t, w.AwaitLeader(), "reader").Do("GET", "/v1/topics/a/records?from=latest&cursor=", "").
				Want(200).Decode(&end)
		})

		writer := w.Native("writer")
		for _, body := range []string{"new-1", "new-2"} {
			_, err = writer.Publish(ctx, "a", client.Record{Body: []byte(body)})
			want(t, err, nil)
		}

		w.publish("a", "new-3")
		subscribed, consumed := read("new-1", "new-2", "new-3")
		delete(subscribed, "kept")
		want(t, fmt.Sprint(consumed, maps.Equal(subscribed, consumed)), "map[new-1:true new-2:true new-3:true] true")
		refusal := webtest.DialHTTP1(t, w.Leader(), "reader").Do("GET", "/v1/topics/a/records?cursor="+end.Cursor, "")
		want(t, strings.Contains(refusal.Body, "wrong_cluster"), true)
	})
}

package kafka_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// seal ends the active segment, waits for the background work that follows, and returns a backup.
func (w *world) seal() []byte {
	var backup bytes.Buffer
	_, err := admin.New(w.native).SaveSnapshot(w.t.Context(), &backup, admin.SnapshotOptions{})
	want(w.t, err, nil)
	tick.Pause(w.t.Context(), 25*time.Second)
	return backup.Bytes()
}

func (w *world) alter(topic string, spec client.TopicSpec) {
	_, err := w.native.Topics().Alter(w.t.Context(), topic, spec)
	want(w.t, err, nil)
}

func TestOnlyCommittedRecordsReplaceOthers(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		w.alter("a", client.TopicSpec{Compact: true, TombstoneAge: time.Second})
		p := w.producer("app", "p")
		p.TimeoutMs = 600_000
		put := func(key string, value []byte) int16 {
			return p.ProduceRecords("a", kmsg.Record{Key: []byte(key), Value: value})
		}
		want(t, p.Init()|put("x", []byte("committed-1"))|put("y", []byte("committed-2"))|p.End(true), 0)
		table, err := w.native.OpenTable(t.Context(), "a", client.TableOptions{})
		want(t, err, nil)
		want(t, put("x", []byte("aborted-1"))|put("y", nil)|p.End(false)|put("x", []byte("open-1")), 0)
		w.seal()
		w.seal()
		w.wantRead("a", "0=committed-1 1=committed-2 ", 6)
		want(t, w.uncommitted("a"), "0=committed-1 1=committed-2 6=open-1 ")

		want(t, p.End(true), 0)
		want(t, table.Sync(t.Context()), nil) // void batches are no sign that it has missed a tombstone
		w.seal()
		w.wantRead("a", "1=committed-2 6=open-1 ", 8)
	})
}

func TestRetentionWaitsForOpenTransactions(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		w.alter("a", client.TopicSpec{MaxRecords: 1})
		p := w.producer("app", "p")
		w.publish("a", "old")
		want(t, p.Produce("a", "x")|p.Produce("a", "y")|p.Produce("a", "z"), 0)
		w.seal()
		info, err := w.native.Topics().Get(t.Context(), "a")
		want(t, fmt.Sprint(info.Offsets[0].Low, err), "1 <nil>")

		info, err = w.native.Topics().Purge(t.Context(), "a")
		want(t, fmt.Sprint(info.Offsets[0].Low, info.Offsets[0].Held, err), "4 0 <nil>")
		w.alter("a", client.TopicSpec{MaxRecords: 100})
		want(t, p.Produce("a", "aborted-1"), 0)
		w.publish("a", "plain")
		_, err = admin.New(w.native).Storage().Erase(t.Context())
		want(t, err, nil)
		w.seal()
		k := kafkatest.Dial(t, w.Leader(), "reader")
		for _, records := range []string{"", "5=plain "} {
			text, _ := fetched(t, kafkatest.Do[*kmsg.FetchResponse](k, isolatedFetch("a", 4, 1)))
			want(t, text, records)
			want(t, p.End(false), 0)
		}
	})
}

func TestBackupsKeepTheOutcomesOfTransactions(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		p := w.producer("app", "p")
		want(t, p.Produce("a", "aborted-1")|p.End(false)|p.Produce("a", "committed-1")|p.End(true), 0)
		want(t, p.Produce("a", "open-1"), 0)
		w.publish("a", "plain")
		o := recovery.RestoreOptions{File: bytes.NewReader(w.seal()), Dir: t.TempDir(), NodeID: "n1"}
		_, err := recovery.Restore(t.Context(), o)
		want(t, err, nil)
		c := brokertest.StartCluster(t, brokertest.Options{Memory: true, AllPorts: true, Dir: o.Dir, PKI: w.PKI})
		restored := &world{c, t, c.Native("ops")}
		restored.wantRead("a", "2=committed-1 5=plain ", 7)
	})
}

// A member can claim to hold any record, and then have it copied to the dead letters.
func TestNoDeadLetterOfAnUncommittedRecord(t *testing.T) {
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		p := w.producer("app", "p")
		want(t, p.Produce("a", "aborted-1")|p.End(false)|p.Produce("a", "open-1"), 0)
		_, err := w.native.Groups().Create(t.Context(), "g", client.GroupSpec{Topics: []string{"a"}, DeadLetter: "b"},
			client.Earliest())
		info, _ := w.native.Topics().Get(t.Context(), "a")
		want(t, err, nil)
		id, liar := info.Offsets[0].ID, w.Leader().Dial(t, "liar")
		want(t, brokertest.Code(liar.Request(&protocol.Consume{Sub: 1, Group: "g", Member: [16]byte{1}, Window: 2,
			Held: []protocol.HeldRecord{{ID: id, Attempt: 1}, {ID: id, Offset: 2, Attempt: 1}}})), 0)
		for _, at := range []int64{0, 2} {
			liar.Send(&protocol.Settle{Sub: 1,
				Items: []protocol.Settlement{{Op: protocol.SettleTerm, ID: id, Offset: at, Count: 1, Attempt: 1}}})
		}

		tick.Pause(t.Context(), 5*time.Second)
		want(t, w.uncommitted("b"), "")
		for dead, err := range w.native.Groups().DeadRecords(t.Context(), "g") {
			want(t, fmt.Sprint(string(dead.Body), err), "<nil>")
		}

		want(t, p.End(true), 0)
		consumer, err := w.native.OpenConsumer(t.Context(), "g", client.ConsumeOptions{})
		want(t, err, nil)
		liar.Send(&protocol.Unsubscribe{Sub: 1})
		d, err := consumer.Next(t.Context())
		want(t, err, nil)
		want(t, string(d.Body), "open-1")
	})
}

// TestAbortsDoNotEndTransactionsForEver: without retention, only the removal of aborted records frees the state. A node
// that has not removed them yet must still hide them.
func TestAbortsDoNotEndTransactionsForEver(t *testing.T) {
	suite.Need(t, suite.Full)
	o := brokertest.Options{Nodes: 3, Change: func(o *node.Options) { o.Replica.Limits.TransactionBytes = 4 << 10 }}
	inWorld(t, o, func(t *testing.T, w *world) {
		w.alter("a", client.TopicSpec{Compact: true})
		p, late := w.producer("app", "p"), w.Followers()[0]
		resume := late.Log.PauseCompaction()
		put := func(value string) int16 {
			r := kmsg.Record{Key: []byte(value), Value: []byte(value)}
			return p.ProduceRecords("a", r) | p.ProduceRecords("b", r)
		}

		committed, next := "", int64(0)
		for i := range 12 {
			want(t, put(fmt.Sprint("aborted-", i))|p.End(false)|put(fmt.Sprint("committed-", i))|p.End(true), 0)
			committed, next = committed+fmt.Sprintf("%d=committed-%d ", next+2, i), next+4
			tick.Pause(t.Context(), 20*time.Second)
			if i == 5 {
				text, _ := fetched(t, kafkatest.Do[*kmsg.FetchResponse](kafkatest.Dial(t, late, "r"), isolatedFetch("b", 0, 1)))
				want(t, text, "")
				want(t, strings.Contains(w.uncommitted("b"), "aborted-0"), false)
				time.AfterFunc(time.Second, resume)
				lines := webtest.DialHTTP1(t, late, "r").Do("GET", "/v1/topics/b/records", "").Want(200).Body
				want(t, fmt.Sprint(strings.Count(lines, "\n"), strings.Count(lines, "aborted-")), "6 0")
			}
		}

		w.wantRead("a", committed, next)
		w.wantRead("b", committed, next)
	})
}

// TestUndoneRemovalShowsNoAbortedRecord: the leader plans such a merge if every copy of the newer segment is lost.
func TestUndoneRemovalShowsNoAbortedRecord(t *testing.T) {
	o := brokertest.Options{Change: func(o *node.Options) { o.Replica.Limits.TransactionBytes = 768 }}
	inWorld(t, o, func(t *testing.T, w *world) {
		p, n := w.producer("app", "p"), w.Leader()
		want(t, p.Produce("a", "aborted-1")|p.Produce("b", "aborted-2")|p.End(false)|p.Produce("a", "committed-1")|
			p.End(true), 0)
		tick.Pause(t.Context(), 25*time.Second)
		want(t, w.uncommitted("a"), "2=committed-1 ")
		layout := n.Replica.View().Layout()
		again := layout.Merges[0]
		again.Output.Generation, again.Removals = layout.Generation+1, nil
		r, _, err := n.Replica.ProposeAndWait(t.Context(), state.Encode((*segmentstate.Merge)(&again)))
		want(t, fmt.Sprint(r.Text, err), "<nil>")
		a := kafkatest.Do[*kmsg.FetchResponse](kafkatest.Dial(t, n, "r"), isolatedFetch("a", 0, 1))
		want(t, a.Topics[0].Partitions[0].ErrorCode != 0, true)
		text, _ := fetched(t, kafkatest.Do[*kmsg.FetchResponse](kafkatest.Dial(t, n, "r"), isolatedFetch("a", 2, 1)))
		want(t, text, "2=committed-1 ")
	})
}

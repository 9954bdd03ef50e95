package kafka_test

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// world is a cluster with the topics a and b.
type world struct {
	*brokertest.Cluster
	t      *testing.T
	native *client.Client
}

func inWorld(t *testing.T, o brokertest.Options, f func(*testing.T, *world)) {
	inWorldAt(t, time.Time{}, o, f)
}

// inWorldAt is inWorld with a clock that starts no earlier than a time.
func inWorldAt(t *testing.T, start time.Time, o brokertest.Options, f func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(start))
		o.Memory, o.AllPorts = true, true
		c := brokertest.StartCluster(t, o)
		w := &world{c, t, c.Native("ops")}
		for _, name := range []string{"a", "b"} {
			_, err := w.native.Topics().Create(t.Context(), name, client.TopicSpec{})
			want(t, err, nil)
		}
		f(t, w)
	})
}

func (w *world) producer(identity, id string) *kafkatest.Transactional {
	w.t.Helper()
	p := &kafkatest.Transactional{Client: kafkatest.Dial(w.t, w.AwaitLeader(), identity), ID: id}
	want(w.t, p.Init(), 0)
	return p
}

func (w *world) publish(topic, body string) {
	_, err := w.native.Publish(w.t.Context(), topic, client.Record{Key: []byte(body), Body: []byte(body)})
	want(w.t, err, nil)
}

func isolatedFetch(topic string, offset int64, isolation int8) *kmsg.FetchRequest {
	q, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	p.FetchOffset, p.PartitionMaxBytes = offset, 1<<20
	q.Version, q.IsolationLevel = 12, isolation
	q.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	return q
}

// fetched returns the records of an answer, and where the client continues.
func fetched(t *testing.T, a kmsg.Response) (text string, next int64) {
	p := a.(*kmsg.FetchResponse).Topics[0].Partitions[0]
	want(t, p.ErrorCode, 0)
	records, next := recordbatchtest.Decode(t, p.RecordBatches)
	for _, r := range records {
		text += fmt.Sprintf("%d=%s ", r.Offset, r.Value)
	}
	return text, next
}

// wantRead checks what readers of committed records get of a topic, in all protocols and on all nodes.
func (w *world) wantRead(topic, records string, end int64) {
	t := w.t
	t.Helper()
	var native string
	err := w.native.SubscribeFunc(t.Context(), client.SubscribeOptions{Topics: []string{topic}, From: client.Earliest(),
		StopAtEnd: true}, func(m *client.Message) error {
		native += fmt.Sprintf("%d=%s ", m.Offset, m.Body)
		return nil
	})

	want(t, fmt.Sprint(native, err), records+"<nil>")
	for _, n := range w.Nodes {
		k := kafkatest.Dial(t, n, "reader")
		latest := kafkatest.Do[*kmsg.ListOffsetsResponse](k, &kmsg.ListOffsetsRequest{Version: 7, IsolationLevel: 1,
			Topics: []kmsg.ListOffsetsRequestTopic{{Topic: topic,
				Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1, CurrentLeaderEpoch: -1}}}}})
		want(t, latest.Topics[0].Partitions[0].Offset, end)
		a := kafkatest.Do[*kmsg.FetchResponse](k, isolatedFetch(topic, 0, 1))
		text, next := fetched(t, a)
		want(t, fmt.Sprint(text, next, a.Topics[0].Partitions[0].LastStableOffset), fmt.Sprint(records, end, end))
		web := webtest.DialHTTP1(t, n, "reader")
		lines := web.Do("GET", "/v1/topics/"+topic+"/records?from=earliest", "").Want(200).Body
		page := web.Do("GET", "/topic?name="+topic, "").Want(200).Body
		for _, body := range []string{"open", "aborted", "committed"} {
			in := strings.Contains(records, body+"-")
			want(t, fmt.Sprint(strings.Contains(lines, body+"-"), strings.Contains(page, body+"-")), fmt.Sprint(in, in))
		}
	}
}

func (w *world) uncommitted(topic string) string {
	text, _ := fetched(w.t, kafkatest.Do[*kmsg.FetchResponse](kafkatest.Dial(w.t, w.AwaitLeader(), "reader"),
		isolatedFetch(topic, 0, 0)))
	return text
}

func TestReadersSeeOnlyWhatIsCommitted(t *testing.T) {
	inWorld(t, brokertest.Options{Nodes: 3}, func(t *testing.T, w *world) {
		p, q := w.producer("app", "p"), w.producer("app", "q")
		w.publish("a", "before")
		want(t, p.Produce("a", "committed-1")|q.Produce("a", "aborted-1", "aborted-2")|p.Produce("b", "committed-2"), 0)
		w.publish("a", "between")
		w.wantRead("a", "0=before ", 1)
		w.wantRead("b", "", 0)

		want(t, p.End(true), 0)
		w.wantRead("a", "0=before 1=committed-1 ", 2)
		w.wantRead("b", "0=committed-2 ", 2)
		want(t, q.Produce("a", "aborted-3")|q.End(false)|q.Produce("a", "committed-3")|q.End(true), 0)
		want(t, p.Produce("a", "open-1"), 0)
		const all = "0=before 1=committed-1 4=between 8=committed-3 "
		w.wantRead("a", all, 10)
		want(t, w.uncommitted("a"),
			"0=before 1=committed-1 2=aborted-1 3=aborted-2 4=between 6=aborted-3 8=committed-3 10=open-1 ")

		for _, id := range w.IDs { // the transaction stays open, and its producer goes on
			w.Stop(id)
			w.Start(id)
		}
		p.Client = kafkatest.Dial(t, w.AwaitLeader(), "app")
		w.wantRead("a", all, 10)
		want(t, p.Produce("a", "open-2")|p.End(true), 0)
		w.wantRead("a", all+"10=open-1 11=open-2 ", 13)
	})
}

// Readers that wait neither get open records nor spin: a bubble in which one did would never be idle.
func TestWaitingReadersWakeWhenATransactionEnds(t *testing.T) {
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		ctx := t.Context()
		p := w.producer("app", "p")
		k := kafkatest.Dial(t, w.Leader(), "reader")
		sub, err := w.native.Subscribe(ctx, client.SubscribeOptions{Topics: []string{"a"}})
		want(t, err, nil)
		readers := map[string]func(context.Context) (*client.Message, error){"subscription": sub.Next}

		for name, spec := range map[string]client.GroupSpec{"plain": {}, "ordered": {Order: client.OrderKey}} {
			spec.Topics = []string{"a"}
			_, err = w.native.Groups().Create(ctx, name, spec, client.Earliest())
			want(t, err, nil)
			consumer, err := w.native.OpenConsumer(ctx, name, client.ConsumeOptions{})
			want(t, err, nil)

			readers[name] = func(ctx context.Context) (*client.Message, error) {
				d, err := consumer.Next(ctx)
				if err != nil {
					return nil, err
				}
				return &d.Message, d.AckSync(ctx)
			}
		}

		for _, c := range []struct {
			commit       bool
			from         int64
			native, read string
		}{{false, 0, "plain ", "2=plain "}, {true, 4, "x y plain ", "4=x 5=y 6=plain "}} {
			want(t, p.Produce("a", "x", "y"), 0)
			w.publish("a", "plain")
			q := isolatedFetch("a", c.from, 1)
			q.MinBytes, q.MaxWaitMillis = 1, 50_000
			want(t, k.Send(q), nil)

			drain := func(records string) {
				for name, next := range readers {
					wait, cancel := context.WithTimeout(ctx, 3*time.Second)
					var got strings.Builder
					got.WriteString(name + ": ")
					m, err := next(wait)
					for ; err == nil; m, err = next(wait) {
						got.WriteString(string(m.Body) + " ")
					}

					cancel()
					want(t, errors.Is(err, context.DeadlineExceeded), true)
					want(t, got.String(), name+": "+records)
				}
			}

			drain("")
			want(t, p.End(c.commit), 0)
			began := time.Now()
			a, err := k.Receive(q)
			want(t, err, nil)
			text, _ := fetched(t, a)
			want(t, fmt.Sprint(text, time.Since(began) < time.Second), c.read+"true")
			drain(c.native)
		}

		for _, name := range []string{"plain", "ordered"} {
			info, err := w.native.Groups().Get(ctx, name)
			want(t, fmt.Sprint(info.Positions[0].AckFloor, err), "8 <nil>")
		}
	})
}

func TestFencing(t *testing.T) {
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		zombie := w.producer("app", "p")
		want(t, zombie.Produce("a", "aborted-1"), 0)
		stranger := w.producer("other", "p")
		stranger.Producer, stranger.Epoch = zombie.Producer, zombie.Epoch
		want(t, stranger.End(true), api.InvalidProducerIDMapping)
		want(t, stranger.Produce("a", "x"), api.InvalidProducerIDMapping)
		want(t, zombie.Produce("a", "aborted-2"), 0)

		p := w.producer("app", "p")
		want(t, zombie.Produce("a", "x"), api.InvalidProducerEpoch)
		want(t, fmt.Sprint(zombie.End(true), zombie.End(false), zombie.Init()), "90 90 90")
		zombie.Old = true
		want(t, fmt.Sprint(zombie.Add("a"), zombie.End(true), zombie.Init()), "47 47 47")
		w.wantRead("a", "", 3)

		want(t, p.End(true), api.InvalidTxnState)
		want(t, p.Produce("a", "committed-1"), 0)
		lost, late := *p, *p // the first does not get the answer; the requests of the second are delayed
		lost.Client, late.Client = kafkatest.Dial(t, w.Leader(), "app"), kafkatest.Dial(t, w.Leader(), "app")
		want(t, p.End(true)|lost.End(true), 0)
		want(t, fmt.Sprint(lost.Epoch, late.End(false)), fmt.Sprint(p.Epoch, api.InvalidTxnState))
		want(t, p.Produce("a", "open-1"), 0)
		want(t, fmt.Sprint(late.End(true), late.Produce("b", "x")), "90 47")
		w.wantRead("a", "3=committed-1 ", 5)

		again := *p
		again.Client = lost.Client
		want(t, p.Init()|again.Init(), 0)
		want(t, again.Epoch, p.Epoch)
		w.wantRead("a", "3=committed-1 ", 7)
	})
}

func TestClientsWithoutKIP890(t *testing.T) {
	inWorld(t, brokertest.Options{Nodes: 3}, func(t *testing.T, w *world) {
		p := w.producer("app", "p")
		p.Old = true
		want(t, p.Produce("a", "x"), api.TransactionAbortable)
		want(t, p.Add("missing"), api.UnknownTopicOrPartition)
		want(t, p.Add("a")|p.Add("b")|p.Produce("a", "aborted-1")|p.End(false)|p.End(false), 0)
		want(t, fmt.Sprint(p.End(true), p.Produce("a", "late")), "48 120")
		want(t, p.Add("a")|p.Produce("a", "committed-1"), 0)

		// A node that was paused must not pass on what it finds in its sockets.
		late := *p
		late.Client = kafkatest.Dial(t, w.Followers()[0], "app")
		want(t, fmt.Sprint(late.End(false), late.Add("b"), late.Init()), "16 16 16")
		want(t, p.End(true), 0)
		want(t, p.End(true), 0) // a repeat
		w.wantRead("a", "2=committed-1 ", 4)
		w.wantRead("b", "", 0)
	})
}

func TestBrokerAborts(t *testing.T) {
	suite.Need(t, suite.Check)
	revoke := func(entry func(*x509.Certificate) admin.Revocation) func(*world, *x509.Certificate) {
		return func(w *world, leaf *x509.Certificate) {
			_, err := admin.New(w.native).Revocations().Add(w.t.Context(), entry(leaf), admin.RevokeOptions{})
			want(w.t, err, nil)
		}
	}
	for name, cause := range map[string]func(*world, *x509.Certificate){
		"timeout": func(w *world, _ *x509.Certificate) { tick.Pause(w.t.Context(), 50*time.Second) },
		"identity": revoke(func(*x509.Certificate) admin.Revocation {
			return admin.Revocation{Identity: "spiffe://test.example/client/app"}
		}),
		"serial": revoke(func(leaf *x509.Certificate) admin.Revocation {
			return admin.Revocation{Serial: leaf.SerialNumber.Text(16), Issuer: leaf.Issuer.String()}
		}),
		"key": revoke(func(leaf *x509.Certificate) admin.Revocation {
			return admin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(leaf))}
		}),
		"right": func(w *world, _ *x509.Certificate) {
			w.Leader().SetPolicy(w.t, strings.Replace(brokertest.Policy, `ids: [">"]`, `ids: [other]`, 1))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
				cert := w.PKI.Client("app")
				p, other := &kafkatest.Transactional{Client: kafkatest.DialWith(t, w.Leader(), cert), ID: "p"},
					&kafkatest.Transactional{Client: kafkatest.Dial(t, w.Leader(), "other"), ID: "other", TimeoutMs: 600_000}
				want(t, p.Init()|other.Init()|p.Produce("a", "aborted-1")|other.Produce("b", "committed-1"), 0)
				w.publish("a", "plain")
				tick.Pause(t.Context(), 10*time.Second)
				w.wantRead("a", "", 0)
				cause(w, cert.Leaf)
				tick.Pause(t.Context(), 2*time.Second)
				w.wantRead("a", "1=plain ", 3)
				want(t, other.End(true), 0)
				if name == "timeout" { // nobody has taken the id over, so the producer can go on
					want(t, fmt.Sprint(p.Produce("a", "x"), p.End(true), p.End(false), p.Produce("a", "y")), "47 48 0 0")
				}
			})
		})
	}
}

func TestLimitsAndRights(t *testing.T) {
	const policy = `
bindings:
  - identity: "spiffe://test.example/client/{name}"
    allow:
      - {verbs: [transact], transactional_ids: ["{name}.>", "shop::1"]}
      - {verbs: [publish], topics: [a]}
  - identity: spiffe://test.example/client/ops
    allow: [{verbs: [manage], topics: [">"]}, {verbs: [observe, admin]}]
`
	inWorld(t, brokertest.Options{Policy: policy}, func(t *testing.T, w *world) {
		p := w.producer("app", "app.1")
		w.producer("other", "shop::1")
		want(t, fmt.Sprint(p.Produce("a", "x"), p.Produce("b", "x"), p.Add("b")), "0 29 29")
		for _, p.ID = range []string{"other.1", "app", "\xff"} {
			want(t, fmt.Sprint(p.Init(), p.Add("a"), p.Produce("a", "x"), p.End(true)), "53 53 53 53")
		}
		p.ID = "app.1"
		for _, p.TimeoutMs = range []int32{-1, 3_600_001} {
			want(t, p.Init(), api.InvalidTransactionTimeout)
		}

		show := func(identity string, q *kmsg.ListTransactionsRequest) (text string) {
			k := kafkatest.Dial(t, w.Leader(), identity)
			for _, s := range kafkatest.Do[*kmsg.ListTransactionsResponse](k, q).TransactionStates {
				text += s.TransactionalID + " " + s.TransactionState + ", "
			}
			d := kafkatest.Do[*kmsg.DescribeTransactionsResponse](k,
				&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"app.1", "shop::1"}}).TransactionStates
			return fmt.Sprint(text, d[0].ErrorCode, " ", d[0].State, len(d[0].Topics), " ", d[1].ErrorCode)
		}
		all := kmsg.NewPtrListTransactionsRequest()
		want(t, show("app", all), "app.1 Ongoing, 0 Ongoing1 105")
		want(t, show("other", all), "shop::1 Empty, 53 0 0")
		want(t, show("ops", all), "app.1 Ongoing, shop::1 Empty, 0 Ongoing1 0")
		tick.Pause(t.Context(), 10*time.Second)
		for q, list := range map[*kmsg.ListTransactionsRequest]string{
			{StateFilters: []string{"Empty"}}:          "shop::1 Empty, ",
			{ProducerIDFilters: []int64{p.Producer}}:   "app.1 Ongoing, ",
			{Version: 1, DurationFilterMillis: 5_000}:  "app.1 Ongoing, ",
			{Version: 1, DurationFilterMillis: 20_000}: "",
		} {
			want(t, show("ops", q), list+"0 Ongoing1 0")
		}
	})
}

func TestDescribeProducers(t *testing.T) {
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		p := w.producer("app", "p")
		w.publish("a", "native")
		describe := func() string {
			list := kafkatest.Do[*kmsg.DescribeProducersResponse](p.Client, &kmsg.DescribeProducersRequest{
				Topics: []kmsg.DescribeProducersRequestTopic{{Topic: "a", Partitions: []int32{0}}},
			}).Topics[0].Partitions[0].ActiveProducers
			return fmt.Sprint(len(list), list[0].ProducerID == p.Producer, list[0].LastSequence, list[0].CurrentTxnStartOffset)
		}

		want(t, p.Produce("a", "x", "y", "z"), 0)
		want(t, describe(), "1 true 2 1")
		want(t, p.End(true), 0)
		want(t, describe(), "1 true 2 -1")
	})
}

func TestOffsetsInTransactions(t *testing.T) {
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		p := w.producer("app", "p")
		var member string
		generation, version := int32(-1), int16(5)
		stage := func(offset int64) int16 {
			return kafkatest.Do[*kmsg.TxnOffsetCommitResponse](p.Client, &kmsg.TxnOffsetCommitRequest{Version: version,
				TransactionalID: p.ID, ProducerID: p.Producer, ProducerEpoch: p.Epoch, Group: "g", MemberID: member,
				Generation: generation, Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: "a",
					Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset}}}},
			}).Topics[0].Partitions[0].ErrorCode
		}
		offsets := func() (text string) {
			for _, stable := range []bool{false, true} {
				a := kafkatest.Do[*kmsg.OffsetFetchResponse](p.Client, &kmsg.OffsetFetchRequest{Version: 7, Group: "g",
					RequireStable: stable, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "a", Partitions: []int32{0}}},
				}).Topics[0].Partitions[0]
				text += fmt.Sprint(a.Offset, "/", a.ErrorCode, " ")
			}
			return text
		}
		want(t, stage(1)|stage(2), 0)
		want(t, offsets(), "-1/0 -1/88 ")
		want(t, p.End(true), 0)
		want(t, offsets(), "2/0 2/0 ")
		want(t, stage(3), 0)
		want(t, offsets(), "2/0 -1/88 ")
		want(t, p.End(false), 0)
		want(t, offsets(), "2/0 2/0 ")

		version = 3
		want(t, stage(4), api.InvalidTxnState)
		want(t, kafkatest.Do[*kmsg.AddOffsetsToTxnResponse](p.Client, &kmsg.AddOffsetsToTxnRequest{TransactionalID: p.ID,
			ProducerID: p.Producer, ProducerEpoch: p.Epoch, Group: "g"}).ErrorCode, 0)
		joined := kafkatest.Do[*kmsg.JoinGroupResponse](p.Client, &kmsg.JoinGroupRequest{Group: "g", ProtocolType: "x",
			SessionTimeoutMillis: 30_000, Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "x"}}})
		want(t, kafkatest.Do[*kmsg.SyncGroupResponse](p.Client, &kmsg.SyncGroupRequest{Group: "g",
			Generation: joined.Generation, MemberID: joined.MemberID}).ErrorCode, 0)
		want(t, stage(4), 0)
		member, generation = "gone", joined.Generation
		want(t, stage(9), api.UnknownMemberID)
		member, generation = joined.MemberID, joined.Generation-1
		want(t, stage(9), api.IllegalGeneration)
		generation++
		want(t, stage(5)|p.End(true), 0)
		want(t, offsets(), "5/0 5/0 ")

		want(t, stage(6), api.InvalidTxnState)
		version = 5
		want(t, stage(6), 0)
		w.producer("app", "p")
		want(t, stage(7), api.InvalidProducerEpoch)
		want(t, offsets(), "5/0 5/0 ")
	})
}

func TestOperatorsSeeAndAbortTransactions(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{Nodes: 3}, func(t *testing.T, w *world) {
		ctx := t.Context()
		p := w.producer("app", "shop/1")
		q := w.producer("other", "shop/1")
		want(t, p.Produce("a", "committed-1")|p.End(true)|p.Produce("a", "x", "y")|q.Produce("b", "z"), 0)
		list := func(topic string) (text string) {
			for i, err := range admin.New(w.native).Transactions(ctx, topic) {
				text += fmt.Sprintln(i.ID, path.Base(i.Identity), i.Deadline.Sub(i.Began), i.Partitions, i.Topics, err)
			}
			return text
		}
		want(t, list(""), "shop/1 app 1m0s 1 [a] <nil>\nshop/1 other 1m0s 1 [b] <nil>\n")
		want(t, list("b"), "shop/1 other 1m0s 1 [b] <nil>\n")
		tick.Pause(ctx, 45*time.Second) // the log time of a follower is not exact
		leader, follower := webtest.DialHTTP1(t, w.Leader(), "ops"), webtest.DialHTTP1(t, w.Followers()[0], "ops")
		follower.Do("GET", "/metrics", "").Want(200, "transactions_open 2", "transaction_oldest_seconds 4")
		follower.Do("GET", "/topic?name=a", "").Want(200, "do not get the last 2 records", "<code>shop/1</code>")
		follower.Do("GET", "/v1/topics/a", "").Want(200, `"held":2`)
		follower.Do("GET", "/v1/transactions?topic=a", "").Want(200, `"id":"shop/1"`)

		want(t, errors.Is(admin.New(w.native).AbortTransaction(ctx, "shop/1", ""), client.ErrInvalid), true)
		leader.Do("DELETE", "/v1/transactions/shop%2F1?identity=spiffe://test.example/client/app", "").Want(200)
		want(t, p.End(true), api.InvalidTxnState)
		w.wantRead("a", "0=committed-1 ", 5)
		leader.Do("GET", "/metrics", "").Want(200, "aborted_ranges 1", `transactions_total{outcome="admin"} 1`,
			`transactions_total{outcome="committed"} 1`)
		want(t, admin.New(w.native).AbortTransaction(ctx, "shop/1", ""), nil)
		want(t, errors.Is(admin.New(w.native).AbortTransaction(ctx, "shop/1", ""), client.ErrNotFound), true)
		want(t, list(""), "")
	})
}

func TestTransactionGoesOnInATopicThatWasCreatedAgain(t *testing.T) {
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		p := w.producer("app", "p")
		p.Old = true
		want(t, p.Add("a")|p.Produce("a", "deleted")|p.End(true)|p.Add("a"), 0)
		want(t, w.native.Topics().Delete(t.Context(), "a"), nil)
		_, err := w.native.Topics().Create(t.Context(), "a", client.TopicSpec{})
		want(t, err, nil)
		want(t, p.Produce("a", "committed-1")|p.End(true), 0)
		w.wantRead("a", "0=committed-1 ", 2)
	})
}

// TestListsAreCompleteWhileTheLeaderChanges: a client may ask each node while it follows.
func TestListsAreCompleteWhileTheLeaderChanges(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{Nodes: 3}, func(t *testing.T, w *world) {
		w.producer("app", "p")
		listed := func(nodes ...*brokertest.Node) (count int) {
			for _, n := range nodes {
				a := kafkatest.Do[*kmsg.ListTransactionsResponse](kafkatest.Dial(t, n, "app"),
					kmsg.NewPtrListTransactionsRequest())
				want(t, a.ErrorCode, 0)
				count += len(a.TransactionStates)
			}
			return count
		}

		tick.Pause(t.Context(), 2*time.Minute)
		first := w.Leader()
		want(t, listed(w.Followers()...), 0)
		first.Replica.TransferLeadership(t.Context())
		want(t, w.AwaitLeader() != first, true)
		want(t, listed(first), 1)
	})
}

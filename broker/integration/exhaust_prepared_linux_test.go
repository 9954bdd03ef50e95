package integration

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/kafkaprobe"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

// evilJobs is a topic, and the group that consumes it.
const evilJobs = "evil.jobs"

var longestReason = strings.Repeat("x", 512)

// tryPrepared tries the requests that a node refuses at once unless their sender is a member, is in a transaction, or
// names an identity that it may issue. Each row must succeed at least once, or it would prove nothing.
func (s *siege) tryPrepared() {
	const triesMax = 20
	tenant := s.dial(evil)
	defer tenant.Close(s.ctx)

	const everything = apierror.KeepsChange | apierror.KeepsRecords
	for _, r := range []row{
		preparedRow("SETTLE and DEMAND of a member", keepsOf(protocol.KindSettle), settleAsMember),
		preparedRow("TAKE_SETTLE with leases", keepsOf(protocol.KindTakeSettle), settleTaken),
		preparedRow("HTTPS settle with leases", apierror.KeepsRecords, settleOverHTTPS),
		preparedRow("ANSWER of a responder", keepsOf(protocol.KindAnswer), answerAsResponder),
		preparedRow("Kafka transaction", everything, runTransaction),
		preparedRow("Kafka member of the consumer protocol", apierror.KeepsChange, actAsKafkaConsumer),
		preparedRow("Kafka member", apierror.KeepsChange, actAsKafkaMember),
		preparedRow("tokens", keepsOf(protocol.KindTokenCreate), issueTokens),
	} {
		s.succeeded.Store(0)
		for tries := 0; s.succeeded.Load() == 0 && tries < triesMax; tries++ {
			s.tryWithNewGroup(tenant, r)
			s.extraTime += siegeTime // A slow machine may never finish a conversation in the usual time.
		}

		s.extraTime = 0
		if s.succeeded.Load() == 0 {
			s.t.Errorf("%s has never succeeded; the last error was: %v", r.name, s.lastFailure.Load())
		}
	}
}

// tryWithNewGroup gives a row a group of its own, because the leases and parked records of others would fill it.
func (s *siege) tryWithNewGroup(tenant *client.Client, r row) {
	_, err := tenant.Topics().Create(s.ctx, evilJobs, client.TopicSpec{})
	s.must("create", err)
	_, err = tenant.Groups().Create(s.ctx, evilJobs, client.GroupSpec{Topics: []string{evilJobs}}, client.Earliest())
	s.must("create", err)
	s.changes = s.changesBy(evil)

	// Kafka's groups are served only by the leader, and a slow machine may have caused an election.
	if len(s.IDs) > 1 {
		s.leader = s.Leader()
	}

	s.try(r)

	s.must("delete", s.admin.Groups().Delete(s.ctx, evilJobs))
	s.must("delete", s.admin.Topics().Delete(s.ctx, evilJobs))
}

// conversation sends requests that depend on earlier answers. After a failure it sends nothing more.
type conversation struct {
	ctx   context.Context
	siege *siege
	err   error

	native, kafka, coordinator *tls.Conn
	web                        *http.Transport
	frames                     *protocol.FrameReader
	lastID                     uint64
	received                   []protocol.Message // that nobody has awaited yet
	joined                     bool
}

func preparedRow(name string, keeps apierror.Keeps, talk func(c *conversation, i int)) row {
	return row{name, keeps, func(ctx context.Context, s *siege, conf *tls.Config) func(int) error {
		nativeConf := conf.Clone()
		nativeConf.NextProtos = []string{identity.ALPNClient}
		c := &conversation{ctx: ctx, siege: s,
			native:      s.connect(ctx, s.Process(s.target).Ready.Client, nativeConf),
			kafka:       s.connect(ctx, s.Process(s.target).Ready.Kafka, conf),
			coordinator: s.connect(ctx, s.Process(s.leader).Ready.Kafka, conf),
			web:         &http.Transport{TLSClientConfig: conf},
		}
		context.AfterFunc(ctx, c.web.CloseIdleConnections)
		c.frames = protocol.NewFrameReader(c.native, 32<<20)
		c.send(&protocol.Hello{Versions: []uint64{protocol.Version}})

		return func(i int) error {
			talk(c, i)
			if c.err == nil {
				s.succeeded.Add(1)
			} else {
				s.lastFailure.Store(c.err.Error())
			}
			return c.err
		}
	}}
}

func (c *conversation) send(m protocol.Message) {
	if c.err == nil {
		c.lastID++
		_, c.err = c.native.Write(protocol.AppendFrame(nil, m, c.lastID))
	}
}

// nextFrame returns the next native message of a type, or an empty one after a failure.
func nextFrame[M any](c *conversation) *M {
	for c.err == nil {
		for i, m := range c.received {
			if streamsWait, ok := any(m).(*M); ok {
				c.received = slices.Delete(c.received, i, i+1)
				return streamsWait
			}
		}
		c.err = c.receive()
	}
	return new(M)
}

func (c *conversation) receive() error {
	body, err := c.frames.Next()
	if err != nil {
		return err
	}

	_, m, err := protocol.Decode(body)
	if refusal, ok := m.(*protocol.Error); ok {
		return errors.New(refusal.Text)
	}
	c.received = append(c.received, m)
	return err
}

func (c *conversation) require(ok bool, answer any) {
	if c.err == nil && !ok {
		c.err = fmt.Errorf("unexpected %T: %.300s", answer, fmt.Sprintf("%+v", answer))
	}
}

func (c *conversation) askKafka(conn *tls.Conn, q kmsg.Request) kmsg.Response {
	answer := q.ResponseKind()
	if c.err == nil {
		_, c.err = conn.Write(kafkatest.Frame(q, 0))
	}
	if c.err == nil {
		_, c.err = kafkaprobe.ReadAnswer(conn, answer)
	}
	c.require(!kafkaFailure.MatchString(fmt.Sprintf("%+v", answer)), answer)
	return answer
}

var kafkaFailure = regexp.MustCompile(`ErrorCode:[^0]`)

func (c *conversation) post(path string, body, answer any) {
	if c.err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, siegeTime)
	defer cancel()

	var text []byte
	if body != nil {
		text, _ = json.Marshal(body)
	}
	url := "https://" + c.siege.Process(c.siege.target).Ready.HTTPS + path
	q, _ := http.NewRequestWithContext(ctx, "POST", url, bytes.NewReader(text))
	response, err := c.web.RoundTrip(q)
	if err != nil {
		c.err = err
		return
	}
	defer response.Body.Close()

	text, c.err = io.ReadAll(response.Body)
	c.require(response.StatusCode == http.StatusOK, string(text))
	if c.err == nil {
		c.err = json.Unmarshal(text, answer)
	}
}

func (c *conversation) publishJobs() {
	c.send(&protocol.PlainPublish{Topic: evilJobs, Batches: []protocol.PlainBatch{
		{Count: protocol.TakeMax, Records: bytes.Repeat(recordOf("job"), protocol.TakeMax)}}})
}

// rejections rejects as many records as one request can. The state keeps a reason for each.
func rejections(runs []protocol.Run) (items []protocol.Settlement) {
	for _, run := range runs {
		for i := range int64(run.Count) {
			items = append(items, protocol.Settlement{Op: protocol.SettleTerm, ID: run.ID, Offset: run.Offset + i,
				Count: 1, Attempt: run.Attempt, Reason: longestReason})
		}
	}
	return items[:min(len(items), protocol.TakeMax)]
}

func settleAsMember(c *conversation, _ int) {
	if !c.joined {
		c.send(&protocol.Consume{Sub: 1, Group: evilJobs, Member: [16]byte([]byte(rand.Text())), Window: 10_000})
		c.joined = true
	}
	c.publishJobs()
	leased := nextFrame[protocol.Leased](c)

	c.send(&protocol.Demand{Sub: 1, Records: 10_000})
	c.send(&protocol.Settle{Sub: 1, Items: rejections(leased.Runs)})
	settled := nextFrame[protocol.Settled](c)
	c.require(len(settled.Stale) == 0, settled)
}

func settleTaken(c *conversation, i int) {
	c.publishJobs()
	c.send(&protocol.Take{Sub: uint64(i + 1), Group: evilJobs, Max: protocol.TakeMax, WaitMs: 1000})
	taken := nextFrame[protocol.Taken](c)

	settle := &protocol.TakeSettle{Group: evilJobs}
	for _, item := range rejections(taken.Runs) {
		settle.Items = append(settle.Items,
			protocol.TakeSettlement{GroupID: taken.GroupID, Resets: taken.Resets, Settlement: item})
	}
	c.send(settle)
	settled := nextFrame[protocol.TakeSettled](c)
	c.require(len(settled.Errors) < len(settle.Items), settled)
}

func settleOverHTTPS(c *conversation, _ int) {
	c.publishJobs()
	var taken struct{ Records []struct{ Lease string } }
	c.post("/v1/groups/"+evilJobs+"/take?max=1000&wait=1s", nil, &taken)

	var leases []map[string]string
	for _, r := range taken.Records {
		leases = append(leases, map[string]string{"lease": r.Lease, "action": "reject", "reason": longestReason})
	}
	var settled struct{ Results []struct{ Outcome string } }
	c.post("/v1/groups/"+evilJobs+"/settle", map[string]any{"leases": leases}, &settled)
	c.require(len(settled.Results) > 0 && settled.Results[0].Outcome == "done", settled)
}

func answerAsResponder(c *conversation, i int) {
	name := "evil." + rand.Text()
	c.send(&protocol.Respond{Sub: uint64(i + 1), Pattern: name, Window: 10_000})
	nextFrame[protocol.OK](c)

	c.send(askFor(name, largestBody()))
	call := nextFrame[protocol.Call](c)
	c.send(&protocol.Answer{Call: call.Call, Record: recordOf(largestBody())})
	nextFrame[protocol.Reply](c)
	nextFrame[protocol.OK](c)
}

// runTransaction adds all partitions, offsets and records to a transaction. It leaves every other one open.
// Only its records can go through a follower.
func runTransaction(c *conversation, i int) {
	const transactional = 0x10
	id := "evil." + rand.Text()
	producer := c.askKafka(c.coordinator, &kmsg.InitProducerIDRequest{Version: 1, TransactionalID: &id,
		TransactionTimeoutMillis: 10_000}).(*kmsg.InitProducerIDResponse)
	number, epoch := producer.ProducerID, producer.ProducerEpoch

	all := kmsg.AddPartitionsToTxnRequestTopic{Topic: evilTopic}
	for p := range int32(evilPartitions) {
		all.Partitions = append(all.Partitions, p)
	}
	c.askKafka(c.coordinator, &kmsg.AddPartitionsToTxnRequest{TransactionalID: id, ProducerID: number,
		ProducerEpoch: epoch,
		Topics:        []kmsg.AddPartitionsToTxnRequestTopic{all}})

	offsets := kmsg.TxnOffsetCommitRequestTopic{Topic: evilTopic}
	for p := range int32(10) {
		offsets.Partitions = append(offsets.Partitions,
			kmsg.TxnOffsetCommitRequestTopicPartition{Partition: p, Metadata: new(strings.Repeat("x", 4000))})
	}
	c.askKafka(c.coordinator, &kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: number, ProducerEpoch: epoch,
		Group: id})
	c.askKafka(c.coordinator, &kmsg.TxnOffsetCommitRequest{TransactionalID: id, ProducerID: number, ProducerEpoch: epoch,
		Group: id, Topics: []kmsg.TxnOffsetCommitRequestTopic{offsets}})

	produce := kafkaProduce(evilTopic)
	produce.TransactionID = &id
	produce.Topics[0].Partitions[0].Records = recordbatchtest.Encode(
		kmsg.RecordBatch{Attributes: transactional, ProducerID: number, ProducerEpoch: epoch}, nil,
		kmsg.Record{Value: []byte(largestBody())})
	c.askKafka(c.kafka, produce)

	if i%2 == 0 {
		c.askKafka(c.coordinator, &kmsg.EndTxnRequest{TransactionalID: id, ProducerID: number, ProducerEpoch: epoch,
			Commit: i%4 == 0})
	}
}

// actAsKafkaMember talks to the leader, because followers send members there. Every other member never leaves.
func actAsKafkaMember(c *conversation, i int) {
	group, large := "evil."+rand.Text(), []byte(largestBody()[:100<<10])
	member := c.askKafka(c.coordinator, &kmsg.JoinGroupRequest{Group: group, SessionTimeoutMillis: 10_000,
		ProtocolType: "connect", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "any", Metadata: large}},
	}).(*kmsg.JoinGroupResponse)
	id, generation := member.MemberID, member.Generation

	c.askKafka(c.coordinator, &kmsg.SyncGroupRequest{Group: group, MemberID: id, Generation: generation,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: id, MemberAssignment: large}}})
	c.askKafka(c.coordinator, &kmsg.HeartbeatRequest{Group: group, MemberID: id, Generation: generation})

	if i%2 == 0 {
		c.askKafka(c.coordinator, &kmsg.LeaveGroupRequest{Group: group, MemberID: id})
	}
}

// actAsKafkaConsumer subscribes to all topics and many missing ones, and describes its group. The first member stays.
func actAsKafkaConsumer(c *conversation, i int) {
	id := fmt.Sprint("member-", i)
	join := kafkatest.JoiningHeartbeat(evilConsumers, id, costlyRegex(i))
	for n := range groupstate.KafkaSubscribedMax {
		join.SubscribedTopicNames = append(join.SubscribedTopicNames, evilName(n))
	}

	c.askKafka(c.coordinator, join)
	c.askKafka(c.coordinator, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{evilConsumers}})

	if i > 0 {
		c.askKafka(c.coordinator, &kmsg.ConsumerGroupHeartbeatRequest{Group: evilConsumers, MemberID: id, MemberEpoch: -1})
	}
}

// issueTokens creates a token in each protocol, lists all, and removes every fourth.
func issueTokens(c *conversation, i int) {
	name := "spiffe://test.example/client/evil/" + strings.Repeat("x", 100) + rand.Text()
	create := &protocol.TokenCreate{Spec: protocol.TokenSpec{Identity: name}}
	rand.Read(create.Hash[:])
	c.send(create)
	nextFrame[protocol.TokenCreated](c)
	c.post("/v1/tokens", map[string]string{"identity": name}, new(any))

	c.send(&protocol.TokenList{})
	nextFrame[protocol.Tokens](c)

	if i%2 == 0 {
		c.send(&protocol.TokenRemove{ID: fmt.Sprintf("%x", create.Hash[:8])})
		nextFrame[protocol.OK](c)
	}
}

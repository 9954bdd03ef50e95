package integration

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// sameOperation is one operation in the protocols that have it.
type sameOperation struct {
	https      string // the name of a call, whose example is sent
	native     protocol.Message
	kafka      kmsg.Request
	difference string // the row of docs/reference/policy.md that says why Kafka differs
}

func produceRequest(name string, compress func([]byte) []byte, records ...kmsg.Record) kmsg.Request {
	b := kmsg.RecordBatch{ProducerID: -1, FirstTimestamp: -1}
	if compress != nil {
		b.Attributes = 4 // zstd
	}
	return &kmsg.ProduceRequest{Version: 3, Acks: -1, Topics: []kmsg.ProduceRequestTopic{{Topic: name,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Records: recordbatchtest.Encode(b, compress, records...)}}}}}
}

// sameOperations run in this order, on a broker with the topic orders and the group billing.
func sameOperations(t *testing.T) []sameOperation {
	of := func(k protocol.Kind, name string) protocol.Message { return requestOf(t, k, name) }
	const day, topicConfig = 24 * time.Hour, kmsg.ConfigResourceTypeTopic
	laptop := protocol.Revocation{Identity: "spiffe://example.org/client/laptop"}
	orders, billing := of(protocol.KindTopicGet, "orders"), of(protocol.KindGroupGet, "billing")
	member := of(protocol.KindTakeSettle, "billing")
	return []sameOperation{
		{"publishRecords", of(protocol.KindPlainPublish, "orders"), produceRequest("orders", nil, kmsg.Record{}), ""},
		{"", of(protocol.KindPublish, "orders"), produceRequest("orders", nil, kmsg.Record{}), ""},
		{"", of(protocol.KindTopicResolve, "new.a"), produceRequest("new.a", nil, kmsg.Record{}), ""},
		{"", &protocol.Ping{}, &kmsg.InitProducerIDRequest{}, ""},
		{"", &protocol.Ping{}, &kmsg.ShareGroupHeartbeatRequest{}, ""},
		{"getOpenAPI", &protocol.Ping{}, &kmsg.ApiVersionsRequest{}, ""},
		{"readRecords", of(protocol.KindSubscribe, "orders"), &kmsg.FetchRequest{Version: 4,
			Topics: []kmsg.FetchRequestTopic{{Topic: "orders", Partitions: []kmsg.FetchRequestTopicPartition{{}}}}}, ""},
		{"scheduleRecord", of(protocol.KindSchedule, "orders"), nil, ""},
		{"listTransactions", &protocol.TransactionList{}, &kmsg.ListTransactionsRequest{}, ""},
		{"abortTransaction", &protocol.TransactionAbort{ID: "orders-1"}, nil, ""},
		{"listScheduled", &protocol.ScheduleList{}, nil, ""},
		{"cancelScheduled", &protocol.ScheduleCancel{}, nil, ""},
		{"sendRequest", of(protocol.KindRequest, "orders"), nil, ""},

		{"listTopics", &protocol.TopicList{}, nil, ""},
		{"getTopic", orders, &kmsg.MetadataRequest{Version: 4, Topics: []kmsg.MetadataRequestTopic{{Topic: new("orders")}}},
			""},
		{"", orders, &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
			{ResourceType: topicConfig, ResourceName: "orders"}}}, ""},
		{"", orders, &kmsg.ListOffsetsRequest{Version: 1, Topics: []kmsg.ListOffsetsRequestTopic{
			{Topic: "orders", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}}}},
			"View a topic's offsets"},
		{"", orders, &kmsg.OffsetForLeaderEpochRequest{Version: 2, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{
			{Topic: "orders", Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{}}}}},
			"View a topic's offsets"},
		{"createTopic", &protocol.TopicCreate{Name: "payments", Spec: protocol.TopicSpec{Partitions: 3, MaxAge: 7 * day}},
			&kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "payments", NumPartitions: 3,
				ReplicationFactor: -1,
				Configs:           []kmsg.CreateTopicsRequestTopicConfig{{Name: "retention.ms", Value: new("604800000")}}}}}, ""},
		{"", &protocol.TopicCreate{Name: "new.b", Auto: true}, &kmsg.MetadataRequest{Version: 4,
			AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: new("new.b")}}},
			"Look up a missing topic"},
		{"alterTopic", &protocol.TopicAlter{Name: "orders", Spec: protocol.TopicSpec{MaxAge: 30 * day},
			Reset: []string{"max_age"}},
			&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{
				{ResourceType: topicConfig, ResourceName: "orders", Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
					{Name: "retention.ms", Value: new("2592000000")}}}}}, ""},
		{"", &protocol.TopicAlter{Name: "payments", Reset: []string{"max_age"}}, &kmsg.AlterConfigsRequest{
			Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: topicConfig, ResourceName: "payments"}}}, ""},
		{"", &protocol.TopicAlter{Name: "payments", Spec: protocol.TopicSpec{Partitions: 4}},
			&kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "payments", Count: 4}}}, ""},
		{"previewTopic", &protocol.TopicPreview{Name: "orders", Purge: true}, nil, ""},
		{"unprotectTopic", of(protocol.KindTopicUnprotect, "orders"), nil, ""},
		{"detachGroup", of(protocol.KindTopicDetach, "orders"), nil, ""},
		{"purgeTopic", of(protocol.KindTopicPurge, "payments"), nil, ""},
		{"", &protocol.TopicPurge{Name: "orders", Below: []protocol.PurgeBelow{{Offset: 1}}},
			&kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: "orders",
				Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}}}}}, ""},
		{"", orders, &kmsg.ElectLeadersRequest{
			Topics: []kmsg.ElectLeadersRequestTopic{{Topic: "orders", Partitions: []int32{0}}}}, ""},
		{"", &protocol.Ping{}, &kmsg.ListPartitionReassignmentsRequest{}, ""},
		{"", &protocol.Ping{}, &kmsg.DescribeQuorumRequest{}, ""},
		{"", &protocol.Ping{}, &kmsg.DescribeACLsRequest{}, ""},
		{"", &protocol.Ping{}, &kmsg.CreateACLsRequest{}, ""},
		{"", &protocol.Ping{}, &kmsg.DeleteACLsRequest{}, ""},
		{"", of(protocol.KindTopicAlter, "orders"), &kmsg.AlterPartitionAssignmentsRequest{
			Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: "orders",
				Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{}}}}}, "Request an invalid change"},
		{"deleteTopic", of(protocol.KindTopicDelete, "payments"),
			&kmsg.DeleteTopicsRequest{TopicNames: []string{"payments"}}, ""},
		{"deleteTopic", of(protocol.KindTopicDelete, "payments"),
			&kmsg.DeleteTopicsRequest{TopicNames: []string{"payments"}}, "Request an invalid change"},

		{"listGroups", &protocol.GroupList{}, &kmsg.ListGroupsRequest{}, ""},
		{"getGroup", billing, &kmsg.DescribeGroupsRequest{Groups: []string{"billing"}}, ""},
		{"", billing, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{"billing"}}, ""},
		{"", billing, &kmsg.OffsetFetchRequest{Version: 2, Group: "billing"}, ""},
		{"", billing, &kmsg.FindCoordinatorRequest{CoordinatorKey: "billing"}, "Find a group's coordinator"},
		{"createGroup", &protocol.GroupCreate{Name: "shipping", Start: protocol.StartEarliest,
			Spec: protocol.GroupSpec{Topics: []string{"orders"}, MaxDeliver: 5}},
			&kmsg.JoinGroupRequest{Version: 4, Group: "shipping", SessionTimeoutMillis: 10_000, ProtocolType: "consumer",
				Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}}, "Create a group"},
		{"resetGroup", &protocol.GroupReset{Name: "billing", Start: protocol.StartAgo, Value: time.Hour.Milliseconds(),
			Dry: true}, &kmsg.OffsetCommitRequest{Version: 2, Group: "billing", Generation: -1,
			Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "orders",
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}}}}, "Move a group's position"},
		{"", of(protocol.KindGroupReset, "billing"), &kmsg.OffsetDeleteRequest{Group: "billing"}, "Move a group's position"},
		{"deleteGroup", of(protocol.KindGroupDelete, "shipping"), &kmsg.DeleteGroupsRequest{Groups: []string{"shipping"}},
			""},
		{"alterGroup", &protocol.GroupAlter{Name: "billing", Spec: protocol.GroupSpec{AckWait: time.Minute},
			Reset: []string{"ack_wait"}}, nil, ""},
		{"previewGroup", of(protocol.KindGroupPreview, "billing"), nil, ""},
		{"pauseGroup", &protocol.GroupPause{Name: "billing", Paused: true}, nil, ""},
		{"resumeGroup", of(protocol.KindGroupPause, "billing"), nil, ""},
		{"takeRecords", &protocol.Take{Sub: 2, Group: "billing", Max: 10},
			&kmsg.SyncGroupRequest{Group: "billing"}, ""},
		{"settleLeases", member, &kmsg.HeartbeatRequest{Group: "billing"}, ""},
		{"", member, &kmsg.ConsumerGroupHeartbeatRequest{Group: "billing", MemberID: "m", MemberEpoch: 1}, ""},
		{"", member, &kmsg.LeaveGroupRequest{Group: "billing"}, "Remove a group member"},
		{"listDeadLetters", of(protocol.KindDeadList, "billing"), nil, ""},
		{"replayDeadLetters", &protocol.DeadSettle{Group: "billing", Op: protocol.DeadReplay}, nil, ""},
		{"purgeDeadLetters", &protocol.DeadSettle{Group: "billing", Op: protocol.DeadPurge}, nil, ""},
		{"getRecordStatus", of(protocol.KindRecordGet, "orders"), nil, ""},
		{"retryRecords", of(protocol.KindRecordChange, "billing"), nil, ""},
		{"setRecordsAside", &protocol.RecordChange{Group: "billing", Op: protocol.RecordSetAside, All: true}, nil, ""},

		{"whoAmI", &protocol.WhoAmI{}, nil, ""},
		{"getPolicy", &protocol.PolicyGet{}, nil, ""},
		{"applyPolicy", &protocol.PolicyApply{Expect: 1, Document: []byte("bindings: []")}, nil, ""},
		{"explainPolicy", of(protocol.KindPolicyExplain, "orders"), nil, ""},
		{"addRevocation", &protocol.Revoke{Entry: laptop}, nil, ""},
		{"listRevocations", &protocol.RevokeList{}, nil, ""},
		{"removeRevocation", &protocol.Revoke{Entry: laptop, Remove: true}, nil, ""},
		{"createToken", &protocol.TokenCreate{Spec: protocol.TokenSpec{Identity: "shop"}}, nil, ""},
		{"listTokens", &protocol.TokenList{}, nil, ""},
		{"removeToken", &protocol.TokenRemove{ID: "0123456789abcdef"}, nil, ""},
		{"listCertificates", &protocol.CertList{}, nil, ""},

		{"getCluster", &protocol.ClusterStatus{}, &kmsg.DescribeClusterRequest{}, "View node addresses"},
		{"listClients", &protocol.ClientList{}, nil, ""},
		{"addMember", &protocol.MemberJoin{Node: "n4", Address: "127.0.0.1:7451"}, nil, ""},
		{"replaceMember", &protocol.MemberReplace{Node: "n4"}, nil, ""},
		{"removeMember", &protocol.MemberRemove{Node: "n4"}, nil, ""},
		{"transferLeader", &protocol.LeaderTransfer{Node: "n2"}, nil, ""},
		{"acceptClock", &protocol.ClockAccept{}, nil, ""},
		{"finalizeUpgrade", &protocol.UpgradeFinalize{Version: uint8(format.Latest)}, nil, ""},
		{"getStorage", &protocol.StorageStatus{}, &kmsg.DescribeLogDirsRequest{}, "View disk usage"},
		{"listExtents", &protocol.StorageExtents{Segment: "1"}, nil, ""},
		{"verifySegment", &protocol.StorageVerify{Segment: "1"}, nil, ""},
		{"startScrub", &protocol.StorageScrub{Start: true}, nil, ""},
		{"startErase", &protocol.StorageErase{}, nil, ""},
		{"saveSnapshot", &protocol.SnapshotOpen{}, nil, ""},
	}
}

// decisionLog keeps the audit lines about denials and changes, by the last segment of the identity.
type decisionLog struct {
	mu    sync.Mutex
	lines map[string]string
}

func (l *decisionLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for text := range strings.Lines(string(p)) {
		var line struct {
			Event, Identity, Request, Verb, Resource, Detail, Decision, Rule, Outcome string
			Line, Policy                                                              int
		}

		if err := json.Unmarshal([]byte(text), &line); err != nil {
			return 0, err
		}
		if line.Request == protocol.KindClockAccept.String() {
			line.Outcome = "" // it depends on the time since the last entry
		}
		if line.Request == protocol.KindTokenCreate.String() {
			line.Detail = line.Detail[strings.Index(line.Detail, "{")+1:] // the ID before it is random
		}
		if line.Event == "denied" || line.Event == "change" {
			l.lines[path.Base(line.Identity)] += fmt.Sprintf("%+v", line)
		}
	}

	return len(p), nil
}

// take returns the lines since the last call.
func (l *decisionLog) take() (lines map[string]string) {
	time.Sleep(200 * time.Millisecond) // the audit log has a rate limit
	l.mu.Lock()
	defer l.mu.Unlock()
	lines, l.lines = l.lines, map[string]string{}
	return lines
}

// oneVerbEach has a client for each verb, named after it, and root. The client nobody has only a deny rule.
func oneVerbEach() (document string, clients []string) {
	document = "auto_create: [{topics: 'new.>'}]\nbindings:\n"
	bind := func(name, rules string) {
		document += fmt.Sprintf("  - {identity: spiffe://test.example/client/%s, %s}\n", name, rules)
	}
	bind("root", "allow: [{verbs: [manage], topics: ['>']}]")
	bind("nobody", "deny: [{verbs: [publish, subscribe, consume, manage, describe], topics: ['>'], groups: ['>']}]")
	for _, v := range policy.Verbs() {
		bind(v.String(), "allow: ["+ruleFor(v)+"]")
		clients = append(clients, v.String())
	}
	return document, append(clients, "nobody")
}

// perClient keeps a connection for each client.
func perClient[C any](dial func(name string) C) func(string) C {
	open := map[string]C{}
	return func(name string) C {
		if _, ok := open[name]; !ok {
			open[name] = dial(name)
		}
		return open[name]
	}
}

// grants reports whether the client that is named after a verb has a right.
func grants(r session.Right, client string) bool {
	v, _ := policy.ParseVerb(client)
	return r.Verb == 0 || r.Verb == v || slices.Contains(r.Or, v)
}

// kafkaCodes returns the error codes in an answer, without 0.
func kafkaCodes(a kmsg.Response) (codes []string) {
	text, _ := json.Marshal(a)
	for _, m := range regexp.MustCompile(`"ErrorCode":(-?[1-9]\d*)`).FindAllSubmatch(text, -1) {
		codes = append(codes, string(m[1]))
	}
	return codes
}

// TestProtocolsNeedTheSameRightAndWriteTheSameLine sends each operation with each verb, to one broker per protocol.
func TestProtocolsNeedTheSameRightAndWriteTheSameLine(t *testing.T) {
	suite.Need(t, suite.Check)
	calls, kafkaRights := map[string]api.Call{}, map[int16]session.Right{}
	for _, c := range web.Calls() {
		calls[c.Name] = c
	}

	for _, c := range kafka.Calls() {
		kafkaRights[int16(c.Key)] = c.Right
	}

	synctest.Test(t, func(t *testing.T) {
		const native, overHTTPS, overKafka = 0, 1, 2
		document, clients := oneVerbEach()
		var logs [3]decisionLog
		var nodes [3]*brokertest.Node
		var raw [3]func(string) *brokertest.Raw

		for p := range nodes {
			logs[p].lines = map[string]string{}
			nodes[p] = brokertest.Start(t, brokertest.Options{Policy: document, AllPorts: true, Memory: true,
				Audit: &audit.Options{Writer: &logs[p]}})
			raw[p] = perClient(func(name string) *brokertest.Raw { return nodes[p].Dial(t, name) })
			raw[p]("root").Request(&protocol.TopicCreate{Name: "orders"})
			raw[p]("root").Request(&protocol.GroupCreate{Name: "billing", Spec: protocol.GroupSpec{Topics: []string{"orders"}}})
		}

		h := perClient(func(name string) *webtest.Client { return webtest.Dial(t, nodes[overHTTPS], name) })
		k := perClient(func(name string) *kafkatest.Client { return kafkatest.Dial(t, nodes[overKafka], name) })
		send := func(op sameOperation, p int, client string) (row session.Right, denied bool) {
			switch c := calls[op.https]; {
			case p == overHTTPS && op.https != "":
				url := strings.NewReplacer("{topic}", "orders", "{group}", "billing").Replace(cmp.Or(c.Example.Path, c.Path))
				return c.Needs(), h(client).Do(c.Method, url, c.Example.Body,
					"Content-Type", cmp.Or(c.Example.ContentType, api.MediaJSON)).Status == 403
			case p == overKafka && op.kafka != nil:
				codes := kafkaCodes(kafkatest.Do[kmsg.Response](k(client), op.kafka))
				return kafkaRights[op.kafka.Key()], slices.Contains(codes, "29") || slices.Contains(codes, "30")
			}
			return rightOf(op.native.Kind()), brokertest.Code(raw[p](client).Request(op.native)) == protocol.CodeDenied
		}

		for _, op := range sameOperations(t) {
			var outcomes [3][]string
			for p, name := range []string{"native", "HTTPS", "Kafka"} {
				for _, client := range clients {
					row, denied := send(op, p, client)
					if denied == grants(row, client) && !needsOtherVerbs(op, p == overKafka) {
						t.Errorf("%v, %s: the row has the right %v, but %s is denied: %v", op.native.Kind(), name, row, client,
							denied)
					}
					outcomes[p] = append(outcomes[p], fmt.Sprintf("%s is denied: %v ", client, denied))
				}

				lines := logs[p].take()
				for i, client := range clients {
					if strings.Contains(outcomes[p][i], "true") && !strings.Contains(lines[client], "Event:denied") {
						t.Errorf("%v, %s: the denial of %s is not in the audit log", op.native.Kind(), name, client)
					}
					outcomes[p][i] += lines[client]
				}
			}

			for i, want := range outcomes[native] {
				if got := outcomes[overHTTPS][i]; got != want {
					t.Errorf("%s:\nHTTPS:  %s\nnative: %s", op.https, got, want)
				}
				if got := outcomes[overKafka][i]; got != want && op.difference == "" {
					t.Errorf("%T:\nKafka:  %s\nnative: %s", op.kafka, got, want)
				}
			}

			if op.difference != "" && slices.Equal(outcomes[overKafka], outcomes[native]) {
				t.Errorf("%q is no difference any more; remove it from docs/reference/policy.md", op.difference)
			}
		}
	})
}

// needsOtherVerbs reports whether the right in a row is not all that a request asks for.
func needsOtherVerbs(op sameOperation, overKafka bool) bool {
	if overKafka && op.kafka != nil {
		return op.kafka.Key() == int16(kmsg.OffsetCommit) || // also subscribe on the topic
			op.kafka.Key() == int16(kmsg.InitProducerID) // nothing without a transactional id
	}
	create, ok := op.native.(*protocol.TopicCreate)
	return ok && create.Auto // publish is enough
}

// TestEveryRowIsCompared keeps new requests from escaping the comparison, and docs/reference/policy.md from missing
// a difference.
func TestEveryRowIsCompared(t *testing.T) {
	compared, differences := map[string]bool{}, slices.Clone(limitDifferences)
	for _, op := range sameOperations(t) {
		compared[op.https] = true
		if op.kafka != nil {
			compared[kmsg.NameForKey(op.kafka.Key())] = true
		}
		if op.difference != "" && !slices.Contains(differences, op.difference) {
			differences = append(differences, op.difference)
		}
	}

	for _, c := range web.Calls() {
		if strings.HasPrefix(c.Path, "/v1/") && !compared[c.Name] {
			t.Errorf("add the HTTPS call %s to sameOperations", c.Name)
		}
	}

	for _, c := range kafka.Calls() {
		onlyKafka := strings.Contains(c.Key.Name(), "Txn") || c.Key == kmsg.DescribeTransactions ||
			c.Key == kmsg.DescribeProducers
		if !compared[c.Key.Name()] && !onlyKafka {
			t.Errorf("add the Kafka request %s to sameOperations", c.Key.Name())
		}
	}

	text, err := os.ReadFile("../../docs/reference/policy.md")
	if err != nil {
		t.Fatal(err)
	}

	_, table, _ := strings.Cut(string(text), "| Operation | Native and HTTPS | Kafka |\n|---|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	var listed []string
	for row := range strings.Lines(table) {
		listed = append(listed, strings.TrimSpace(strings.Split(row, "|")[1]))
	}

	slices.Sort(listed)
	slices.Sort(differences)
	if !slices.Equal(listed, differences) {
		t.Errorf("docs/reference/policy.md lists the differences\n%q, the tests show\n%q", listed, differences)
	}
}

// limitDifferences are the rows of docs/reference/policy.md that TestProtocolsHaveTheSameLimits shows.
var limitDifferences = []string{"Publish a large request", "Compress records"}

// TestProtocolsHaveTheSameLimits goes to each limit and one beyond it, in each protocol.
func TestProtocolsHaveTheSameLimits(t *testing.T) {
	l := session.DefaultLimits()
	l.RecordBytes, l.BatchBytes = 1000, 4000
	l.Topics, l.Partitions = 4, 20
	withAllPorts(t, brokertest.Options{Limits: l}, func(t *testing.T, n *brokertest.Node) {
		raw := n.Dial(t, "a")
		h := webtest.Dial(t, n, "a")
		k := kafkatest.Dial(t, n, "a")
		accepted := func(name string, want [3]bool, m protocol.Message, a webtest.Response, q kmsg.Request) {
			t.Helper()
			got := [3]bool{brokertest.Code(raw.Request(m)) == 0, a.Status == 200 && !strings.Contains(a.Body, `"error"`),
				kafkaCodes(kafkatest.Do[kmsg.Response](k, q)) == nil}
			if got != want {
				t.Errorf("%s: native, HTTPS and Kafka accept it: %v, want %v", name, got, want)
			}
		}
		publish := func(name string, want [3]bool, count int, r batch.Record) {
			t.Helper()
			converted, headers := kmsg.Record{Key: r.Key, Value: r.Body}, map[string]string{}
			for _, header := range r.Headers {
				converted.Headers = append(converted.Headers, kmsg.Header{Key: header.Name, Value: header.Value})
				headers[header.Name] = string(header.Value)
			}
			line, _ := json.Marshal(map[string]any{"key": string(r.Key), "headers": headers, "body": string(r.Body)})
			accepted(name, want, &protocol.PlainPublish{Topic: "t", Batches: []protocol.PlainBatch{
				{Count: uint32(count), Records: slices.Repeat(batch.AppendRecord(nil, &r), count)}}},
				h.Do("POST", "/v1/topics/t/records", strings.Repeat(string(line)+"\n", count), "Content-Type", api.MediaNDJSON),
				produceRequest("t", nil, slices.Repeat([]kmsg.Record{converted}, count)...))
		}
		x := func(n int) []byte { return []byte(strings.Repeat("x", n)) }
		overhead := len(batch.AppendRecord(nil, &batch.Record{Key: x(1), Body: x(500)})) - 500
		for over, ok := range []bool{true, false} {
			want := [3]bool{ok, ok, ok}
			publish("record_bytes", want, 1, batch.Record{Key: x(1), Body: x(l.RecordBytes - overhead + over)})
			publish("a large key", want, 1, batch.Record{Key: x(l.RecordBytes - overhead + over), Body: x(1)})
			publish("reserved header", want, 1, batch.Record{Headers: batch.Headers{{Name: "WaxWing-"[:7+over] + "x"}}})
		}
		large := batch.Record{Key: x(1), Body: x(900)}
		publish(limitDifferences[0], [3]bool{false, true, true}, 5, large)
		publish(limitDifferences[0], [3]bool{false, true, false}, 80, large)
		// TestCompressionBombs shows that a native batch with this ratio is refused.
		compress := func(plain []byte) []byte { return zstd.EncodeTo(nil, plain) }
		bomb := produceRequest("t", compress, slices.Repeat([]kmsg.Record{{Value: x(900)}}, 16)...)
		if codes := kafkaCodes(kafkatest.Do[kmsg.Response](k, bomb)); codes != nil {
			t.Errorf("%s: Kafka's batch is refused: %v", limitDifferences[1], codes)
		}

		create := func(name string, ok bool, partitions int) {
			t.Helper()
			accepted(name, [3]bool{ok, ok, ok},
				&protocol.TopicCreate{Name: name + ".native", Spec: protocol.TopicSpec{Partitions: uint32(partitions)}},
				h.Do("PUT", "/v1/topics/"+name+".https", fmt.Sprintf(`{"partitions":%d}`, partitions)),
				&kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{{Topic: name + ".kafka",
					NumPartitions: int32(partitions), ReplicationFactor: -1}}})
		}
		create("partitions", false, l.Partitions)
		create("within", true, 3)
		create("topics", false, 1)
	})
}

package kafka_test

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

type heartbeatRequest = kmsg.ConsumerGroupHeartbeatRequest

// consumer is a member of the consumer protocol. Its generation is its epoch.
type consumer struct {
	*member
	owned []kmsg.ConsumerGroupHeartbeatRequestTopic
}

// newConsumer connects a consumer of the group billing, whose member id is the name of its identity.
func newConsumer(t *testing.T, c *brokertest.Cluster, identity string) *consumer {
	m := connect(t, c.Nodes["n1"], identity, "billing")
	m.id = identity

	return &consumer{member: m}
}

// send sends a heartbeat, and follows the answer.
func (c *consumer) send(q *heartbeatRequest) int16 {
	a := do[*kmsg.ConsumerGroupHeartbeatResponse](c.member, q)
	if a.ErrorCode != 0 {
		return a.ErrorCode
	}

	c.id = *a.MemberID
	c.generation = a.MemberEpoch
	if a.Assignment != nil {
		c.owned = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, t := range a.Assignment.Topics {
			c.owned = append(c.owned, kmsg.ConsumerGroupHeartbeatRequestTopic(t))
		}
	}

	return 0
}

// subscribe joins the group.
func (c *consumer) subscribe(regex string, names ...string) int16 {
	q := kafkatest.JoiningHeartbeat(c.group, c.id, regex, names...)
	q.InstanceID = c.instance

	return c.send(q)
}

// beat reports the consumer's partitions. With names, it also changes the subscription.
func (c *consumer) beat(epoch int32, names ...string) int16 {
	return c.send(&heartbeatRequest{Group: c.group, MemberID: c.id, MemberEpoch: epoch, InstanceID: c.instance,
		RebalanceTimeoutMillis: -1, SubscribedTopicNames: names, Topics: c.owned})
}

// settle sends enough heartbeats for a rebalance.
func (c *consumer) settle(t *testing.T, names ...string) {
	t.Helper()
	for range 5 {
		want(t, c.beat(c.generation, names...), 0)
		time.Sleep(2 * time.Second)
	}
}

// topics finds the names of the assigned topics as clients do.
func (c *consumer) topics() string {
	q := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{}}
	for _, t := range c.owned {
		q.Topics = append(q.Topics, kmsg.MetadataRequestTopic{TopicID: t.TopicID})
	}

	var names []string
	for _, t := range kafkatest.Do[*kmsg.MetadataResponse](c.Client, q).Topics {
		names = append(names, *t.Topic)
	}

	return strings.Join(names, " ")
}

func (m *member) describeConsumers() kmsg.ConsumerGroupDescribeResponseGroup {
	q := &kmsg.ConsumerGroupDescribeRequest{Groups: []string{m.group}}
	return do[*kmsg.ConsumerGroupDescribeResponse](m, q).Groups[0]
}

func (m *member) countOfType(groupType string) int {
	q := &kmsg.ListGroupsRequest{TypesFilter: []string{groupType}}
	return len(do[*kmsg.ListGroupsResponse](m, q).Groups)
}

func TestPositionInRemovedTopicSkipsNothingInItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ops := start(t, 0, io.Discard)
		m := newConsumer(t, c, "ops")
		want(t, m.subscribe("", "orders", "secret"), 0)
		m.settle(t)
		before := m.owned

		want(t, ops.Topics().Delete(t.Context(), "orders"), nil)
		_, err := ops.Topics().Create(t.Context(), "orders", client.TopicSpec{})
		want(t, err, nil)
		want(t, m.commit("orders", 3, ""), api.UnknownTopicOrPartition)

		// While its handler is busy, a client reports nothing, or the old partitions.
		for _, report := range [][]kmsg.ConsumerGroupHeartbeatRequestTopic{nil, nil, before, nil} {
			m.owned = report
			want(t, m.beat(m.generation), 0)
			want(t, m.topics(), "secret")
		}

		want(t, m.commit("orders", 3, ""), api.UnknownTopicOrPartition)
		want(t, m.commit("secret", 3, ""), 0)
		want(t, m.offsets(), "secret=3")

		m.settle(t)
		want(t, m.topics(), "secret orders")
		want(t, m.commit("orders", 0, ""), 0)
	})
}

func TestConsumerGroupIsDescribedAndManaged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var auditLog strings.Builder
		c, _ := start(t, 0, &auditLog)
		m := newConsumer(t, c, "ops")
		want(t, m.describeConsumers().ErrorCode, api.GroupIDNotFound)

		want(t, m.subscribe("sec.*", "orders", "missing", "in/valid"), 0)
		want(t, m.topics(), "orders secret")
		want(t, m.commit("secret", 2, ""), 0)

		d := m.describeConsumers()
		want(t, d.State+" "+d.AssignorName, "Stable uniform")
		want(t, d.Epoch, m.generation)
		want(t, fmt.Sprint(d.Members[0].SubscribedTopics), "[missing orders]")
		want(t, *d.Members[0].SubscribedTopicRegex, "sec.*")
		want(t, len(d.Members[0].Assignment.TopicPartitions), 2)
		want(t, len(d.Members[0].TargetAssignment.TopicPartitions), 2)

		want(t, m.describe().State, "Dead")
		want(t, m.countOfType("Consumer"), 1)
		want(t, m.countOfType("classic"), 0)
		want(t, m.deleteOffsets("orders", "secret"), "[0 86 86]")
		want(t, m.delete(), api.NonEmptyGroup)
		want(t, m.heartbeat(), api.UnknownMemberID)

		// Each protocol waits for the other, and takes over its offsets.
		classic := connect(t, c.Nodes["n1"], "ops", "billing")
		want(t, classic.join("secret"), api.CoordinatorLoadInProgress)
		want(t, m.beat(-1), 0)
		want(t, classic.join("secret"), 0)
		want(t, classic.offsets(), "secret=2")
		want(t, m.subscribe("", "secret"), api.CoordinatorLoadInProgress)
		want(t, m.describeConsumers().ErrorCode, api.GroupIDNotFound)
		want(t, m.countOfType("classic"), 1)

		want(t, audited(c, &auditLog, "GROUP_CREATE"), "Kafka group; ")
	})
}

func TestBadHeartbeatLeavesNothingBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ops := start(t, 0, io.Discard)
		_, err := ops.Topics().Create(t.Context(), "jobs", client.TopicSpec{Queue: true})
		want(t, err, nil)
		m := newConsumer(t, c, "ops")

		for name, test := range map[string]struct {
			code  int16
			spoil func(q *heartbeatRequest)
		}{
			"no group":        {api.InvalidRequest, func(q *heartbeatRequest) { q.Group = "" }},
			"no id":           {api.InvalidRequest, func(q *heartbeatRequest) { q.MemberID = "" }},
			"long id":         {api.InvalidRequest, func(q *heartbeatRequest) { q.MemberID = strings.Repeat("x", 256) }},
			"empty instance":  {api.InvalidRequest, func(q *heartbeatRequest) { q.InstanceID = new("") }},
			"not static":      {api.InvalidRequest, func(q *heartbeatRequest) { q.MemberEpoch = -2 }},
			"low epoch":       {api.InvalidRequest, func(q *heartbeatRequest) { q.MemberEpoch = -3 }},
			"no timeout":      {api.InvalidRequest, func(q *heartbeatRequest) { q.RebalanceTimeoutMillis = -1 }},
			"null partitions": {api.InvalidRequest, func(q *heartbeatRequest) { q.Topics = nil }},
			"no subscription": {api.InvalidRequest, func(q *heartbeatRequest) { q.SubscribedTopicNames = nil }},
			"no member":       {api.UnknownMemberID, func(q *heartbeatRequest) { q.MemberEpoch = 1 }},
			"assignor":        {api.UnsupportedAssignor, func(q *heartbeatRequest) { q.ServerAssignor = new("other") }},
			"expression":      {api.InvalidRegularExpression, func(q *heartbeatRequest) { q.SubscribedTopicRegex = new("(") }},
		} {
			q := kafkatest.JoiningHeartbeat(m.group, m.id, "", "jobs")
			test.spoil(q)

			code := m.send(q)
			listed := m.list()
			if code != test.code || listed != "" {
				t.Errorf("%s: got code %d and the groups %q, want %d and none", name, code, listed, test.code)
			}
		}

		// In version 0, the broker chooses the id.
		m.version = 0
		m.id = ""
		want(t, m.subscribe("", "jobs"), 0)

		m.owned[0].Partitions = []int32{-1, 0, 1}
		m.owned = append(m.owned, kmsg.ConsumerGroupHeartbeatRequestTopic{Partitions: []int32{0}},
			kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: api.TopicID(1<<64 - 1), Partitions: []int32{0}})
		want(t, m.beat(m.generation), 0)
		want(t, m.beat(m.generation+1), api.FencedMemberEpoch)
	})
}

func TestConsumerStaysWithinItsRights(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c, ops := start(t, 0, io.Discard)
		app := newConsumer(t, c, "app")
		want(t, app.subscribe("", "secret"), api.TopicAuthorizationFailed)
		want(t, app.subscribe("", "missing"), api.TopicAuthorizationFailed)
		want(t, newConsumer(t, c, "stolen").subscribe("", "orders"), api.TopicAuthorizationFailed)

		want(t, app.subscribe(".*"), 0)
		want(t, len(app.owned), 1)
		want(t, app.beat(app.generation, "secret"), api.TopicAuthorizationFailed)

		other := newConsumer(t, c, "ops")
		want(t, other.subscribe("secret", "secret"), 0)
		other.settle(t)
		want(t, other.topics(), "secret")

		seen := kmsg.ConsumerGroupDescribeResponse{Groups: []kmsg.ConsumerGroupDescribeResponseGroup{app.describeConsumers()}}
		text := string(seen.AppendTo(nil))
		if !strings.Contains(text, "orders") || strings.Contains(text, "secret") {
			t.Errorf("app sees %q, want orders and not secret", text)
		}

		thief := newConsumer(t, c, "app")
		thief.id = other.id
		thief.generation = other.generation
		want(t, thief.commit("orders", 3, ""), api.UnknownMemberID)
		want(t, thief.beat(-1), api.UnknownMemberID)

		_, err := admin.New(ops).Policy().Apply(t.Context(), admin.PolicyChange{Expect: 1, Document: []byte(rights +
			"  - {identity: spiffe://test.example/client/ops, deny: [{verbs: [consume], topics: [secret]}]}\n")})
		want(t, err, nil)
		time.Sleep(6 * time.Second)
		want(t, other.beat(other.generation, "secret"), api.UnknownMemberID)
		want(t, other.subscribe("", "secret"), api.TopicAuthorizationFailed)
		want(t, len(other.describeConsumers().Members), 1)

		_, err = admin.New(ops).Revocations().Add(t.Context(), admin.Revocation{Identity: "spiffe://test.example/client/app"},
			admin.RevokeOptions{})
		want(t, err, nil)
		time.Sleep(6 * time.Second)
		want(t, other.describeConsumers().State, "Empty")
	})
}

func TestOlderEpochCountsOnlyForPartitionsThatStayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ops := start(t, 0, io.Discard)
		_, err := admin.New(ops).Policy().Apply(t.Context(), admin.PolicyChange{Expect: 1, Document: []byte(rights +
			"  - {identity: spiffe://test.example/client/ops, allow: [{verbs: [transact], transactional_ids: [t]}]}\n")})
		want(t, err, nil)

		m := newConsumer(t, c, "ops")
		producer := &kafkatest.Transactional{Client: m.Client, ID: "t"}
		want(t, producer.Init(), 0)

		stage := func(topic string) int16 {
			q := &kmsg.TxnOffsetCommitRequest{TransactionalID: producer.ID, ProducerID: producer.Producer,
				ProducerEpoch: producer.Epoch, Group: m.group, MemberID: m.id, Generation: m.generation,
				Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic,
					Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 2}}}}}
			return do[*kmsg.TxnOffsetCommitResponse](m.member, q).Topics[0].Partitions[0].ErrorCode
		}
		fetch := func(id string) int16 {
			asked := []kmsg.OffsetFetchRequestGroup{{Group: m.group, MemberID: &id, MemberEpoch: m.generation}}
			return do[*kmsg.OffsetFetchResponse](m.member, &kmsg.OffsetFetchRequest{Groups: asked}).Groups[0].ErrorCode
		}

		want(t, m.subscribe("", "orders", "secret"), 0)
		older := m.generation
		m.settle(t, "orders")
		want(t, m.topics(), "orders")

		m.generation++
		want(t, m.commit("orders", 1, ""), api.StaleMemberEpoch)
		want(t, stage("orders"), api.IllegalGeneration)
		want(t, fetch(m.id), api.StaleMemberEpoch)

		m.generation = older
		want(t, m.commit("secret", 1, ""), api.StaleMemberEpoch)
		want(t, stage("secret"), api.IllegalGeneration)
		want(t, m.commit("orders", 1, ""), 0)
		want(t, stage("orders"), 0)
		want(t, producer.End(true), 0)
		want(t, m.offsets(), "orders=2")
		want(t, fetch(m.id), 0)
		want(t, fetch("stranger"), api.UnknownMemberID)

		m.version = 8
		want(t, m.commit("orders", 1, ""), api.UnsupportedVersion)
	})
}

func TestManagerRemovesAStaticConsumer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := start(t, 0, io.Discard)
		m := newConsumer(t, c, "app")
		m.instance = new("host-1")
		want(t, m.subscribe("", "orders"), 0)

		second := newConsumer(t, c, "app")
		second.id = "second"
		second.instance = m.instance
		want(t, second.subscribe("", "orders"), api.UnreleasedInstanceID)

		want(t, m.beat(-2, "secret"), 0) // A denied name does not keep a member from leaving.
		want(t, m.describeConsumers().Members[0].MemberEpoch, -2)

		janitor := connect(t, c.Nodes["n1"], "janitor", "billing")
		q := &kmsg.LeaveGroupRequest{Group: m.group, Members: []kmsg.LeaveGroupRequestMember{{InstanceID: m.instance}}}
		want(t, do[*kmsg.LeaveGroupResponse](janitor, q).Members[0].ErrorCode, 0)
		want(t, janitor.delete(), 0)
	})
}

func TestSilentConsumerAndItsGroupExpire(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Memory: true,
			Change: func(o *node.Options) { o.Kafka.ConsumerSessionTimeout = 10 * time.Second }})
		m := newConsumer(t, c, "app")
		want(t, m.subscribe("", "orders"), 0)

		time.Sleep(9 * time.Second)
		want(t, m.describeConsumers().State, "Stable")

		time.Sleep(2 * time.Second)
		want(t, m.describeConsumers().State, "Empty")

		time.Sleep(2 * groupstate.KafkaEmptyGroupTTL)
		want(t, m.describeConsumers().ErrorCode, api.GroupIDNotFound)
		want(t, m.beat(m.generation), api.UnknownMemberID)
	})
}

func TestFollowerOffersTheConsumerProtocol(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, AllPorts: true, Memory: true})
		k := kafkatest.Dial(t, c.Followers()[0], "app")

		a := kafkatest.Do[*kmsg.ConsumerGroupHeartbeatResponse](k, kafkatest.JoiningHeartbeat("g", "m", ".*"))
		want(t, a.ErrorCode, api.NotCoordinator)

		features := kafkatest.Do[*kmsg.ApiVersionsResponse](k, &kmsg.ApiVersionsRequest{Version: 3}).FinalizedFeatures
		want(t, strings.Contains(fmt.Sprint(features), "group.version"), true)
	})
}

func TestQueueKeepsItsRecordsForConsumers(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, test := range map[string]struct {
		identity, regex string
		names           []string
		waits           bool // A classic member keeps the consumer out of the group.
		late            bool // The queue is created after the consumer's only heartbeat.
		kept            int64
	}{
		"name":                     {identity: "ops", names: []string{"jobs"}, kept: 1},
		"expression":               {identity: "ops", regex: "j.*", kept: 1},
		"waiting, name":            {identity: "ops", names: []string{"jobs"}, waits: true, kept: 1},
		"waiting, expression":      {identity: "ops", regex: "j.*", waits: true, kept: 1},
		"late queue":               {identity: "ops", regex: "j.*", late: true, kept: 1},
		"part of the name":         {identity: "ops", regex: "job"},
		"no right":                 {identity: "app", regex: ".*"},
		"no right on a late queue": {identity: "app", regex: ".*", late: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, ops := start(t, 0, io.Discard)
			createQueue := func() {
				_, err := ops.Topics().Create(t.Context(), "jobs", client.TopicSpec{Queue: true})
				want(t, err, nil)
				time.Sleep(15 * time.Second) // The leader attaches the groups that exist already.
			}
			if !test.late {
				createQueue()
			}

			var code int16
			if test.waits {
				want(t, connect(t, c.Nodes["n1"], "ops", "billing").join("orders"), 0)
				code = api.CoordinatorLoadInProgress
			}
			want(t, newConsumer(t, c, test.identity).subscribe(test.regex, test.names...), code)
			if test.late {
				createQueue()
			}

			// Another group finishes the record, and the consumer's session ends without a commit.
			_, err := ops.Publish(t.Context(), "jobs", client.Record{})
			want(t, err, nil)
			want(t, connect(t, c.Nodes["n1"], "ops", "other").commit("jobs", 1, ""), 0)
			time.Sleep(90 * time.Second)

			info, err := ops.Topics().Get(t.Context(), "jobs")
			want(t, err, nil)
			if info.Records != test.kept {
				t.Errorf("%s: the queue has %d records, want %d", name, info.Records, test.kept)
			}
		})
	}
}

package kafka_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
)

// console sends requests about one topic, and returns their error codes. Settings are "NAME=VALUE", or "NAME" for the
// default; += appends and -= subtracts.
type console struct {
	k        *kafkatest.Client
	topic    string
	validate bool
}

func (c console) create(partitions int32, replicas int16, settings string) int16 {
	t := kmsg.CreateTopicsRequestTopic{Topic: c.topic, NumPartitions: partitions, ReplicationFactor: replicas}
	for s := range strings.FieldsSeq(settings) {
		name, value, _ := strings.Cut(s, "=")
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	return kafkatest.Do[*kmsg.CreateTopicsResponse](c.k, &kmsg.CreateTopicsRequest{Version: 7, ValidateOnly: c.validate,
		Topics: []kmsg.CreateTopicsRequestTopic{t}}).Topics[0].ErrorCode
}

func (c console) alter(settings string) int16 {
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: c.topic}
	for s := range strings.FieldsSeq(settings) {
		name, value, set := strings.Cut(s, "=")
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: strings.TrimRight(name, "+-"), Value: &value}
		switch {
		case !set:
			config.Op = kmsg.IncrementalAlterConfigOpDelete
		case strings.HasSuffix(name, "+"):
			config.Op = kmsg.IncrementalAlterConfigOpAppend
		case strings.HasSuffix(name, "-"):
			config.Op = kmsg.IncrementalAlterConfigOpSubtract
		}

		r.Configs = append(r.Configs, config)
	}

	return kafkatest.Do[*kmsg.IncrementalAlterConfigsResponse](c.k, &kmsg.IncrementalAlterConfigsRequest{
		ValidateOnly: c.validate, Resources: []kmsg.IncrementalAlterConfigsRequestResource{r}}).Resources[0].ErrorCode
}

func (c console) grow(count int32) int16 {
	return kafkatest.Do[*kmsg.CreatePartitionsResponse](c.k, &kmsg.CreatePartitionsRequest{ValidateOnly: c.validate,
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: c.topic, Count: count}}}).Topics[0].ErrorCode
}

func (c console) remove() int16 {
	return kafkatest.Do[*kmsg.DeleteTopicsResponse](c.k,
		&kmsg.DeleteTopicsRequest{TopicNames: []string{c.topic}}).Topics[0].ErrorCode
}

// describe returns cleanup policy and retention. It asks for an invalid topic first, which must not fail the request.
func (c console) describe() string {
	a := kafkatest.Do[*kmsg.DescribeConfigsResponse](c.k, &kmsg.DescribeConfigsRequest{Version: 4,
		Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic},
			{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: c.topic,
				ConfigNames: []string{"cleanup.policy", "retention.ms"}}}})
	var values []string
	for _, config := range a.Resources[1].Configs {
		values = append(values, *config.Value)
	}
	return strings.Join(values, " ")
}

func TestLifeOfATopic(t *testing.T) {
	cluster := brokertest.StartCluster(t, brokertest.Options{AllPorts: true})
	store, _, _ := cluster.Nodes["n1"].Parts()
	k := kafkatest.Dial(t, cluster.Nodes["n1"], "a")
	c, dry := console{k, "orders", false}, console{k, "orders", true}
	var spec protocol.TopicSpec
	var described string
	want := func(got, code int16) {
		t.Helper()
		stored, _ := store.Replica.View().Topic("orders")
		if have := cmp.Or(stored, &topicstate.Topic{}).Spec; got != code || have != spec || c.describe() != described {
			t.Errorf("code %d, %+v, %q; want %d, %+v, %q", got, have, c.describe(), code, spec, described)
		}
	}
	want(console{k, "a/b", false}.create(1, 1, ""), api.InvalidTopic)
	want(c.create(0, 1, ""), api.InvalidPartitions)
	want(c.create(1, 3, ""), api.InvalidReplicationFactor)
	want(c.create(1, 1, "retention.ms=-2"), api.InvalidConfig)
	want(c.create(1, 1, "message.timestamp.type=Now"), api.InvalidConfig)
	want(dry.create(-1, -1, ""), 0)
	want(c.remove(), api.UnknownTopicOrPartition)

	spec, described = protocol.TopicSpec{Partitions: 2, MaxAge: 5 * time.Second, KafkaConfigs: "replicas=1"}, "delete 5000"
	want(c.create(2, 1, "retention.ms=5000"), 0)
	want(c.create(2, 1, "retention.ms=5000"), api.TopicAlreadyExists)
	want(c.grow(2), api.InvalidPartitions)
	want(dry.grow(3), 0)
	want(dry.alter("retention.ms=1"), 0)
	want(c.alter("retention.ms=1 unknown=1"), api.InvalidConfig)
	spec.Partitions = 3
	want(c.grow(3), 0)
	spec.MaxAge, described = 0, "delete -1"
	want(c.alter("retention.ms"), 0)
	spec.Compact = true
	spec.TombstoneAge = 24 * time.Hour
	described = "compact -1"
	want(c.alter("cleanup.policy=compact"), 0)
	want(dry.grow(4), api.PolicyViolation)
	spec, described = protocol.TopicSpec{}, ""
	want(c.remove(), 0)
}

func TestLogDirsHaveSizes(t *testing.T) {
	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true})
	if _, err := c.Native("a").Publish(t.Context(), "orders", client.Record{Body: make([]byte, 1000)}); err != nil {
		t.Fatal(err)
	}
	k := kafkatest.Dial(t, c.Nodes["n1"], "a")
	dir := kafkatest.Do[*kmsg.DescribeLogDirsResponse](k, &kmsg.DescribeLogDirsRequest{Version: 4}).Dirs[0]
	if size := dir.Topics[0].Partitions[0].Size; size < 1000 || size > 1500 || dir.TotalBytes <= 0 {
		t.Errorf("a record of 1000 bytes: %+v", dir)
	}
}

func TestConsolesLearnOfACLsVersionAndQuorum(t *testing.T) {
	withConsole(t, func(t *testing.T, c console, _ *client.Client) {
		acls := kafkatest.Do[*kmsg.DescribeACLsResponse](c.k, &kmsg.DescribeACLsRequest{Version: 3})
		created := kafkatest.Do[*kmsg.CreateACLsResponse](c.k,
			&kmsg.CreateACLsRequest{Creations: make([]kmsg.CreateACLsRequestCreation, 1)})
		deleted := kafkatest.Do[*kmsg.DeleteACLsResponse](c.k,
			&kmsg.DeleteACLsRequest{Filters: make([]kmsg.DeleteACLsRequestFilter, 1)})
		if acls.ErrorCode != api.SecurityDisabled || created.Results[0].ErrorCode != api.SecurityDisabled ||
			deleted.Results[0].ErrorCode != api.SecurityDisabled {
			t.Errorf("%+v, %+v, %+v", acls, created, deleted)
		}

		features := kafkatest.Do[*kmsg.ApiVersionsResponse](c.k, &kmsg.ApiVersionsRequest{Version: 3}).FinalizedFeatures
		if !slices.ContainsFunc(features, func(f kmsg.ApiVersionsResponseFinalizedFeature) bool {
			return f.Name == "metadata.version"
		}) {
			t.Errorf("the features have no version: %+v", features)
		}

		quorum := kafkatest.Do[*kmsg.DescribeQuorumResponse](c.k, &kmsg.DescribeQuorumRequest{
			Topics: []kmsg.DescribeQuorumRequestTopic{
				{Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)}}})
		if p := quorum.Topics[0].Partitions[0]; len(p.CurrentVoters) != 1 || p.CurrentVoters[0].ReplicaID != p.LeaderID {
			t.Errorf("the quorum of one node: %+v", p)
		}
	})
}

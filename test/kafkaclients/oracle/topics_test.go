package oracle

import (
	"fmt"
	"math"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// configs returns the options of a step as settings of a topic.
func (st step) configs() string {
	var list []string
	for name, value := range st.options {
		list = append(list, fmt.Sprintf(`{'Name':%q, 'Value':%q}`, name, value))
	}
	return `'Configs':[` + strings.Join(list, ",") + `]`
}

// create creates a topic with two partitions. Only the outcome is compared, or each script would show all defaults.
func (s *side) create(st step) {
	a := s.send(s.request(kmsg.CreateTopics, `'Topics':[{'Topic':%q, 'NumPartitions':2, 'ReplicationFactor':1, %s}]`,
		st.topic, st.configs()))
	s.note(".ErrorCode", a.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode)
	s.awaitMetadata()
}

func (s *side) delete(st step) {
	clear(s.stored)
	s.ask(s.request(kmsg.DeleteTopics, `'TimeoutMillis':60000, 'TopicNames':[%q], 'Topics':[{'Topic':%[1]q}]`, st.topic))
}

// set changes settings, and reads them back.
func (s *side) set(st step) {
	a := s.ask(s.request(kmsg.IncrementalAlterConfigs, `'Resources':[{'ResourceType':'topic', 'ResourceName':%q, %s}]`,
		st.topic, st.configs()))
	if a.(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode == 0 {
		s.settings(st)
	}
}

// settings reads those that the options name, or all.
func (s *side) settings(st step) {
	asked := kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: st.topic}
	for name := range st.options {
		asked.ConfigNames = append(asked.ConfigNames, name)
	}
	s.ask(&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{asked}})
}

func (s *side) trim(st step) {
	s.ask(s.request(kmsg.DeleteRecords, `'TimeoutMillis':60000, 'Topics':[{'Topic':%q,
		'Partitions':[{'Partition':%d, 'Offset':%d}]}]`, st.topic, st.partition, st.number("to", -1)))
}

func (st step) isolation() (int, kgo.IsolationLevel) {
	if st.has("committed") {
		return 1, kgo.ReadCommitted()
	}
	return 0, kgo.ReadUncommitted()
}

// fetch notes what franz-go would hand to its program, and where it would go on.
func (s *side) fetch(st step) {
	level, isolation := st.isolation()
	from := st.number("from", 0)
	a := s.ask(s.request(kmsg.Fetch, `'ReplicaID':-1, 'IsolationLevel':%d, 'Topics':[{'Topic':%q, 'Partitions':[{
		'Partition':%d, 'FetchOffset':%d, 'CurrentLeaderEpoch':%d, 'LastFetchedEpoch':-1, 'LogStartOffset':-1,
		'PartitionMaxBytes':1000000, 'HighWatermark':%d}]}]`, level, st.topic, st.partition, from, st.number("epoch", -1),
		int64(math.MaxInt64)))

	got, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: int64(from), IsolationLevel: isolation},
		&a.(*kmsg.FetchResponse).Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
	var values []string
	for _, r := range got.Records {
		values = append(values, fmt.Sprintf("%d:%.8s", r.Offset, r.Value))
		stamp := fmt.Sprint(r.Timestamp.UnixMilli() - startMs)
		if r.Attrs.TimestampType() == 1 {
			stamp = "appended"
		}
		s.answer[fmt.Sprint(".Record", r.Offset)] = fmt.Sprintf("%#v %t %d %#v %s", r.Key, r.Value == nil, len(r.Value),
			r.Headers, stamp)
	}

	s.answer[".Records"], s.answer[".Next"], s.answer[".Err"] = fmt.Sprint(values), fmt.Sprint(next), fmt.Sprint(got.Err)
}

// list finds the offset for the time of a record, or for one of Kafka's negative times.
func (s *side) list(st step) { s.ask(s.listRequest(st)) }

func (s *side) listRequest(st step) kmsg.Request {
	level, _ := st.isolation()
	ms := int64(st.number("time", -1))
	if ms >= 0 {
		ms += startMs
	}
	return s.request(kmsg.ListOffsets, `'ReplicaID':-1, 'IsolationLevel':%d, 'Topics':[{'Topic':%q, 'Partitions':[{
		'Partition':%d, 'CurrentLeaderEpoch':-1, 'Timestamp':%d}]}]`, level, st.topic, st.partition, ms)
}

func (s *side) describeProducers(st step) {
	s.ask(s.request(kmsg.DescribeProducers, `'Topics':[{'Topic':%q, 'Partitions':[%d]}]`, st.topic, st.partition))
}

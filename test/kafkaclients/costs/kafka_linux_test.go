package costs

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// kafkaClient is franz-go with its default settings.
type kafkaClient struct {
	*site
	shared *kgo.Client // A consumer needs a client of its own.
}

func kafkaFrontEnd(s *site) frontEnd {
	c := &kafkaClient{site: s}
	c.shared = c.connect()
	s.b.Cleanup(c.shared.Close)

	return frontEnd{name: "kafka", cpuTime: s.ownTime, operations: map[string]operation{
		"publish":        c.publish,
		"publish-singly": c.publishSingly,
		"read":           func(_ *site, name string, items int) { c.read(items, kgo.ConsumeTopics(name)) },
		"read-pattern": func(_ *site, name string, items int) {
			c.read(items, kgo.ConsumeTopics("^"+name+`\.`), kgo.ConsumeRegex())
		},
		"consume": func(_ *site, name string, items int) {
			c.read(items, kgo.ConsumeTopics(name), kgo.ConsumerGroup(name+".kafka"))
		},
		"alter-topic":   c.alterTopic,
		"delete-topics": c.deleteTopics,
	}}
}

func (c *kafkaClient) connect(options ...kgo.Opt) *kgo.Client {
	options = append(options, kgo.SeedBrokers(c.Process("n1").Ready.Kafka), kgo.DialTLSConfig(c.TLS(identity)))
	k, err := kgo.NewClient(options...)
	c.must(err)
	return k
}

func (c *kafkaClient) publish(_ *site, name string, items int) {
	records := make([]*kgo.Record, items)
	for i := range records {
		records[i] = &kgo.Record{Topic: name, Value: bodies[i]}
	}
	c.must(c.shared.ProduceSync(c.b.Context(), records...).FirstErr())
	c.shared.PurgeTopicsFromClient(name)
}

func (c *kafkaClient) publishSingly(_ *site, name string, items int) {
	for _, body := range bodies[:items] {
		c.must(c.shared.ProduceSync(c.b.Context(), &kgo.Record{Topic: name, Value: body}).FirstErr())
	}
	c.shared.PurgeTopicsFromClient(name)
}

func (c *kafkaClient) read(items int, options ...kgo.Opt) {
	consumer := c.connect(options...)
	defer consumer.Close()

	for items > 0 {
		fetches := consumer.PollFetches(c.b.Context())
		c.must(fetches.Err())
		items -= fetches.NumRecords()
	}

	if consumer.OptValue(kgo.ConsumerGroup) != "" {
		c.must(consumer.CommitUncommittedOffsets(c.b.Context()))
	}
}

func (c *kafkaClient) alterTopic(_ *site, name string, items int) {
	const hourMs = 3_600_000
	for i := range items {
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: "retention.ms",
			Value: new(fmt.Sprint((i + 1) * hourMs))}
		request := kmsg.NewPtrIncrementalAlterConfigsRequest()
		request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: name, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{config}}}

		response, err := request.RequestWith(c.b.Context(), c.shared)
		c.must(err)
		c.must(kerr.ErrorForCode(response.Resources[0].ErrorCode))
	}
}

func (c *kafkaClient) deleteTopics(_ *site, name string, items int) {
	for i := range items {
		request := kmsg.NewPtrDeleteTopicsRequest()
		request.TopicNames = []string{topicOf(name, i)}
		request.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &request.TopicNames[0]}}

		response, err := request.RequestWith(c.b.Context(), c.shared)
		c.must(err)
		c.must(kerr.ErrorForCode(response.Topics[0].ErrorCode))
	}
}

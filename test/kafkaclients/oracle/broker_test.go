package oracle

import (
	"crypto/tls"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// broker is a cluster of one node.
type broker struct {
	address string
	tls     *tls.Config
	files   launch.Files // of a client
	id      int32
	// lags is true for Kafka, which answers some requests before they have their effect, and asks for others again.
	lags bool

	// verifying keeps Kafka from verifying the transactions of several sequences together. It would choose the error
	// codes of all by the version of the first request.
	verifying sync.Mutex

	mu    sync.Mutex
	ticks int // Guarded by mu. See awaitMetadata.
}

func startWaxwing(t *testing.T) *broker {
	const policy = `bindings:
  - identity: spiffe://test.example/client/a
    allow:
      - {verbs: [publish, subscribe, manage], topics: [">"]}
      - {verbs: [consume], topics: [">"], groups: [">"]}
      - {verbs: [transact], transactional_ids: [">"]}
`
	c := processtest.Start(t, processtest.Options{Nodes: 1, Kafka: true, Binary: processtest.Build(t),
		Policy: []byte(policy), Settings: map[string]string{"kafka.consumer_session_timeout": "10m"}})
	return &broker{address: c.KafkaAddresses()[0], tls: c.TLS("a"), files: c.ClientFiles("a")}
}

func startKafka(t *testing.T) *broker {
	if err := apachekafka.Need(); err != nil {
		t.Skip(err)
	}

	c := processtest.New(t, processtest.Options{Nodes: 1}) // for its CA and its ports
	node := c.Address(c.IDs[0])
	processes, err := apachekafka.Start(t.Context(), apachekafka.Options{Site: c.Site, Nodes: []launch.Node{node},
		JVM: apachekafka.QuickJVM, Settings: map[string]string{
			// As in Waxwing.
			"auto.create.topics.enable":        "false",
			"group.initial.rebalance.delay.ms": "0",
			"transaction.max.timeout.ms":       "3600000",
			// A heartbeat that changes the group computes the assignment, also as in Waxwing.
			"group.consumer.assignment.interval.ms":  "0",
			"group.consumer.assignor.offload.enable": "false",
			// No session ends on a slow machine. That includes the broker's own, with its controller.
			"broker.session.timeout.ms":             "600000",
			"group.consumer.session.timeout.ms":     "600000",
			"group.consumer.max.session.timeout.ms": "600000",
			// For speed. awaitCoordinator also needs all groups in one partition.
			"offsets.topic.num.partitions":                                "1",
			"transaction.state.log.num.partitions":                        "1",
			"transaction.abort.timed.out.transaction.cleanup.interval.ms": "200",
		}})

	for _, p := range processes {
		t.Cleanup(p.Kill)
	}

	must(t, err)
	return &broker{address: node.Client, tls: c.TLS("a"), files: c.ClientFiles("a"), lags: true}
}

// commonVersions returns the versions that both brokers have, and prepares them for sequences.
func commonVersions(t *testing.T, brokers ...*broker) map[int16][2]int16 {
	versions := map[int16][2]int16{int16(kmsg.Produce): {3, versionLast}} // both list earlier ones, and refuse them
	for _, b := range brokers {
		s := newSide(t, b, versions, 0, "")
		for _, k := range s.send(&kmsg.ApiVersionsRequest{}).(*kmsg.ApiVersionsResponse).ApiKeys {
			v, ok := versions[k.ApiKey]
			if !ok {
				v[1] = k.MaxVersion
			}
			versions[k.ApiKey] = [2]int16{max(v[0], k.MinVersion), min(v[1], k.MaxVersion)}
		}

		s.version = 4
		b.id = s.send(&kmsg.MetadataRequest{}).(*kmsg.MetadataResponse).Brokers[0].NodeID
		if b.lags {
			s.prepareKafka()
		}
	}

	return versions
}

package clients

import (
	"context"
	"errors"
	"testing"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// readEveryPartition puts a record into each partition of a new topic, and reads them with one reader of kafka-go,
// which opens a connection for each partition. It returns the reader's first error.
func readEveryPartition(t *testing.T, partitions uint32, settings map[string]string) error {
	cluster := processtest.Start(t, processtest.Options{Nodes: 1, Kafka: true, Binary: processtest.Build(t),
		Settings: settings})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()

	native := cluster.Dial(t, cluster.ClientOptions(nativeName, 0))
	if _, err := native.Topics().Create(ctx, "wide", client.TopicSpec{Partitions: partitions}); err != nil {
		t.Fatal(err)
	}
	for p := range partitions {
		if _, err := native.Publish(ctx, "wide", client.Record{}, client.ToPartition(p)); err != nil {
			t.Fatal(err)
		}
	}

	reader := kafkago.NewReader(kafkago.ReaderConfig{Brokers: cluster.KafkaAddresses(), GroupID: "readers",
		Topic: "wide", Dialer: &kafkago.Dialer{TLS: cluster.TLS("reader")}})
	defer reader.Close()

	for read := map[int]bool{}; len(read) < int(partitions); {
		message, err := reader.FetchMessage(ctx)
		if err != nil {
			return err
		}
		read[message.Partition] = true
	}

	return nil
}

func TestKafkaGoReadsManyPartitions(t *testing.T) {
	suite.Need(t, suite.Nightly)
	if err := readEveryPartition(t, 1_100, map[string]string{"node.memory_bytes": "1GiB"}); err != nil {
		t.Error(err)
	}
}

func TestKafkaGoReportsTheConnectionLimit(t *testing.T) {
	suite.Need(t, suite.Full)
	err := readEveryPartition(t, 20, map[string]string{"limits.connections_per_identity": "10"})
	if !errors.Is(err, kafkago.PolicyViolation) {
		t.Errorf("got %v, want %v", err, kafkago.PolicyViolation)
	}
}

package clients

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// A kafka-go reader opens one connection for each partition, and leaves each response in its socket until the program
// has handled the records. Another consumer with the same identity must get its records meanwhile.
func TestSlowKafkaGoReaderDelaysOnlyItself(t *testing.T) {
	suite.Need(t, suite.Full)
	const partitions, recordsEach, rounds = 16, 5000, 5
	cluster := processtest.Start(t, processtest.Options{Nodes: 1, Kafka: true, Binary: processtest.Build(t),
		Settings: map[string]string{"node.memory_bytes": "1GiB"}})
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	topics := cluster.Dial(t, cluster.ClientOptions("admin", 0)).Topics()
	for name, count := range map[string]uint32{"backlog": partitions, "other": 1} {
		_, err := topics.Create(t.Context(), name, client.TopicSpec{Partitions: count})
		check(err)
	}

	config := cluster.TLS("app")
	writer := &kafka.Writer{Addr: kafka.TCP(cluster.KafkaAddresses()...), Transport: &kafka.Transport{TLS: config},
		Compression: kafka.Lz4, RequiredAcks: kafka.RequireAll}
	defer writer.Close()

	backlog := make([]kafka.Message, partitions*recordsEach)
	for i := range backlog {
		value := fmt.Appendf(nil, `{"id":%d,"items":[%s{}]}`, i, strings.Repeat(`{"sku":"A-1","count":2},`, 40))
		backlog[i] = kafka.Message{Topic: "backlog", Value: value}
	}
	check(writer.WriteMessages(t.Context(), backlog...))

	reader := kafka.ReaderConfig{Brokers: cluster.KafkaAddresses(), Dialer: &kafka.Dialer{TLS: config}, MaxBytes: 10e6,
		Topic: "backlog", GroupID: "slow"}
	slow := kafka.NewReader(reader)
	defer slow.Close()

	reader.Topic = "other"
	reader.GroupID = ""
	other := kafka.NewReader(reader)
	defer other.Close()

	handled := time.Tick(time.Second / 20)
	for round := range rounds {
		for range 20 {
			_, err := slow.FetchMessage(t.Context())
			check(err)
			<-handled
		}

		// After 94 s the broker would disconnect a reader that has left 4 MiB unread, which makes room.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		check(writer.WriteMessages(ctx, kafka.Message{Topic: "other", Value: []byte("{}")}))
		if _, err := other.FetchMessage(ctx); err != nil {
			t.Fatalf("the other consumer did not get record %d: %v", round, err)
		}
	}
}

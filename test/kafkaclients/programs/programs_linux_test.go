package programs

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
)

var firstNumber = regexp.MustCompile(`^(\d+)`)

// TestStreamsCountsExactlyOnce also requires that the counts in RocksDB survive kill -9.
func TestStreamsCountsExactlyOnce(t *testing.T) {
	r := newRun(t, "streams", "kafka.md#Kafka Streams", map[string]string{"kafka.publisher_header": "true"})
	r.configure("kafka.md#Java", "ssl.keystore.location=counter.pem")
	r.create("orders", "counts")
	r.follow(firstNumber, "counts")
	start := func() { r.java("Counter", "application.properties") }
	start()
	outputs := r.survive(r.kill, start)
	slices.SortFunc(outputs, func(a, b *client.Message) int { return int(a.Offset - b.Offset) })
	counts := map[string]int{}

	for _, m := range outputs {
		counts[string(m.Key)]++
		if want := fmt.Sprintf("%s %d", firstNumber.Find(m.Body), counts[string(m.Key)]); string(m.Body) != want {
			t.Fatalf("got the order and count %s, want %s", m.Body, want)
		}
	}

	if stores, _ := filepath.Glob(r.cluster.File("state/counter/*/rocksdb")); len(stores) == 0 {
		t.Error("Streams has no store in RocksDB")
	}
}

func TestSpringWritesInvoicesAndDeadLettersExactlyOnce(t *testing.T) {
	const section = "kafka.md#Spring for Apache Kafka"
	r := newRun(t, "spring", section, nil)
	r.configure(section, "spring.kafka.consumer.properties.session.timeout.ms=10000", "logging.level.root=warn",
		"logging.file.name=/dev/stderr")
	r.create("orders", "invoices", "orders-dlt")
	r.follow(firstNumber, "invoices", "orders-dlt")
	start := func() { r.java("billing.Billing") }
	start()

	for number, m := range r.survive(r.kill, start) {
		hasTrace := slices.ContainsFunc(m.Headers, func(h client.Header) bool {
			return h.Name == "kafka_dlt-exception-stacktrace" && len(h.Value) > 64<<10
		})
		if fails := number%25 == 0; (m.Topic == "orders-dlt") != fails || hasTrace != fails {
			t.Fatalf("order %d is in %s, with a large stack trace: %v; want a dead letter: %v", number, m.Topic, hasTrace, fails)
		}
	}
}

// TestFlinkResumesFromASavepoint would see every order twice if the job began again.
func TestFlinkResumesFromASavepoint(t *testing.T) {
	r := newRun(t, "flink", "kafka.md#Apache Flink", nil)
	r.configure("kafka.md#Java", "ssl.keystore.location=copier.pem")
	r.create("orders", "copies")
	r.follow(firstNumber, "copies")
	start := func() { r.java("Copier", "application.properties") }
	start()

	r.survive(func() {
		r.must(os.WriteFile(r.cluster.File("stop"), nil, 0o600))
		select {
		case <-r.program.Done():
			r.must(r.program.Wait())
		case <-r.ctx.Done():
			t.Fatal("the job did not stop")
		}
	}, start)
}

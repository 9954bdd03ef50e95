package rates

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

const (
	spreadTopic      = "orders"
	spreadPartitions = 30 // Three and five nodes both get equal shares.
	spreadRecords    = 900_000
	spreadReaders    = 3
	coresPerNode     = 0.15
)

// cappedCluster is one contender of BenchmarkSpreadReads.
type cappedCluster struct {
	name   string
	nodes  int
	spread bool
	zones  bool // Each node and each reader has a zone of its own.

	cluster *processtest.Cluster
	rates   []float64 // records a second, of all readers together
}

// BenchmarkSpreadReads lets the same consumers read the same records from clusters of several sizes, in turn. Each
// node has the same small share of a core, so the nodes are the limit even on a small machine. It reports each median
// rate as a multiple of that of a single node.
func BenchmarkSpreadReads(b *testing.B) {
	contenders := []*cappedCluster{
		{name: "1-node", nodes: 1},
		{name: "3-default", nodes: 3},
		{name: "3-zones", nodes: 3, zones: true},
		{name: "3-spread", nodes: 3, spread: true},
		{name: "5-spread", nodes: 5, spread: true},
	}

	binary := processtest.Build(b)
	for _, c := range contenders {
		c.start(b, binary)
	}

	for b.Loop() {
		for _, c := range contenders {
			c.rates = append(c.rates, c.readAll(b))
		}
	}

	for _, c := range contenders {
		b.Logf("%-9s %8.0f records/s; rounds: %.0f", c.name, median(c.rates), c.rates)
		b.ReportMetric(median(c.rates)/median(contenders[0].rates), c.name)
	}
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// start starts the nodes, fills the topic, and then caps the nodes.
func (c *cappedCluster) start(b *testing.B, binary string) {
	hosts := make([]*processtest.Host, c.nodes)
	for i := range hosts {
		hosts[i] = processtest.NewHost(b)
	}

	c.cluster = processtest.New(b, processtest.Options{Nodes: c.nodes, Kafka: true, Binary: binary,
		Settings: map[string]string{"kafka.spread_reads": fmt.Sprint(c.spread)}})
	for i, id := range c.cluster.IDs {
		c.cluster.SpawnWith(id, launch.Options{Under: hosts[i].Under(), Env: []string{"WAXWING_NODE_ZONE=" + c.zone(i)}})
	}
	c.cluster.Await(c.cluster.IDs...)

	c.fill(b)
	c.readAll(b) // This warms the caches.

	for i, id := range c.cluster.IDs {
		heal, err := hosts[i].LimitCPU(c.cluster.Process(id).PID(), coresPerNode)
		must(b, err)
		b.Cleanup(func() { must(b, heal()) })
	}
}

func (c *cappedCluster) zone(number int) string {
	if !c.zones {
		return ""
	}
	return fmt.Sprint("zone-", number)
}

func (c *cappedCluster) connect(b *testing.B, options ...kgo.Opt) *kgo.Client {
	options = append(options, kgo.SeedBrokers(c.cluster.KafkaAddresses()...), kgo.DialTLSConfig(c.cluster.TLS("kafka")))
	k, err := kgo.NewClient(options...)
	must(b, err)
	return k
}

func (c *cappedCluster) fill(b *testing.B) {
	native := c.cluster.Dial(b, c.cluster.ClientOptions("native", 0))
	_, err := native.Topics().Create(b.Context(), spreadTopic, client.TopicSpec{Partitions: spreadPartitions})
	must(b, err)

	k := c.connect(b, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	defer k.Close()

	// Each partition gets this many records in a row, so that the batches are alike in all clusters.
	const run = 500

	all := kgo.AbortingFirstErrPromise(k)
	for i := range spreadRecords {
		var body []byte
		for len(body) < recordBytes {
			body = jsonBody(body)
		}

		record := &kgo.Record{Topic: spreadTopic, Partition: int32(i / run % spreadPartitions), Value: body[:recordBytes]}
		k.Produce(b.Context(), record, all.Promise())
	}
	must(b, all.Err())
}

// readAll lets new consumers read the whole topic at the same time, and returns their records a second.
func (c *cappedCluster) readAll(b *testing.B) float64 {
	began := time.Now()

	var readers sync.WaitGroup
	errs := make([]error, spreadReaders)
	for i := range spreadReaders {
		k := c.connect(b, kgo.ConsumeTopics(spreadTopic), kgo.Rack(c.zone(i)))
		defer k.Close()

		readers.Go(func() {
			for read := 0; read < spreadRecords && errs[i] == nil; {
				fetches := k.PollFetches(b.Context())
				errs[i] = fetches.Err()
				read += fetches.NumRecords()
			}
		})
	}

	readers.Wait()
	must(b, errors.Join(errs...))
	return spreadReaders * spreadRecords / time.Since(began).Seconds()
}

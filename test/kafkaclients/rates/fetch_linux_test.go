package rates

import (
	"flag"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

var otherBinary = flag.String("other", "", "a waxwing binary with which BenchmarkFetch compares this checkout")

const backlogRecords = 1_500_000

// backlog describes the records that BenchmarkFetch reads.
type backlog struct {
	name       string
	partitions uint32
	codec      kgo.CompressionCodec
	grow       func([]byte) []byte
}

// BenchmarkFetch lets franz-go read the same stored records from one broker in each round. With -other, a broker of
// that binary takes turns with it, and each ratio is this checkout's figure over the other's in the same round.
func BenchmarkFetch(b *testing.B) {
	binaries := []string{processtest.Build(b)}
	if *otherBinary != "" {
		binaries = append(binaries, *otherBinary)
	}

	for _, l := range []backlog{
		{"plain", 1, kgo.NoCompression(), randomBody},
		{"partitions", 100, kgo.NoCompression(), randomBody},
		{"zstd", 1, kgo.ZstdCompression(), jsonBody},
	} {
		b.Run(l.name, func(b *testing.B) { l.compare(b, binaries) })
	}
}

// compare gives the backlog to a broker of each binary, and reads from them in turn.
func (l backlog) compare(b *testing.B, binaries []string) {
	var brokers []*processtest.Cluster
	for _, binary := range binaries {
		broker := processtest.Start(b, processtest.Options{Nodes: 1, Kafka: true, Binary: binary})
		l.write(b, broker)
		l.read(b, broker) // The first read also pays for mapping the files.
		brokers = append(brokers, broker)
	}

	figures := map[string][]float64{}
	for b.Loop() {
		ours := l.read(b, brokers[0])
		for unit, value := range ours {
			figures[unit] = append(figures[unit], value)
		}

		for _, other := range brokers[1:] {
			for unit, value := range l.read(b, other) {
				figures[unit+"-ratio"] = append(figures[unit+"-ratio"], ours[unit]/value)
			}
		}
	}

	for unit, values := range figures {
		slices.Sort(values)
		b.ReportMetric(values[len(values)/2], unit)
		b.Logf("%s: %.2f to %.2f", unit, values[0], values[len(values)-1])
	}
}

// write creates the topic, and fills its partitions evenly.
func (l backlog) write(b *testing.B, broker *processtest.Cluster) {
	native := broker.Dial(b, broker.ClientOptions("native", 0))
	_, err := native.Topics().Create(b.Context(), l.name, client.TopicSpec{Partitions: l.partitions})
	must(b, err)

	k := connect(b, broker, kgo.DefaultProduceTopic(l.name), kgo.ProducerBatchCompression(l.codec),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.MaxBufferedRecords(65_536))
	defer k.Close()

	bodies := makeBodies(l.grow)
	all := kgo.AbortingFirstErrPromise(k)
	for i := range backlogRecords {
		k.Produce(b.Context(), kgo.SliceRecord(bodies[i%len(bodies)]), all.Promise())
	}
	must(b, all.Err())
}

// read reads the whole topic, and returns the rate and the CPU times by their units.
func (l backlog) read(b *testing.B, broker *processtest.Cluster) map[string]float64 {
	k := connect(b, broker, kgo.ConsumeTopics(l.name))
	defer k.Close()

	pid := broker.Processes()[broker.IDs[0]].PID()
	brokerCPU := cpuSeconds(pid)
	ownCPU := cpuSeconds(os.Getpid())
	began := time.Now()

	for n := 0; n < backlogRecords; {
		fetches := k.PollFetches(b.Context())
		must(b, fetches.Err())
		n += fetches.NumRecords()
	}

	return map[string]float64{
		"records/s":        backlogRecords / time.Since(began).Seconds(),
		"broker-ns/record": (cpuSeconds(pid) - brokerCPU) * 1e9 / backlogRecords,
		"client-ns/record": (cpuSeconds(os.Getpid()) - ownCPU) * 1e9 / backlogRecords,
	}
}

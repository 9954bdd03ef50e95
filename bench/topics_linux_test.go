package bench_test

import (
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

const manyTopics = 10_000

// The warm-up creates the topics, and lets the heaps grow to their size under load, for which it fills a segment. The
// runs with new topics are so short that sealing this segment would cover them all, so their warm-up ends before.
const (
	warmUpRecords    = 1_000_000
	warmUpRecordsNew = 400_000
)

var (
	topicsRecords = flag.Int("records", 2_000_000, "records in each run of BenchmarkTopics; a million fill a segment")
	inFlight      = flag.Int("inflight", 16_384, "unacknowledged records of each connection in BenchmarkTopics")
	visits        = flag.String("visits", "shuffled", "which topics each connection of BenchmarkTopics visits: "+
		"shuffled (all, in an order of its own), same (all, in the same order) or own (an equal share)")
)

// BenchmarkTopics compares publishing to 10,000 topics with publishing to one. Each case starts three broker processes
// of its own. Records have 256 random bytes. Every connection visits topics in turn, as -visits says. "new"
// publishes one record to each of 10,000 topics that do not exist yet; limits.topics allows four runs. "ratio" is the
// median rate, divided by that of one topic with as many connections. The records are read back afterwards.
func BenchmarkTopics(b *testing.B) {
	single := map[int]float64{} // by connections
	for _, c := range []struct {
		name                   string
		conns, topics, records int
	}{
		{"1-conn-1-topic", 1, 1, *topicsRecords},
		{"1-conn-10000-topics", 1, manyTopics, *topicsRecords},
		{"1-conn-10000-new", 1, manyTopics, manyTopics},
		{"8-conns-1-topic", 8, 1, *topicsRecords},
		{"8-conns-10000-topics", 8, manyTopics, *topicsRecords},
	} {
		b.Run(c.name, func(b *testing.B) {
			rate := measureTopics(b, c.conns, c.topics, c.records)
			if c.topics == 1 {
				single[c.conns] = rate
			} else if single[c.conns] > 0 {
				b.ReportMetric(rate/single[c.conns], "ratio")
			}
		})
	}
}

// measureTopics returns the median rate. If there is one record for each topic, every run has new topics.
func measureTopics(b *testing.B, conns, topics, records int) float64 {
	s := &replicated{threeNodes: startThreeNodes(b, 16<<10)}
	s.lead = s.leader()
	clients := make([]*client.Client, conns)
	for i := range clients {
		clients[i] = s.dialLeader(b)
	}

	load := s.newTopicLoad(clients, topics)
	if records == topics {
		s.newTopicLoad(clients, 1).publish(b, warmUpRecordsNew)
	} else {
		load.publish(b, warmUpRecords)
	}

	var rates, cpus []float64
	for b.Loop() {
		if records == topics {
			load = s.newTopicLoad(clients, topics)
		}
		used, begin := s.cpuSeconds(b), time.Now()
		load.publish(b, records)
		rates = append(rates, float64(records)/time.Since(begin).Seconds())
		cpus = append(cpus, (s.cpuSeconds(b)-used)/float64(records)*1e6)
	}

	b.Logf("records/s %.0f", rates)
	load.verify(b)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(rates), "records/s")
	b.ReportMetric(median(cpus), "cpu-s/million")
	return median(rates)
}

// randomBodies is made once, so that no measurement includes the collection of its garbage.
var randomBodies = sync.OnceValue(func() []byte {
	b := make([]byte, 8<<20)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
})

// topicLoad publishes to a set of topics. A body begins with the number of its connection and its own number there.
type topicLoad struct {
	clients []*client.Client
	prefix  string
	names   [][]string // for each connection, in the order of its visits
	sent    int        // by each connection
}

func (r *replicated) newTopicLoad(clients []*client.Client, topics int) *topicLoad {
	r.topics++
	l := &topicLoad{clients: clients, prefix: fmt.Sprintf("bench.%d.", r.topics)}
	for conn := range clients {
		var names []string
		for _, i := range visitOrder(r.b, conn, len(clients), topics) {
			names = append(names, fmt.Sprint(l.prefix, i))
		}
		l.names = append(l.names, names)
	}
	return l
}

// visitOrder returns the numbers of a connection's topics, in the order of its visits.
func visitOrder(b *testing.B, conn, conns, topics int) []int {
	order := rand.Perm(topics)
	switch *visits {
	case "shuffled":
	case "same":
		slices.Sort(order)
	case "own":
		order = slices.DeleteFunc(order, func(i int) bool { return topics > 1 && i%conns != conn })
	default:
		b.Fatalf("-visits is %q; use shuffled, same or own", *visits)
	}
	return order
}

// publish returns when all records are acknowledged.
func (l *topicLoad) publish(b *testing.B, records int) {
	var publishing sync.WaitGroup
	for conn := range l.clients {
		publishing.Go(func() { l.publishOver(b, conn, records/len(l.clients)) })
	}
	publishing.Wait()
	if b.Failed() {
		b.FailNow()
	}
	l.sent += records / len(l.clients)
}

func (l *topicLoad) publishOver(b *testing.B, conn, records int) {
	ctx := b.Context()
	names := l.names[conn]
	random := randomBodies()
	flying, body := make([]*client.Future, *inFlight), make([]byte, recordBytes)
	for i := range records + len(flying) {
		f := &flying[i%len(flying)]
		if *f != nil {
			if _, err := (*f).Wait(ctx); err != nil {
				b.Error(err)
				return
			}
		}

		if i < records {
			n := l.sent + i
			copy(body, random[n%(len(random)/recordBytes)*recordBytes:])
			body[0] = byte(conn)
			binary.BigEndian.PutUint32(body[1:], uint32(n))
			*f = l.clients[conn].PublishAsync(ctx, names[n%len(names)], client.Record{Body: body})
		}
	}
}

// verify checks that every record is in its topic, once and in order.
func (l *topicLoad) verify(b *testing.B) {
	sub, err := l.clients[0].Subscribe(b.Context(), client.SubscribeOptions{Topics: []string{l.prefix + "*"},
		From: client.Earliest(), StopAtEnd: true})
	if err != nil {
		b.Fatal(err)
	}
	defer sub.Close()

	topics := len(l.names[0])
	counts := make([]int, len(l.clients)*topics)
	for read := 0; ; read++ {
		m, err := sub.Next(b.Context())
		if err == io.EOF && read == l.sent*len(l.clients) {
			return
		} else if err != nil {
			b.Fatalf("after %d of %d records: %v", read, l.sent*len(l.clients), err)
		}

		conn, n := int(m.Body[0]), int(binary.BigEndian.Uint32(m.Body[1:]))
		visit := &counts[conn*topics+n%topics]
		if m.Topic != l.names[conn][n%topics] || n/topics != *visit {
			b.Fatalf("record %d of connection %d is number %d in %s", n, conn, *visit, m.Topic)
		}
		*visit++
	}
}

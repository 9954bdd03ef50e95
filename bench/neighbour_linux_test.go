package bench_test

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

var quota = flag.String("quota", "10MiB/s", "the publish quota of the flood in BenchmarkNoisyNeighbour, or unlimited")

// BenchmarkNoisyNeighbour measures the p99 from publisher to subscriber at 1,000 records per second, on three broker
// processes. An operation is ten seconds alone, and ten seconds while another identity with a quota floods every node.
// It reports the medians of both, their ratio, and what the flood has achieved. Run it with -benchtime 5x or more.
func BenchmarkNoisyNeighbour(b *testing.B) {
	const phase = 10 * time.Second
	s := &replicated{threeNodes: startThreeNodes(b, 4096)}
	s.lead = s.leader()
	publisher, reader := s.dialLeader(b), s.dialLeader(b)
	now, err := admin.New(publisher).Policy().Get(b.Context())
	if err != nil {
		b.Fatal(err)
	}

	document := fmt.Appendf(nil, "%s\nquotas: [{identity: spiffe://%s/client/noisy, publish: %s}]\n", now.Document,
		s.Authority.TrustDomain, *quota)
	if _, err := admin.New(publisher).Policy().Apply(b.Context(), admin.PolicyChange{Document: document,
		Expect: now.Version}); err != nil {
		b.Fatal(err)
	}

	var alone, flooded, rates []float64
	for b.Loop() {
		alone = append(alone, ms(at(s.steadyWaits(b, publisher, reader, phase), 0.99)))
		name := s.newTopic(b, publisher)
		stop := s.flood(b, name)
		tick.Pause(b.Context(), time.Second) // until its windows are full
		records := func() float64 {
			info, err := publisher.Topics().Get(b.Context(), name)
			if err != nil {
				b.Fatal(err)
			}
			return float64(info.Offsets[0].Next)
		}

		before, began := records(), time.Now()
		flooded = append(flooded, ms(at(s.steadyWaits(b, publisher, reader, phase), 0.99)))
		rates = append(rates, (records()-before)*floodRecordBytes/(1<<20)/time.Since(began).Seconds())
		stop()
	}

	b.Logf("p99 alone %.2f ms, flooded %.2f ms, flood %.2f MiB/s", alone, flooded, rates)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(alone), "p99-ms-alone")
	b.ReportMetric(median(flooded), "p99-ms-flooded")
	b.ReportMetric(median(flooded)/median(alone), "ratio")
	b.ReportMetric(median(rates), "flood-MiB/s")
}

const floodRecordBytes = 1 << 10

// flood publishes on every node as fast as it is allowed to. No record may fail.
func (r *replicated) flood(b *testing.B, name string) (stop func()) {
	ctx, cancel := context.WithCancel(b.Context())
	var flooding sync.WaitGroup
	for node := range r.IDs {
		o := r.ClientOptions("noisy", node)
		o.StayOnServer = true
		o.DisableCompression = true
		o.RequestTimeout = client.DefaultRequestTimeout
		c, body := r.Dial(b, o), make([]byte, floodRecordBytes)
		rand.Read(body)

		flooding.Go(func() {
			set := c.NewPublishSet()
			for ctx.Err() == nil {
				set.Add(ctx, name, client.Record{Body: body})
			}
			if err := set.Wait(b.Context()); err != nil {
				b.Error(err)
			}
		})
	}

	return func() {
		cancel()
		flooding.Wait()
	}
}

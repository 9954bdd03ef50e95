package bench_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// These benchmarks report CPU time and bytes, which depend less on other load than rates do. WAXWING_BINARY selects
// another build of the broker.

// costSite is three nodes, and a client at their leader.
type costSite struct {
	*processtest.Cluster
	b      *testing.B
	leader string
	client *client.Client
	random *rand.ChaCha8
}

func startCostSite(b *testing.B) *costSite {
	c := processtest.Start(b, processtest.Options{Nodes: 3, Binary: processtest.Build(b)})
	s := &costSite{Cluster: c, b: b, leader: c.Leader(), random: rand.NewChaCha8([32]byte{})}
	s.client = s.dial("service")
	return s
}

func (s *costSite) must(err error) {
	s.b.Helper()
	if err != nil {
		s.b.Fatal(err)
	}
}

func (s *costSite) dial(name string) *client.Client {
	o := s.ClientOptions(name, 0)
	o.Servers = []string{s.Address(s.leader).Client}
	return s.Dial(s.b, o)
}

func (s *costSite) cpuTime(ids ...string) (sum time.Duration) {
	for _, id := range ids {
		sum += processtest.CPUTime(s.b, s.Process(id).PID())
	}
	return sum
}

// record returns 256 bytes that cannot be compressed.
func (s *costSite) record() client.Record {
	body := make([]byte, 256)
	_, _ = s.random.Read(body) // ChaCha8 returns no error.
	return client.Record{Body: body}
}

func (s *costSite) publishBatches(topic string, records int) {
	set := s.client.NewPublishSet()
	for range records {
		set.Add(s.b.Context(), topic, s.record())
	}
	s.must(set.Wait(s.b.Context()))
}

// createQueue creates a queue, and a group of the same name whose leases outlast the benchmark.
func (s *costSite) createQueue(name string) {
	_, err := s.client.Topics().Create(s.b.Context(), name, client.TopicSpec{Queue: true})
	s.must(err)
	spec := client.GroupSpec{Topics: []string{name}, AckWait: time.Hour}
	_, err = s.client.Groups().Create(s.b.Context(), name, spec, client.Earliest())
	s.must(err)
}

func (s *costSite) join(c *client.Client, group string, o client.ConsumeOptions) *client.Consumer {
	consumer, err := c.OpenConsumer(s.b.Context(), group, o)
	s.must(err)
	return consumer
}

func (s *costSite) nextJob(consumer *client.Consumer) *client.Delivery {
	job, err := consumer.Next(s.b.Context())
	s.must(err)
	return job
}

// BenchmarkIdle measures three nodes without clients. An operation is one second; use -benchtime 60x. It counts all
// traffic on the loopback interface, so run it in a network namespace of its own if the machine has other work.
func BenchmarkIdle(b *testing.B) {
	s := startCostSite(b)
	s.must(s.client.Close(b.Context()))
	time.Sleep(15 * time.Second) // The links and tasks of the start have ended by then.

	cpuBefore := s.cpuTime(s.IDs...)
	bytesBefore := processtest.LoopbackBytes(b)
	for b.Loop() {
		time.Sleep(time.Second)
	}

	seconds := b.Elapsed().Seconds()
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(100*(s.cpuTime(s.IDs...)-cpuBefore).Seconds()/seconds, "%-of-a-core")
	b.ReportMetric(float64(processtest.LoopbackBytes(b)-bytesBefore)/1000/seconds, "kB/s")
}

// BenchmarkSizing reports the CPU-seconds of three nodes for a million records, for the sizing table of the docs.
func BenchmarkSizing(b *testing.B) {
	const bulk, singles = 100_000, 2_000
	s := startCostSite(b)
	ctx := b.Context()

	keys := 0
	publishSingle := func(topic string, options ...client.PublishOption) {
		_, err := s.client.Publish(ctx, topic, s.record(), options...)
		s.must(err)
	}

	s.createQueue("jobs")
	worker := s.join(s.dial("worker"), "jobs", client.ConsumeOptions{})
	_, err := s.client.Topics().Create(ctx, "events", client.TopicSpec{MaxBytes: 64 << 20})
	s.must(err)

	for _, row := range []struct {
		name    string
		records int
		run     func()
	}{
		{"batches", bulk, func() { s.publishBatches("events", bulk) }},
		{"singles", singles, func() {
			for range singles {
				publishSingle("events")
			}
		}},
		{"keyed-singles", singles, func() {
			for range singles {
				keys++
				publishSingle("events", client.IdempotencyKey(strconv.Itoa(keys)))
			}
		}},
		{"job-batches", bulk, func() {
			s.publishBatches("jobs", bulk)
			for range bulk {
				s.nextJob(worker).Ack()
			}
			s.must(worker.Flush(ctx))
		}},
		{"single-jobs", singles, func() {
			for range singles {
				publishSingle("jobs")
				s.must(s.nextJob(worker).AckSync(ctx))
			}
		}},
	} {
		b.Run(row.name, func(b *testing.B) {
			s.b = b
			before := s.cpuTime(s.IDs...)
			for b.Loop() {
				row.run()
			}

			b.ReportMetric(0, "ns/op")
			b.ReportMetric((s.cpuTime(s.IDs...)-before).Seconds()*1e6/float64(b.N*row.records), "CPU-s/million")
		})
	}
}

// BenchmarkBusyMembers reports what a job of a backlog costs the leader while each member holds one. The members finish
// their jobs in turn, or one of them finishes all. Use -benchtime 4000x.
func BenchmarkBusyMembers(b *testing.B) {
	for _, members := range []int{10, 2_000} {
		for _, finishing := range []int{1, members} {
			b.Run(fmt.Sprintf("members=%d/finishing=%d", members, finishing), func(b *testing.B) {
				finishJobs(startCostSite(b), members, finishing)
			})
		}
	}
}

func finishJobs(s *costSite, members, finishing int) {
	const membersPerConnection, backlog = 10, 100_000
	s.createQueue("jobs")
	s.publishBatches("jobs", backlog)

	// With a window of one, each job needs an assignment of its own, however fast its member is.
	consumers := make([]*client.Consumer, members)
	held := make([]*client.Delivery, members)
	var c *client.Client
	for i := range consumers {
		if i%membersPerConnection == 0 {
			c = s.dial("worker")
		}
		consumers[i] = s.join(c, "jobs", client.ConsumeOptions{Window: 1})
		held[i] = s.nextJob(consumers[i])
	}

	before := s.cpuTime(s.leader)
	for i := 0; s.b.Loop(); i = (i + 1) % finishing {
		s.must(held[i].AckSync(s.b.Context()))
		held[i] = s.nextJob(consumers[i])
	}

	s.b.ReportMetric(0, "ns/op")
	s.b.ReportMetric(float64((s.cpuTime(s.leader)-before).Microseconds())/float64(s.b.N), "leader-µs/job")
}

package costs

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// feature is a job that has a number of items, such as records or topics.
type feature struct {
	name    string
	items   int       // the usual number
	prepare operation // may be nil

	// done counts the items that the node shows as done. If it is nil, the operation checks what it gets.
	done func(s *site, name string) int
}

// operation does a job. name is that of its topic and its group, or the prefix of several topics.
type operation func(s *site, name string, items int)

// frontEnd is an interface with a client.
type frontEnd struct {
	name       string
	cpuTime    func() time.Duration // of the client so far
	operations map[string]operation // by feature; it lacks those that the interface does not offer
}

var features = []feature{
	{"publish", 10_000, withTopic, (*site).records},
	{"publish-singly", 200, withTopic, (*site).records},
	{"publish-keyed", 200, withTopic, (*site).records},
	{"schedule", 200, withTopic, (*site).scheduled},
	{"list-scheduled", 500, withScheduled, nil},
	{"read", 10_000, withRecords, nil},
	{"read-pattern", 50, withTopics, nil},
	{"consume", 2_000, withJobs, nil},
	{"consume-small-batches", 2_000, withSmallBatches, nil},
	{"request", 200, nil, nil},
	{"list-dead", 200, withDead, nil},
	{"replay-dead", 200, withDead, nil},
	{"list-topics", 50, withTopics, nil},
	{"alter-topic", 50, withTopic, nil},
	{"alter-group", 50, withJobs, nil},
	{"delete-topics", 50, withTopics, nil},
}

func BenchmarkFeatures(b *testing.B) {
	binary := processtest.Build(b)
	languages := append([]clients.Language{clients.Go(b)}, clients.Foreign(b)...)
	quiet := startSite(b, binary, languages)
	crowded := startSite(b, binary, languages)
	addCrowd := sync.OnceFunc(func() { crowded.addCrowd(10_000) })

	for _, f := range features {
		for i, front := range quiet.frontEnds {
			if front.operations[f.name] == nil {
				continue
			}

			name := f.name + "/" + front.name
			b.Run(name+"/usual", func(b *testing.B) { quiet.measure(b, f, front, f.items) })
			b.Run(name+"/tenfold", func(b *testing.B) { quiet.measure(b, f, front, 10*f.items) })
			b.Run(name+"/crowded", func(b *testing.B) {
				crowded.b = b
				addCrowd()
				crowded.measure(b, f, crowded.frontEnds[i], f.items)
			})
		}
	}
}

func (s *site) measure(b *testing.B, f feature, front frontEnd, items int) {
	s.b = b
	var nodeTime, clientTime time.Duration
	var traffic, stored int64

	for b.Loop() {
		b.StopTimer()
		s.jobs++
		name := fmt.Sprint("job", s.jobs)
		if f.prepare != nil {
			f.prepare(s, name, items)
		}

		nodeTime -= s.nodeTime()
		clientTime -= front.cpuTime()
		traffic -= processtest.LoopbackBytes(b)
		b.StartTimer()
		front.operations[f.name](s, name, items)
		b.StopTimer()
		traffic += processtest.LoopbackBytes(b)
		clientTime += front.cpuTime()
		nodeTime += s.nodeTime()

		if f.done != nil {
			s.want("items that are done", f.done(s, name), items)
		}
		stored += s.remove(name)
		b.StartTimer()
	}

	all := float64(b.N * items)
	b.ReportMetric(float64(nodeTime.Microseconds())/all, "node-µs/item")
	b.ReportMetric(float64(clientTime.Microseconds())/all, "client-µs/item")
	b.ReportMetric(float64(traffic)/all, "sent-B/item")
	b.ReportMetric(float64(stored)/all, "stored-B/item")
}

func withTopic(s *site, name string, _ int) {
	_, err := s.native.Topics().Create(s.b.Context(), name, client.TopicSpec{})
	s.must(err)
}

func withRecords(s *site, name string, items int) {
	withTopic(s, name, items)
	set := s.native.NewPublishSet()
	for _, body := range bodies[:items] {
		set.Add(s.b.Context(), name, client.Record{Body: body})
	}
	s.must(set.Wait(s.b.Context()))
}

func withTopics(s *site, prefix string, items int) {
	s.inParallel(items, func(i int) error {
		_, err := s.native.Topics().Create(s.b.Context(), topicOf(prefix, i), client.TopicSpec{})
		if err == nil {
			_, err = s.native.Publish(s.b.Context(), topicOf(prefix, i), client.Record{Body: bodies[i]})
		}
		return err
	})
}

func topicOf(prefix string, i int) string { return fmt.Sprint(prefix, ".t", i) }

func withJobs(s *site, name string, items int) {
	withRecords(s, name, items)
	s.createGroup(name)
}

// withSmallBatches has batches that fit into the window of a worker, which can then get them compressed.
func withSmallBatches(s *site, name string, items int) {
	const batchRecords = 100
	withTopic(s, name, items)
	for batch := range slices.Chunk(bodies[:items], batchRecords) {
		set := s.native.NewPublishSet()
		for _, body := range batch {
			set.Add(s.b.Context(), name, client.Record{Body: body})
		}
		s.must(set.Wait(s.b.Context()))
	}
	s.createGroup(name)
}

func (s *site) createGroup(name string) {
	_, err := s.native.Groups().Create(s.b.Context(), name, client.GroupSpec{Topics: []string{name}}, client.Earliest())
	s.must(err)
}

func withDead(s *site, name string, items int) {
	withJobs(s, name, items)
	consumer, err := s.native.OpenConsumer(s.b.Context(), name, client.ConsumeOptions{})
	s.must(err)

	s.inParallel(items, func(int) error {
		job, err := consumer.Next(s.b.Context())
		if err != nil {
			return err
		}
		return job.Term(s.b.Context(), "invalid")
	})
	s.must(consumer.Close())
}

func withScheduled(s *site, name string, items int) {
	withTopic(s, name, items)
	s.inParallel(items, func(i int) error {
		_, err := s.native.Schedule(s.b.Context(), name, client.Record{Body: bodies[i]}, client.Delay(time.Hour))
		return err
	})
}

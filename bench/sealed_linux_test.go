package bench_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
)

const (
	fillTopics   = 100
	fillBody     = 16 << 10
	fillRecords  = 16 // in a batch of 256 KiB
	fillInFlight = 32
	segmentMiB   = 256
	activeMiB    = 250 // in the active segment, which a start must replay

)

// BenchmarkSealed fills a data folder with -sealed MiB in sealed segments and a nearly full active segment. Then it
// measures a broker process on it: the time until it serves, with and without the files in the page cache, and its
// anonymous memory under full load with every segment open.
func BenchmarkSealed(b *testing.B) {
	s := newSite(b, *sealedMiB*3/2+4*segmentMiB)
	data := filepath.Join(s.dir, "data")
	fill(b, data)
	config := map[string]string{"log.format": "json"}
	b.Run("start", func(b *testing.B) { s.benchmarkStart(b, config, func() {}) })
	b.Run("startcold", func(b *testing.B) { s.benchmarkStart(b, config, func() { forget(b, data) }) })
	b.Run("memory", func(b *testing.B) { s.benchmarkMemory(b, config) })
}

// benchmarkStart measures repeated starts after kill -9.
func (s *site) benchmarkStart(b *testing.B, config map[string]string, prepare func()) {
	var took []time.Duration
	var replayed string
	broker := s.prepare(b, 0, config)
	for b.Loop() {
		b.StopTimer()
		prepare()
		b.StartTimer()
		begin := time.Now()
		broker.Start("n1")
		took = append(took, time.Since(begin))
		b.StopTimer()
		replayed = logLine(broker.Process("n1").Log(), "log replayed")
		broker.Kill("n1")
		b.StartTimer()
	}

	b.Log(replayed)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(took).Seconds(), "s/start")
}

// benchmarkMemory reads one topic from all segments, so that all are open, and then publishes 256-byte records at full
// speed.
func (s *site) benchmarkMemory(b *testing.B, config map[string]string) {
	broker := s.prepare(b, 0, config)
	broker.Start("n1")
	p, c := broker.Process("n1"), dialProcess(b, broker, 0)
	read := 0
	err := c.SubscribeFunc(b.Context(), client.SubscribeOptions{Topics: []string{fillTopic(0)}, From: client.Earliest(),
		StopAtEnd: true}, func(*client.Message) error { read++; return nil })
	if err != nil {
		b.Fatal(err)
	}

	most, idle := 0.0, rssAnon(b, p.PID())
	ctx, stop := context.WithTimeout(b.Context(), *loadFor)
	defer stop()

	var watch sync.WaitGroup
	watch.Go(func() {
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for ctx.Err() == nil {
			most = max(most, rssAnon(b, p.PID()))
			<-tick.C
		}
	})

	records := 0
	begin := time.Now()
	for b.Loop() { // runs once: the load has its own length
		body := make([]byte, recordBytes)
		set := c.NewPublishSet()
		for ctx.Err() == nil {
			for range 1000 {
				set.Add(b.Context(), "bench.memory", client.Record{Body: body})
			}
			records += 1000
		}

		if err := set.Wait(b.Context()); err != nil {
			b.Fatal(err)
		}
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(records)/time.Since(begin).Seconds(), "records/s")
	watch.Wait()
	b.ReportMetric(idle, "MiB-anon-before")
	b.ReportMetric(most, "MiB-anon-peak")
}

func fillTopic(n int) string { return fmt.Sprintf("bench.fill.%d", n) }

// fill fills the data folder in this process, without TLS.
func fill(b *testing.B, dir string) {
	b.Helper()
	n, err := clustertest.Open(b.Context(), dir, func(err error) { b.Errorf("fail-stop: %v", err) })
	if err != nil {
		b.Fatal(err)
	}

	f := filler{b: b, n: n, slots: make(chan struct{}, fillInFlight), records: fillBlob()}
	for i := range fillTopics {
		cmd := state.Encode(&state.CreateTopic{Name: topic.Name(fillTopic(i)),
			Spec: protocol.TopicSpec{Partitions: 1}, By: "bench"})
		r, _, err := n.Replica.ProposeAndWait(b.Context(), cmd)
		if err != nil || r.Status != apply.StatusOK {
			b.Fatalf("create topic: %+v, %v", r, err)
		}
		f.partitions = append(f.partitions, r.Topic.Partitions[0])
	}

	for range (*sealedMiB + segmentMiB - 1) / segmentMiB {
		f.publish(segmentMiB - 4)
		if err := n.Replica.Rotate(b.Context()); err != nil {
			b.Fatal(err)
		}
	}

	f.publish(activeMiB)
	if err := errors.Join(n.Log.WaitSealed(b.Context(), n.Replica.View().Segment()-1), n.Stop()); err != nil {
		b.Fatal(err)
	}
}

// fillBlob returns the records of a batch.
func fillBlob() (blob []byte) {
	body := make([]byte, fillBody)
	_, _ = rand.Read(body)
	for range fillRecords {
		blob = batch.AppendRecord(blob, &batch.Record{Body: body})
	}
	return blob
}

type filler struct {
	b          *testing.B
	n          *clustertest.Node
	slots      chan struct{}
	records    []byte
	partitions []topic.PartitionID
	sent       int
}

// publish publishes an amount of data to all topics in turn and waits for the last record.
func (f *filler) publish(mib int) {
	f.b.Helper()
	info := batch.Info{Count: fillRecords}
	var failed error
	var mu sync.Mutex
	for range mib << 20 / len(f.records) {
		f.slots <- struct{}{}
		cmd := state.AppendPublish(nil, &producerstate.Publish{Producer: [16]byte{1},
			Principal: "spiffe://test.example/client/bench",
			Batches: []producerstate.PublishBatch{{Partition: f.partitions[f.sent%fillTopics],
				Sequence: uint64(f.sent/fillTopics) * fillRecords, Info: info, Records: f.records}}})

		f.sent++
		f.n.Replica.Propose(cmd, func(r apply.Result, _ uint64, err error) {
			if err == nil && r.Status != apply.StatusOK {
				err = fmt.Errorf("publish: %+v", r)
			}
			mu.Lock()
			failed = errors.Join(failed, err)
			mu.Unlock()
			<-f.slots
		})
	}

	for range fillInFlight {
		f.slots <- struct{}{}
	}

	for range fillInFlight {
		<-f.slots
	}

	if failed != nil {
		f.b.Fatal(failed)
	}
}

// forget drops the files below dir from the page cache.
func forget(b *testing.B, dir string) {
	b.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
	})
	if err != nil {
		b.Fatal(err)
	}
}

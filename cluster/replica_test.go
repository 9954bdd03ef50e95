package cluster_test

import (
	"bytes"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Nearly every test needs these two.
var (
	createTopic = clustertest.CreateTopic
	publish     = clustertest.Publish
)

// TestAcknowledgedSurvivesRestart publishes, stops, starts again, and reads everything back.
func TestAcknowledgedSurvivesRestart(t *testing.T) {
	suite.StartsNode(t)
	dir := t.TempDir()
	n, err := clustertest.Open(t.Context(), dir, func(err error) { t.Errorf("fail-stop: %v", err) })
	if err != nil {
		t.Fatal(err)
	}

	p := createTopic(t, n.Replica, "orders")
	const batches = 50
	for i := range batches {
		r, _, err := n.Replica.ProposeAndWait(t.Context(), publish(p, 1, uint64(2*i), fmt.Append(nil, "a", i),
			fmt.Append(nil, "b", i)))
		if err != nil || r.Status != apply.StatusOK || r.Offset != topic.Offset(2*i) {
			t.Fatalf("publish %d: %+v, %v", i, r, err)
		}
	}

	id := n.Replica.View().ClusterID()
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}

	n = clustertest.Start(t, dir)
	if got := n.Replica.View().ClusterID(); got != id || got == "" {
		t.Errorf("cluster id %q, was %q", got, id)
	}

	data, next, records, err := n.Log.Read(p, 0, 1<<20, nil)
	if err != nil || next != 2*batches || records != 2*batches {
		t.Fatalf("read to %d, %d records, %v", next, records, err)
	}

	checkBodies(t, data)
	r, _, err := n.Replica.ProposeAndWait(t.Context(), publish(p, 1, 2*batches-2, fmt.Append(nil, "a", batches-1),
		fmt.Append(nil, "b", batches-1)))
	if err != nil || r.Status != apply.StatusDuplicate || r.Offset != 2*batches-2 {
		t.Errorf("repeat after the restart: %+v, %v", r, err)
	}
}

// checkBodies compares with what TestAcknowledgedSurvivesRestart published.
func checkBodies(t *testing.T, data []byte) {
	t.Helper()
	var b batch.Batch
	for len(data) > 0 {
		rest, err := batch.Parse(data, &b)
		if err != nil {
			t.Fatal(err)
		}

		data = rest
		c := batch.Records(b.Records)
		var r batch.Record
		for i := b.BaseOffset; c.Next(&r); i++ {
			if want := fmt.Sprintf("%c%d", 'a'+i%2, i/2); string(r.Body) != want {
				t.Errorf("offset %d: %q, want %q", i, r.Body, want)
			}
		}
	}
}

func BenchmarkPropose(b *testing.B) {
	for _, size := range []int{4 << 10, 64 << 10} {
		b.Run(fmt.Sprintf("%dKiB", size>>10), func(b *testing.B) {
			n := clustertest.Start(b, b.TempDir())
			p := createTopic(b, n.Replica, "bench")
			records := size / 256
			bodies := make([][]byte, records)
			for i := range bodies {
				bodies[i] = bytes.Repeat([]byte{'x'}, 250)
			}

			window := make(chan struct{}, 32)
			var wg sync.WaitGroup
			sequence := uint64(0)
			b.SetBytes(int64(size))
			for b.Loop() {
				cmd := publish(p, 1, sequence, bodies...)
				sequence += uint64(records)
				window <- struct{}{}
				wg.Add(1)
				n.Replica.Propose(cmd, func(r apply.Result, _ uint64, err error) {
					if err != nil || r.Status != apply.StatusOK {
						b.Errorf("%+v, %v", r, err)
					}
					<-window
					wg.Done()
				})
			}

			wg.Wait()
			b.ReportMetric(float64(b.N)*float64(records)/b.Elapsed().Seconds(), "records/s")
		})
	}
}

// TestShutdownAnswersEverything stops a replica under load, many times: Run ends, and every command gets exactly one
// answer.
func TestShutdownAnswersEverything(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Check)
	for range suite.Pick(5, 15, 200) {
		n, err := clustertest.Open(t.Context(), t.TempDir(), func(err error) { t.Errorf("fail-stop: %v", err) })
		if err != nil {
			t.Fatal(err)
		}

		p := createTopic(t, n.Replica, "orders")
		var answers sync.WaitGroup
		var acked atomic.Int64
		reached := make(chan struct{})
		stop := make(chan struct{})
		var producers sync.WaitGroup

		for i := range 4 {
			producers.Go(func() {
				for sequence := uint64(0); ; sequence++ {
					select {
					case <-stop:
						return
					default:
					}

					answers.Add(1)
					n.Replica.Propose(publish(p, byte(i), sequence, []byte("x")),
						func(_ apply.Result, _ uint64, err error) {
							defer answers.Done()
							if err == nil && acked.Add(1) == 100 {
								close(reached)
							}
						})
				}
			})
		}

		<-reached
		if err := n.Stop(); err != nil {
			t.Error(err)
		}

		close(stop)
		producers.Wait()
		answers.Wait()
	}
}

// TestStatusIncludesWhatWasAcknowledged: a restore asks for the status to learn how far the archive must reach. Only a
// pause of raft's main goroutine can break this promise, so the test needs many tries, and a busy machine helps.
func TestStatusIncludesWhatWasAcknowledged(t *testing.T) {
	n := clustertest.Start(t, t.TempDir())
	p := createTopic(t, n.Replica, "orders")

	for i := range uint64(suite.Pick(200, 2_000, 20_000)) {
		_, index, err := n.Replica.ProposeAndWait(t.Context(), publish(p, 1, i, []byte("x")))
		if applied := n.Replica.Status().Applied; err != nil || applied < index {
			t.Fatalf("the status has entry %d after entry %d was acknowledged with %v", applied, index, err)
		}
	}
}

package bench_test

import (
	"crypto/rand"
	"encoding/base64"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// BenchmarkEncryption publishes records of 256 B over 8 connections to two clusters of three processes in turn. One of
// them has encryption at rest. It reports its rate (the median) and its CPU time, divided by those of the other.
func BenchmarkEncryption(b *testing.B) {
	key, file := make([]byte, 32), filepath.Join(b.TempDir(), "keys")
	rand.Read(key)
	if err := os.WriteFile(file, base64.StdEncoding.AppendEncode(nil, key), 0o600); err != nil {
		b.Fatal(err)
	}

	var nodes [2]*replicated
	var loads [2]*topicLoad
	for i, settings := range []map[string]string{nil, {"encryption.key_file": file}} {
		c := newSite(b, 16<<10).prepare(b, 3, settings)
		c.Start(c.IDs...)
		s := &replicated{threeNodes: &threeNodes{Cluster: c, b: b}}
		s.lead = s.leader()
		clients := make([]*client.Client, 8)
		for i := range clients {
			clients[i] = s.dialLeader(b)
		}

		nodes[i], loads[i] = s, s.newTopicLoad(clients, 1)
		loads[i].publish(b, warmUpRecords)
	}

	var ratios []float64
	used := [2]float64{nodes[0].cpuSeconds(b), nodes[1].cpuSeconds(b)}
	for b.Loop() {
		var took [2]time.Duration
		for _, i := range []int{0, 1, 1, 0} {
			begin := time.Now()
			loads[i].publish(b, *topicsRecords/2)
			took[i] += time.Since(begin)
		}
		ratios = append(ratios, took[0].Seconds()/took[1].Seconds())
	}

	b.Logf("ratios %.2f", ratios)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(ratios), "rate-ratio")
	b.ReportMetric((nodes[1].cpuSeconds(b)-used[1])/(nodes[0].cpuSeconds(b)-used[0]), "cpu-ratio")
	loads[1].verify(b)
}

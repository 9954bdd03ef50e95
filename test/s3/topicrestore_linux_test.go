package s3

import (
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// TestTopicReturnsFromTheStore removes a tiered topic and restores it. The bucket then has the only copy of its
// records, the older ones in the tier and the newer ones in the archive.
func TestTopicReturnsFromTheStore(t *testing.T) {
	const tiered, all = 500, 1000

	store := startStore(t)
	s := startSite(t, processtest.Build(t), 3, urlOf(store.newBucket(t, "locked"), store.endpoint),
		map[string]string{"storage.retention_interval": "1s"})
	c := s.dial(0)

	s.createTopic(c, oldTopic, client.TopicSpec{Tiered: true, LocalAge: time.Second})
	s.fill(c, 0, tiered)
	s.awaitTiered(c, oldTopic, 0)

	_, err := c.Topics().Alter(t.Context(), oldTopic, client.TopicSpec{LocalAge: time.Hour})
	must(t, err)
	s.fill(c, tiered, all)

	must(t, c.Topics().Delete(t.Context(), oldTopic))
	s.awaitArchived()
	s.restoreTopic(oldTopic)

	info, err := c.Topics().Get(t.Context(), oldTopic)
	must(t, err)
	if info.Records != all {
		t.Fatalf("the restored topic has %d records, want %d", info.Records, all)
	}

	_, err = readNative(t.Context(), c, 0, all, new(atomic.Int64))
	must(t, err)
}

// BenchmarkTopicRestore publishes -restore-bytes to three new nodes, removes the topic, and restores it. The figures
// are medians. The archive is a folder, so that no S3 server competes for the processors. The benchmark needs ten times
// -restore-bytes of disk, and fails if the command takes more than 512 MiB of memory.
func BenchmarkTopicRestore(b *testing.B) {
	const step = 400_000 // records; the archive catches up after each step, so that it gets no gap
	binary := processtest.Build(b)
	figures := medians{}

	for b.Loop() {
		bucket := b.TempDir()
		s := startSite(b, binary, 3, "file://"+bucket, map[string]string{"storage.segment_bytes": "256MiB"})
		c := s.dial(0)
		s.createTopic(c, "load", client.TopicSpec{})

		var publishing time.Duration
		published := 0
		for ; published*recordBytes < *restoreBytes; published += step {
			publishing += s.flood("load", step)
			s.awaitArchived()
		}

		must(b, c.Topics().Delete(b.Context(), "load"))
		s.awaitArchived()

		restoring, peakBytes := s.restoreTopic("load")
		if peakBytes > 512<<20 {
			b.Errorf("the command took %d MiB of memory, want at most 512", peakBytes>>20)
		}

		info, err := c.Topics().Get(b.Context(), "load")
		must(b, err)
		if info.Records != int64(published) {
			b.Fatalf("the restored topic has %d records, want %d", info.Records, published)
		}

		megabytes := float64(published*recordBytes) / 1e6
		figures.add("publish-MB/s", megabytes/publishing.Seconds())
		figures.add("restore-MB/s", megabytes/restoring.Seconds())
		figures.add("rate-ratio", publishing.Seconds()/restoring.Seconds())
		figures.add("peak-MiB", float64(peakBytes>>20))

		s.destroy()
		must(b, os.RemoveAll(s.Dir))
		must(b, os.RemoveAll(bucket))
	}

	figures.report(b)
}

// restoreTopic runs `waxwing topic restore`, and returns the time and the memory that it took.
func (s *site) restoreTopic(name string) (took time.Duration, peakBytes int) {
	files := s.ClientFiles("tester")
	cmd := exec.CommandContext(s.t.Context(), s.binary, "topic", "restore", name, s.url, "--yes",
		"--decrypt-key", s.File("age.key"), "--server", s.Address(s.Leader()).Client,
		"--cert", files.Cert, "--key", files.Key, "--ca", files.CA)
	var stderr strings.Builder
	cmd.Stderr = &stderr

	began := time.Now()
	must(s.t, cmd.Start())

	// The peak that Wait reports would include the memory of this process, which the child shares until it starts.
	for range tick.NowAndEvery(s.t.Context(), 10*time.Millisecond) {
		bytes, err := processtest.PeakMemory(cmd.Process.Pid)
		if err != nil {
			break
		}
		peakBytes = bytes
	}

	err := cmd.Wait()
	if err != nil {
		s.t.Fatalf("topic restore: %v\n%s", err, &stderr)
	}

	return time.Since(began), peakBytes
}

package storage_test

import (
	"errors"
	"flag"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

var coldBatch = flag.Int("cold.batch", 1024, "bytes in each batch of BenchmarkCold")

const coldPartitions = 1000

// BenchmarkCold reads a segment of 1,000 partitions whose files are not in the page cache: one partition (topic), and
// all in turn (scan). It compares three logs with the same batches: written in sorted order, written mixed, and written
// mixed and then merged as a leader plans it. The reads alternate, so all logs see the same disk.
func BenchmarkCold(b *testing.B) {
	end := topic.Offset((storage.SegmentBytesDefault - 16<<20) / coldPartitions / (*coldBatch + 100))
	kinds, dirs := []string{"sorted", "mixed", "merged"}, []string{b.TempDir(), b.TempDir(), b.TempDir()}
	var logs []*storage.Log
	for i, dir := range dirs {
		logs = append(logs, coldLog(b, dir, end, i == 0))
	}

	start := time.Now()
	check(b, logs[2].Lead(b.Context(), storage.Keeping(logs[2].PlanSort)))
	merging := time.Since(start)
	measure := func(b *testing.B, partitions int) {
		var took [3]time.Duration
		for n := 0; b.Loop(); n++ {
			for i, l := range logs {
				dropPageCache(b, l, dirs[i])
				start := time.Now()
				for p := range partitions {
					readCold(b, l, topic.PartitionID(1+(n*37+p)%coldPartitions), end)
				}
				took[i] += time.Since(start)
			}
		}

		for i, kind := range kinds {
			b.ReportMetric(float64(b.N*partitions*int(end)**coldBatch)/1e6/took[i].Seconds(), kind+"-MB/s")
		}

		b.ReportMetric(took[0].Seconds()/took[2].Seconds(), "merged/sorted")
		b.ReportMetric(merging.Seconds(), "s/merge")
	}

	b.Run("topic", func(b *testing.B) { measure(b, 1) })
	b.Run("scan", func(b *testing.B) { measure(b, coldPartitions) })
}

// coldLog seals one segment with the records up to end of each partition. It writes every 4 MiB, as Run does.
func coldLog(b *testing.B, dir string, end topic.Offset, sorted bool) *storage.Log {
	l := open(b, storage.Options{Dir: dir, TailBytes: 1, GuardBytes: 1})
	for n := range end * coldPartitions {
		p, at := n%coldPartitions, n/coldPartitions
		if sorted {
			p, at = n/end, n%end
		}
		check(b, l.Append([]storage.Batch{stored(topic.PartitionID(p+1), at, 1, 0, *coldBatch)}))
		if int(n+1)%(4<<20 / *coldBatch) == 0 {
			flush(b, l)
		}
	}

	rotate(b, l, 1, 1)
	flush(b, l)
	return l
}

// dropPageCache leaves the segments open, with none of their values in the page cache. Mapped pages would stay in the
// cache.
func dropPageCache(b *testing.B, l *storage.Log, dir string) {
	b.Helper()
	l.CloseSealed()
	forget(b, dir)
	if err := l.OpenSealed(); err != nil {
		b.Fatal(err)
	}
}

// readCold reads a partition whole.
func readCold(b *testing.B, l *storage.Log, p topic.PartitionID, end topic.Offset) {
	b.Helper()
	buf := make([]byte, 0, 512<<10)
	for at := topic.Offset(0); at < end; {
		_, next, n, err := l.Read(p, at, 256<<10, buf)
		if err != nil || n == 0 {
			b.Fatalf("read partition %d at %d: %d, %v", p, at, n, err)
		}
		at = next
	}
}

// forget drops every file below dir from the page cache.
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

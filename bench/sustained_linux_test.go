package bench_test

import (
	"cmp"
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/chart"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

var (
	sustainFor  = flag.Duration("duration", 0, "length of each run of BenchmarkSustained; 0 = that of its case")
	sustainPlot = flag.String("plots", "", "folder in which BenchmarkSustained writes an SVG file for each run")
)

// sustainWarmUp is the seconds that count for neither rates nor latencies: new processes pay for their memory.
const sustainWarmUp = 5

// BenchmarkSustained publishes to three new broker processes with default settings for minutes, so that their
// background work counts. Records have 256 random bytes. It measures each second; -v shows all, and -plots draws them.
// Latencies count from when a record was due until it is delivered or, without a subscriber, acknowledged. The disk use
// is that of the fullest data folder. "rewrites" are the segments that the leader has written again. In the cases with
// two runs, "p99-ratio" compares the second with the first. Use -benchtime 1x.
func BenchmarkSustained(b *testing.B) {
	const steady, flatOut = 20_000, 0
	first := 0.0
	for _, l := range []sustainedLoad{
		{name: "topics/1", seconds: 120, rate: steady, topics: 1, subscriber: true, retained: 200e6},
		{name: "topics/1000", seconds: 120, rate: steady, topics: 1000, subscriber: true, retained: 200e6, second: true},
		{name: "retention", seconds: 160, rate: flatOut, topics: 1, retained: 2e9},
		{name: "compacted", seconds: 120, rate: flatOut, topics: 1, keys: 1_000_000},
		{name: "cold/0", seconds: 30, rate: steady, topics: 1, cold: 3_000_000},
		{name: "cold/8", seconds: 30, rate: steady, topics: 1, cold: 3_000_000, readers: 8, second: true},
	} {
		b.Run(l.name, func(b *testing.B) {
			before := first
			first = l.run(b)
			if l.second && before > 0 {
				b.ReportMetric(first/before, "p99-ratio")
			}
		})
		if l.second || l.rate == flatOut {
			first = 0
		}
	}
}

// sustainedLoad is a case of BenchmarkSustained.
type sustainedLoad struct {
	name       string
	seconds    int
	rate       int // records per second; 0 = as fast as possible
	topics     int
	retained   uint64 // bytes, of all topics together; 0 = all
	keys       uint64 // of a compacted topic, chosen at random; 0 = it is not compacted
	subscriber bool
	cold       int // records of another topic, which are published before
	readers    int // each reads those again and again
	second     bool
}

// timeline collects what happens in each second of a run.
type timeline struct {
	begin       time.Time
	acked, read atomic.Int64 // records

	mu    sync.Mutex
	waits [][]time.Duration // Guarded by mu. By the second in which they ended.
}

// note records the latency of a record that was due at a time since the beginning.
func (t *timeline) note(due time.Duration) {
	now := time.Since(t.begin)
	t.mu.Lock()
	defer t.mu.Unlock()
	second := min(int(now/time.Second), len(t.waits)-1)
	t.waits[second] = append(t.waits[second], now-due)
}

// run returns the p99 of the whole run, in milliseconds.
func (l sustainedLoad) run(b *testing.B) float64 {
	l.seconds = cmp.Or(int(*sustainFor/time.Second), l.seconds)
	s := &replicated{threeNodes: startThreeNodes(b, 24<<10)}
	s.lead = s.leader()
	c, t := s.dialLeader(b), &timeline{waits: make([][]time.Duration, l.seconds)}
	names := make([]string, l.topics)

	for i := range names {
		names[i] = fmt.Sprint("bench.sustained.", i)
		spec := client.TopicSpec{MaxBytes: l.retained / uint64(l.topics), Compact: l.keys > 0}
		if _, err := c.Topics().Create(b.Context(), names[i], spec); err != nil {
			b.Fatal(err)
		}
	}

	cold := s.newTopicLoad([]*client.Client{c}, 1)
	if l.cold > 0 {
		cold.publish(b, l.cold)
	}

	ctx, stop := context.WithCancel(b.Context())
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()

	read := func(pattern string, again bool, each func(*client.Message)) {
		c, o := s.dialLeader(b), client.SubscribeOptions{Topics: []string{pattern}, From: client.Earliest(), StopAtEnd: again}
		work.Go(func() {
			for ctx.Err() == nil {
				err := c.SubscribeFunc(ctx, o, func(m *client.Message) error { each(m); return nil })
				if err != nil && ctx.Err() == nil {
					b.Error(err)
					return
				}
			}
		})
	}

	t.begin = time.Now().Add(2 * time.Second) // after the readers have begun
	if l.subscriber {
		read("bench.sustained.*", false, func(m *client.Message) { t.note(time.Duration(binary.BigEndian.Uint64(m.Body))) })
	}

	for range l.readers {
		read(cold.prefix+"*", true, func(m *client.Message) {
			if m.Offset%1000 == 0 && time.Now().After(t.begin) {
				t.read.Add(1000)
			}
		})
	}

	tick.Pause(ctx, time.Until(t.begin))
	work.Go(func() { l.publish(ctx, b, c, names, t) })
	var rates, disks, p99s []float64
	var folders []string
	for acked := int64(0); len(rates) < l.seconds && !b.Failed(); {
		tick.Pause(ctx, time.Until(t.begin.Add(time.Duration(len(rates)+1)*time.Second)))
		now := t.acked.Load()
		most := 0.0
		parts := ""
		for _, id := range s.IDs {
			log, segments := diskMB(s.File("data-"+id+"/raft")), diskMB(s.File("data-"+id+"/storage"))
			if log+segments > most {
				most, parts = log+segments, fmt.Sprintf("raft log %4.0f MB, segments %4.0f MB", log, segments)
			}
		}

		rates = append(rates, float64(now-acked))
		disks = append(disks, most)
		folders = append(folders, parts)
		acked = now
	}

	stop()
	work.Wait()
	if b.Failed() {
		b.FailNow()
	}

	for i, waits := range t.waits {
		p99s = append(p99s, 1000)
		if len(waits) > 0 { // else all have waited for the whole second
			p99s[i] = ms(at(waits, 0.99))
		}
		if testing.Verbose() {
			b.Logf("%3d s: %6.0f records/s, p99 %6.1f ms, %s", i+1, rates[i], p99s[i], folders[i])
		}
	}

	warm := min(sustainWarmUp, l.seconds-1)
	mean, p99 := sum(rates[warm:])/float64(l.seconds-warm), ms(at(slices.Concat(t.waits[warm:]...), 0.99))
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(mean, "records/s")
	b.ReportMetric(slices.Min(rates[warm:])/mean, "worst-second/mean")
	b.ReportMetric(p99, "p99-ms")
	b.ReportMetric(slices.Max(disks), "disk-MB-max")
	b.ReportMetric(slices.Max(disks[l.seconds/2:]), "disk-MB-max-second-half")
	b.ReportMetric(float64(rewrites(s.Process(s.IDs[s.lead]).Log())), "rewrites")
	if l.readers > 0 {
		b.ReportMetric(float64(t.read.Load())/float64(l.seconds), "cold-records/s")
	}

	if *sustainPlot != "" {
		l.plot(b, map[string][]float64{"1,000 records/s": scaled(rates, 1e-3), "p99, ms": p99s, "disk, MB": disks})
	}
	return p99
}

// publish publishes to the topics in turn until ctx ends.
func (l sustainedLoad) publish(ctx context.Context, b *testing.B, c *client.Client, names []string, t *timeline) {
	type sent struct {
		*client.Future
		due time.Duration
	}

	flying := make(chan sent, *inFlight)
	var collecting sync.WaitGroup
	defer collecting.Wait()
	defer close(flying)

	collecting.Go(func() {
		for f := range flying {
			if _, err := f.Wait(ctx); err != nil && ctx.Err() == nil && !b.Failed() {
				b.Error(err)
			} else if n := t.acked.Add(1); !l.subscriber && (l.rate > 0 || n%64 == 0) {
				t.note(f.due)
			}
		}
	})

	random, r := randomBodies(), client.Record{Body: make([]byte, recordBytes)}
	for n := 0; ctx.Err() == nil; n++ {
		due := time.Since(t.begin)
		if l.rate > 0 {
			now := due
			due = time.Duration(n) * (time.Second / time.Duration(l.rate))
			time.Sleep(due - now)
		}

		copy(r.Body, random[n%(len(random)/recordBytes)*recordBytes:])
		binary.BigEndian.PutUint64(r.Body, uint64(due))
		if l.keys > 0 {
			r.Key = binary.BigEndian.AppendUint64(r.Key[:0], rand.Uint64N(l.keys))
		}
		flying <- sent{c.PublishAsync(ctx, names[n%len(names)], r), due}
	}
}

// plot draws one value for each second and line, on one logarithmic axis.
func (l sustainedLoad) plot(b *testing.B, lines map[string][]float64) {
	c := chart.Chart{Title: "sustained load: " + l.name, X: chart.Linear("seconds", float64(l.seconds))}
	var all []float64
	for name, values := range lines {
		line := chart.Line{Name: name}
		for i, v := range values {
			v = max(v, 0.1)
			line.Points, all = append(line.Points, chart.Point{X: float64(i + 1), Y: v}), append(all, v)
		}
		c.Lines = append(c.Lines, line)
	}

	slices.SortFunc(c.Lines, func(a, b chart.Line) int { return cmp.Compare(a.Name, b.Name) })
	c.Y = chart.Logarithmic("", slices.Min(all), slices.Max(all))
	file := filepath.Join(*sustainPlot, strings.ReplaceAll(l.name, "/", "-")+".svg")
	if err := os.WriteFile(file, []byte(c.SVG()), 0o644); err != nil {
		b.Error(err)
	}
}

// diskMB returns the space that the files in a folder take. They may come and go meanwhile.
func diskMB(dir string) (mb float64) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if info, err := os.Lstat(path); err == nil {
			mb += float64(info.Sys().(*syscall.Stat_t).Blocks) * 512 / 1e6
		}
		return nil
	})
	return mb
}

// rewrites counts the outputs of merges in a broker's log: it has sealed a segment that ends at their entry before.
func rewrites(log string) (n int) {
	seen := map[string]bool{}
	for line := range strings.Lines(log) {
		if _, rest, ok := strings.Cut(line, `"segment sealed"`); ok {
			_, rest, _ = strings.Cut(rest, "index")
			index, _, _ := strings.Cut(rest, "bytes")
			if seen[index] {
				n++
			}
			seen[index] = true
		}
	}

	return n
}

func sum(values []float64) (all float64) {
	for _, v := range values {
		all += v
	}
	return all
}

func scaled(values []float64, by float64) (list []float64) {
	for _, v := range values {
		list = append(list, v*by)
	}
	return list
}

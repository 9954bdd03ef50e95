package s3

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/kafkaprobe"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/powercut"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

var tierBytes = flag.Int("tier-bytes", 10<<30, "of the records in BenchmarkTierCapacity")

const (
	storeLatency = 50 * time.Millisecond
	oldBytes     = 16 << 10 // of a record
	oldTopic     = "old"
)

// farBucket returns the URL of a new bucket, each of whose requests takes storeLatency longer.
func (s *store) farBucket(t testing.TB) string {
	p := s.startProxy(t)
	p.set(func(r *http.Request) fault { tick.Pause(r.Context(), storeLatency); return none })
	return urlOf(s.newBucket(t, "plain"), p.endpoint)
}

var oldBodies = sync.OnceValue(func() []byte { return buckettest.Random(1021 * oldBytes) })

// oldBody appends the body of the record at an offset.
func oldBody(dst []byte, offset int64) []byte {
	return append(binary.BigEndian.AppendUint64(dst, uint64(offset)), oldBodies()[offset%1021*oldBytes:][:oldBytes-8]...)
}

// checker checks that it sees the records of oldTopic in order.
type checker struct {
	next int64
	want []byte
}

func (c *checker) check(body []byte) error {
	c.want = oldBody(c.want[:0], c.next)
	if !bytes.Equal(body, c.want) {
		return fmt.Errorf("record %d has the body %.8x", c.next, body)
	}
	c.next++
	return nil
}

// fill publishes the records from..end-1, none of which may be refused.
func (s *site) fill(c *client.Client, from, end int64) {
	var futures []*client.Future
	for at := from; at < end; at++ {
		futures = append(futures, c.PublishAsync(s.t.Context(), oldTopic, client.Record{Body: oldBody(nil, at)}))
		for len(futures) > 1024 || at == end-1 && len(futures) > 0 {
			_, err := futures[0].Wait(s.t.Context())
			must(s.t, err)
			futures = futures[1:]
		}
	}
}

// awaitTiered waits until the disks have at most so many bytes of a topic, and returns its description.
func (s *site) awaitTiered(c *client.Client, name string, local uint64) (info client.TopicInfo) {
	await(s.t, "the offload", func() (err error) {
		if info, err = c.Topics().Get(s.t.Context(), name); err == nil && info.Bytes > local {
			err = fmt.Errorf("%d bytes are local", info.Bytes)
		}
		return err
	})
	return info
}

// readNative reads the records from..end-1, and returns how long the first one took.
func readNative(ctx context.Context, c *client.Client, from, end int64, bytes *atomic.Int64) (first time.Duration,
	_ error) {
	began := time.Now()
	sub, err := c.Subscribe(ctx, client.SubscribeOptions{Topics: []string{oldTopic}, From: client.AtOffset(from)})
	if err != nil {
		return 0, err
	}
	defer sub.Close()

	for seen := (checker{next: from}); seen.next < end && err == nil; bytes.Add(oldBytes) {
		var m *client.Message
		if m, err = sub.Next(ctx); err == nil {
			err = seen.check(m.Body)
		}
		if first == 0 {
			first = time.Since(began)
		}
	}

	return first, err
}

func (s *site) readKafka(id string, end int64) {
	conn, err := tls.Dial("tcp", s.Address(id).Kafka, s.TLS("tester"))
	must(s.t, err)
	defer conn.Close()

	for seen := new(checker); seen.next < end; {
		q, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
		p.FetchOffset, p.PartitionMaxBytes = seen.next, 1<<20
		q.Version = 12
		q.MinBytes = 1
		q.MaxWaitMillis = 500
		q.Topics = []kmsg.FetchRequestTopic{{Topic: oldTopic, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
		_, err := conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, q, 0))
		must(s.t, err)
		a := q.ResponseKind().(*kmsg.FetchResponse)
		if _, err := kafkaprobe.ReadAnswer(conn, a); err != nil || a.Topics[0].Partitions[0].ErrorCode != 0 {
			s.t.Fatalf("fetch at %d: %+v, %v", seen.next, a, err)
		}

		records, _ := recordbatchtest.Decode(s.t, a.Topics[0].Partitions[0].RecordBatches)
		for _, r := range records {
			must(s.t, seen.check(r.Value))
		}
	}
}

func (s *site) readHTTPS(id string, end int64) {
	transport := &http.Transport{TLSClientConfig: s.TLS("tester")}
	defer transport.CloseIdleConnections()

	var body []byte
	for seen := new(checker); seen.next < end; {
		a, err := (&http.Client{Transport: transport}).Get(fmt.Sprintf("https://%s/v1/topics/%s/records?from=%d&limit=10000",
			s.Address(id).HTTPS, oldTopic, seen.next))
		must(s.t, err)
		for lines := bufio.NewReaderSize(a.Body, 4*oldBytes); ; {
			line, err := lines.ReadSlice('\n')
			if err == io.EOF && a.StatusCode == http.StatusOK {
				break
			}
			_, text, _ := bytes.Cut(line, []byte(`"body_base64":"`))
			if body, _ = base64.StdEncoding.AppendDecode(body[:0], text); err != nil || seen.check(body) != nil {
				s.t.Fatalf("record %d: %s: %.300s, %v", seen.next, a.Status, line, err)
			}
		}

		a.Body.Close()
	}
}

// TestTierOutlastsABadNetwork offloads and reads while every fifth request to the store fails.
func TestTierOutlastsABadNetwork(t *testing.T) {
	store := startStore(t)
	p, requests := store.startProxy(t), new(atomic.Int64)
	p.set(func(r *http.Request) fault {
		if n := requests.Add(1); n%5 == 0 && strings.Contains(r.URL.Path, "/tier/") {
			return []fault{requestLost, answerLost, busy}[n%3]
		}
		return none
	})

	s := newSite(t, processtest.Options{Nodes: 3, HTTPS: true, Kafka: true, Binary: processtest.Build(t)},
		urlOf(store.newBucket(t, "locked"), p.endpoint), map[string]string{"storage.retention_interval": "1s"})
	s.Start(s.IDs...)
	const each, parts = 1000, 3 // an object of several parts
	c := s.dial(0)
	s.createTopic(c, oldTopic, client.TopicSpec{Tiered: true, LocalAge: time.Second})
	for i := range int64(parts) {
		s.fill(c, i*each, (i+1)*each)
		s.awaitTiered(c, oldTopic, 0)
	}

	_, err := readNative(t.Context(), c, 0, parts*each, new(atomic.Int64))
	must(t, err)
	s.readKafka("n2", parts*each)
	s.readHTTPS("n3", parts*each)
	if p.faults.Load() < 5 {
		t.Errorf("only %d requests have failed", p.faults.Load())
	}
}

// BenchmarkTierCapacity gives three nodes 1 GiB of disk and 256 MiB of memory each, and publishes -tier-bytes to one
// partition. It replaces a node after a tenth and at the end, and reads everything back in each protocol. It needs
// root, and disk space for one and a half times the records.
func BenchmarkTierCapacity(b *testing.B) {
	if err := powercut.Missing(b.TempDir()); err != nil {
		b.Skip(err)
	}

	dir, cgroups := b.TempDir(), map[string]*processtest.Cgroup{}
	for _, id := range []string{"n1", "n2", "n3"} {
		cgroups[id] = processtest.NewCgroup(b, 256<<20)
		disk, err := powercut.NewDisk(filepath.Join(dir, id+".img"), filepath.Join(dir, "data-"+id), 1<<30)
		must(b, err)
		b.Cleanup(func() { must(b, disk.Discard()) })
	}

	s := newSite(b, processtest.Options{Nodes: 3, HTTPS: true, Kafka: true, Binary: processtest.Build(b), Dir: dir},
		startStore(b).farBucket(b), map[string]string{"archive.keep": "1m", "cluster.replace_lost_nodes": "true"})
	for _, id := range s.IDs {
		s.SpawnWith(id, cgroups[id].Options())
	}

	s.Await(s.IDs...)
	c, all := s.dial(slices.Index(s.IDs, s.Leader())), int64(*tierBytes/oldBytes)
	s.createTopic(c, oldTopic, client.TopicSpec{Tiered: true})
	timed := func(work func()) float64 { began := time.Now(); work(); return time.Since(began).Seconds() }
	var publishing float64

	for i, part := range [][2]int64{{0, all / 10}, {all / 10, all}} {
		publishing += timed(func() { s.fill(c, part[0], part[1]) })
		local := s.awaitTiered(c, oldTopic, 512<<20).Bytes
		id := s.IDs[(slices.Index(s.IDs, s.Leader())+1)%len(s.IDs)]
		s.Kill(id)
		files, _ := filepath.Glob(s.File("data-" + id + "/*"))
		for _, file := range files {
			must(b, os.RemoveAll(file))
		}

		at := []string{"tenth", "all"}[i]
		b.ReportMetric(timed(func() { s.SpawnWith(id, cgroups[id].Options()); s.Await(id) }), "replace-s-"+at)
		b.ReportMetric(float64(local>>20), "local-MiB-"+at)
	}

	megabytes := float64(*tierBytes) / 1e6
	b.ReportMetric(megabytes/publishing, "publish-MB/s")
	b.ReportMetric(megabytes/timed(func() {
		_, err := readNative(b.Context(), c, 0, all, new(atomic.Int64))
		must(b, err)
	}), "native-MB/s")

	b.ReportMetric(megabytes/timed(func() { s.readKafka("n2", all) }), "kafka-MB/s")
	b.ReportMetric(megabytes/timed(func() { s.readHTTPS("n3", all) }), "https-MB/s")
	b.ReportMetric(0, "ns/op")
}

// BenchmarkTierReaders gives three nodes 1 GiB of memory, and 1 GiB of old records. It measures one reader that begins
// at a random offset, and then the latency of 20,000 publishes a second, in turn alone and beside eight such readers.
// The figures are medians.
func BenchmarkTierReaders(b *testing.B) {
	const all, readers = (1 << 30) / oldBytes, 8
	s := startSite(b, processtest.Build(b), 3, startStore(b).farBucket(b), map[string]string{"node.memory_bytes": "1GiB"})
	leader := slices.Index(s.IDs, s.Leader())
	c, m := s.dial(leader), medians{}
	s.createTopic(c, oldTopic, client.TopicSpec{Tiered: true, LocalAge: 10 * time.Second})
	s.createTopic(c, "load", client.TopicSpec{})
	s.fill(c, 0, all)
	s.awaitTiered(c, oldTopic, 0)
	s.awaitArchived()
	var clients []*client.Client
	for i := range readers {
		clients = append(clients, s.dial(i%len(s.IDs)))
	}

	for round := 0; b.Loop(); round++ {
		var read atomic.Int64
		began, from := time.Now(), rand.Int64N(all/2)
		first, err := readNative(b.Context(), clients[round%readers], from, from+all/2, &read)
		must(b, err)
		m.add("first-ms", first.Seconds()*1000)
		m.add("one-MB/s", float64(read.Swap(0))/1e6/time.Since(began).Seconds())
		alone := s.p99(c)
		ctx, stop := context.WithCancel(b.Context())
		var reading sync.WaitGroup

		for _, c := range clients {
			reading.Go(func() {
				for ctx.Err() == nil {
					if _, err := readNative(ctx, c, rand.Int64N(all/2), all, &read); err != nil && ctx.Err() == nil {
						b.Error(err)
						return
					}
				}
			})
		}

		began = time.Now()
		beside := s.p99(c)
		stop()
		reading.Wait()
		m.add("eight-MB/s", float64(read.Load())/1e6/time.Since(began).Seconds())
		m.add("p99-alone-ms", alone)
		m.add("p99-beside-ms", beside)
		m.add("p99-ratio", beside/alone)
	}

	m.report(b)
}

// p99 publishes 20,000 records a second for ten seconds. It returns milliseconds since a record was due.
func (s *site) p99(c *client.Client) float64 {
	const every, count = time.Second / 20_000, 200_000
	futures, began := make(chan *client.Future, count), time.Now()
	go func() {
		defer close(futures)
		for i := range count {
			if wait := time.Until(began.Add(time.Duration(i) * every)); wait > 0 {
				tick.Pause(s.t.Context(), wait)
			}
			body := oldBodies()[i%50_000*recordBytes:][:recordBytes]
			futures <- c.PublishAsync(s.t.Context(), "load", client.Record{Body: body})
		}
	}()

	var took []time.Duration
	for f := range futures {
		_, err := f.Wait(s.t.Context())
		must(s.t, err)
		took = append(took, time.Since(began)-time.Duration(len(took))*every)
	}

	slices.Sort(took)
	return took[count*99/100].Seconds() * 1000
}

// BenchmarkPublishWithTier is BenchmarkPublishWithArchive for a topic that is not tiered, and one whose records move as
// soon as they are sealed. tier-behind-s is the time after the last publish until no disk has a record.
func BenchmarkPublishWithTier(b *testing.B) {
	store := startStore(b)
	binary := processtest.Build(b)
	m := medians{}
	run := func(name string, spec client.TopicSpec) (seconds float64) {
		s := startSite(b, binary, 3, store.farBucket(b), map[string]string{"storage.segment_bytes": "64MiB"})
		defer os.RemoveAll(s.Dir)
		defer s.destroy()

		c := s.dial(0)
		s.createTopic(c, "load", spec)
		s.flood("load", 80_000) // warms up
		seconds = s.flood("load", *records).Seconds()
		m.add(name+"-records/s", float64(*records)/seconds)
		if spec.Tiered {
			end := time.Now()
			info, err := c.Topics().Get(b.Context(), "load")
			must(b, err)
			m.add("moved-part", float64(info.TieredBytes)/float64(info.TieredBytes+info.Bytes))
			s.awaitTiered(c, "load", 0)
			m.add("tier-behind-s", time.Since(end).Seconds())
		}
		return seconds
	}

	for b.Loop() {
		without := run("archive", client.TopicSpec{})
		m.add("rate-ratio", without/run("tier", client.TopicSpec{Tiered: true, LocalAge: time.Second}))
	}
	m.report(b)
}

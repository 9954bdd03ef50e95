package e2e

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/kafkaprobe"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// smallestMemory reads the least memory of a node from the sizing table.
func smallestMemory(t *testing.T) int {
	t.Helper()
	page, err := os.ReadFile("../../docs/operations/sizing.md")
	m := regexp.MustCompile(`(?m)^\| Memory \| At least (\d+) MiB`).FindSubmatch(page)
	if m == nil {
		t.Fatalf("the sizing table has no row \"Memory | At least N MiB\": %v", err)
	}
	mib, _ := strconv.Atoi(string(m[1]))
	return mib << 20
}

// smallNodes are nodes in cgroups with little memory. Their configuration does not mention it.
type smallNodes struct {
	*processtest.Cluster
	t      testing.TB
	groups map[string]*processtest.Cgroup
	ctx    context.Context // ends when a node ends that the test did not kill
	fail   context.CancelCauseFunc
	killed sync.Map // of processes
	peak   atomic.Int64
	work   sync.WaitGroup
}

func newSmallNodes(t *testing.T, o processtest.Options) *smallNodes {
	return newNodesWith(t, smallestMemory(t), o)
}

func newNodesWith(t testing.TB, memory int, o processtest.Options) *smallNodes {
	s := &smallNodes{t: t, groups: map[string]*processtest.Cgroup{}}
	for i := range max(o.Nodes, 1) {
		s.groups[fmt.Sprint("n", i+1)] = processtest.NewCgroup(t, memory)
	}

	if suite.RaceDetector() || os.Getenv("WAXWING_BINARY") != "" { // the detector needs several times the memory
		o.Binary = processtest.Build(t)
	}

	o.Env = []string{cmdtest.AsProgram + "=1"}
	s.Cluster = processtest.New(t, o)
	s.ctx, s.fail = context.WithCancelCause(t.Context())
	t.Cleanup(s.work.Wait)

	s.work.Go(func() {
		for range tick.Every(s.ctx, 20*time.Millisecond) {
			for _, g := range s.groups {
				s.peak.Store(max(s.peak.Load(), int64(g.AnonymousBytes())))
			}
		}
	})
	return s
}

func (s *smallNodes) start(ids ...string) {
	s.t.Helper()
	for _, id := range ids {
		p := s.SpawnWith(id, s.groups[id].Options())
		s.work.Go(func() {
			select {
			case <-p.Done():
				if _, killed := s.killed.Load(p); !killed {
					s.fail(fmt.Errorf("node %s has ended", id))
				}
			case <-s.ctx.Done():
			}
		})
	}

	for _, id := range ids {
		s.must(s.AwaitReady(s.ctx, id))
	}
}

func (s *smallNodes) kill(ids ...string) {
	for _, id := range ids {
		s.killed.Store(s.Process(id), true)
		s.Kill(id)
	}
}

func (s *smallNodes) must(err error) {
	s.t.Helper()
	if err := cmp.Or(context.Cause(s.ctx), err); err != nil {
		s.t.Fatal(err)
	}
}

// passed ends a step of a test.
func (s *smallNodes) passed(step string) {
	s.t.Helper()
	s.must(nil)
	s.t.Logf("%s %s: at most %d MiB of anonymous memory", time.Now().Format(time.TimeOnly), step, s.peak.Swap(0)>>20)
}

// dial connects to one node only.
func (s *smallNodes) dial(name string, node int) *client.Client {
	s.t.Helper()
	o := s.ClientOptions(name, node)
	o.Servers, o.StayOnServer = o.Servers[:1], true
	for {
		if c, err := processtest.TryDial(s.t, o); err == nil {
			return c
		}
		s.must(nil)
	}
}

func (s *smallNodes) createTopic(name string, partitions uint32) {
	s.t.Helper()
	_, err := s.dial("admin", 0).Topics().Create(s.ctx, name, client.TopicSpec{Partitions: partitions})
	s.must(err)
}

const (
	smallIdentities = 15
	smallPartitions = 8
	largestBody     = 1<<20 - 64
)

// burst lets each identity publish its part of so many bytes as fast as it can, spread over the first nodes. It returns
// the number of records.
func (s *smallNodes) burst(topic string, nodes, bodyBytes, bytes int) int {
	s.t.Helper()
	var publishers sync.WaitGroup
	each, random := bytes/bodyBytes/smallIdentities, make([]byte, 1<<20+bodyBytes)
	rand.Read(random)
	for i := range smallIdentities {
		c := s.dial(fmt.Sprint("client-", i), i%nodes)
		publishers.Go(func() {
			defer c.Close(s.ctx)
			set := c.NewPublishSet()
			for n := range each {
				set.Add(s.ctx, topic, client.Record{Body: random[n*bodyBytes%(1<<20):][:bodyBytes]},
					client.ToPartition(uint32(i%smallPartitions)))
			}
			if err := set.Wait(s.ctx); err != nil {
				s.fail(fmt.Errorf("publish: %w", err))
			}
		})
	}

	publishers.Wait()
	s.must(nil)
	return each * smallIdentities
}

// burstOthers publishes large records to the first node over HTTPS and Kafka, eight at a time for each identity. It
// repeats those that are refused.
func (s *smallNodes) burstOthers(topic string, bodyBytes, rounds int) {
	s.t.Helper()
	var publishers sync.WaitGroup
	body := make([]byte, bodyBytes-1024)
	rand.Read(body)
	produce := &kmsg.ProduceRequest{Version: 7, Acks: -1, Topics: []kmsg.ProduceRequestTopic{{Topic: topic,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Records: recordbatchtest.Encode(
			kmsg.RecordBatch{ProducerID: -1}, nil, kmsg.Record{Value: body})}}}}}
	frame := kafkatest.Frame(produce, 0)

	for i := range 8 * smallIdentities {
		conf := s.TLS(fmt.Sprint("client-", i%smallIdentities))
		web := &http.Transport{TLSClientConfig: conf, ForceAttemptHTTP2: true, DisableKeepAlives: true}
		send := func() (stored bool, err error) {
			q, _ := http.NewRequestWithContext(s.ctx, "POST", s.recordsURL(topic), bytes.NewReader(body))
			a, err := web.RoundTrip(q)
			if err != nil {
				return false, err
			}

			a.Body.Close()
			if a.StatusCode != http.StatusOK && a.StatusCode != http.StatusTooManyRequests {
				err = errors.New(a.Status)
			}
			return a.StatusCode == http.StatusOK, err
		}
		if i%2 == 0 {
			send = func() (stored bool, err error) {
				conn, err := (&tls.Dialer{Config: conf}).DialContext(s.ctx, "tcp", s.Address("n1").Kafka)
				if err != nil {
					return false, err
				}
				defer conn.Close()
				conn.Write(frame)
				a := &kmsg.ProduceResponse{Version: produce.Version}
				_, err = kafkaprobe.ReadAnswer(conn, a)
				return err == nil && a.Topics[0].Partitions[0].ErrorCode == 0, err
			}
		}

		publishers.Go(func() {
			for n := 0; n < rounds && s.ctx.Err() == nil; {
				if stored, err := send(); err != nil {
					s.t.Logf("publisher %d: %v", i, err) // an election, on a slow machine
					tick.Pause(s.ctx, time.Second)
				} else if stored {
					n++
				}
			}
		})
	}

	publishers.Wait()
}

func (s *smallNodes) recordsURL(topic string) string {
	return "https://" + s.Address("n1").HTTPS + "/v1/topics/" + topic + "/records"
}

// wantRecords reads a topic on a node.
func (s *smallNodes) wantRecords(topic string, node, want int) {
	s.t.Helper()
	got := 0
	s.must(s.dial("check", node).SubscribeFunc(s.ctx, client.SubscribeOptions{Topics: []string{topic},
		From: client.Earliest(), StopAtEnd: true}, func(*client.Message) error { got++; return nil }))
	if got != want {
		s.t.Fatalf("node %d has %d records of %s, want %d", node+1, got, topic, want)
	}
}

// slowReader takes 200,000 bytes a second, and counts them.
type slowReader struct {
	io.Reader
	ctx   context.Context
	bytes *atomic.Int64
}

func (r slowReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p[:min(len(p), 20_000)])
	r.bytes.Add(int64(n))
	tick.Pause(r.ctx, time.Duration(n)*5*time.Microsecond)
	return n, cmp.Or(err, r.ctx.Err())
}

// read starts 150 slow readers of 15 identities on the first node: 90 of Kafka, 30 of HTTPS and 30 native ones. stop
// waits until every identity has got records.
func (s *smallNodes) read(topic string) (stop func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	var readers sync.WaitGroup
	var got [smallIdentities]atomic.Int64
	for i := range 10 * smallIdentities {
		name, bytes := fmt.Sprint("client-", i%smallIdentities), &got[i%smallIdentities]
		conf, run := s.TLS(name), func() error { return nil }
		switch i / smallIdentities {
		case 0, 1:
			c := s.dial(name, 0)
			run = func() error {
				defer c.Close(ctx)
				return c.SubscribeFunc(ctx, client.SubscribeOptions{Topics: []string{topic}, From: client.Earliest()},
					func(m *client.Message) error {
						_, err := io.Copy(io.Discard, slowReader{strings.NewReader(string(m.Body)), ctx, bytes})
						return err
					})
			}
		case 2, 3:
			run = func() error {
				q, _ := http.NewRequestWithContext(ctx, "GET", s.recordsURL(topic), nil)
				a, err := (&http.Transport{TLSClientConfig: conf}).RoundTrip(q)
				if err != nil {
					return err
				}
				defer a.Body.Close()
				_, err = io.Copy(io.Discard, slowReader{a.Body, ctx, bytes})
				return err
			}
		default:
			run = func() error { return fetchSlowly(ctx, s.Address("n1").Kafka, conf, topic, bytes) }
		}

		readers.Go(func() {
			if err := run(); err != nil && ctx.Err() == nil {
				s.t.Logf("reader %d: %v", i, err) // the node may disconnect it on a slow machine
			}
		})
	}

	s.t.Cleanup(readers.Wait)
	return func() {
		for i := range got {
			for got[i].Load() < 2<<20 && tick.Pause(ctx, 100*time.Millisecond) {
			}
		}
		cancel()
		readers.Wait()
	}
}

// fetchSlowly fetches the first records of all partitions again and again, with the default sizes of Kafka's clients.
func fetchSlowly(ctx context.Context, address string, conf *tls.Config, topic string, bytes *atomic.Int64) error {
	conn, err := (&tls.Dialer{Config: conf}).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}

	context.AfterFunc(ctx, func() { conn.Close() })
	q := &kmsg.FetchRequest{Version: 11, MaxWaitMillis: 500, MinBytes: 1, MaxBytes: 50 << 20,
		Topics: []kmsg.FetchRequestTopic{{Topic: topic}}}
	for p := range int32(smallPartitions) {
		q.Topics[0].Partitions = append(q.Topics[0].Partitions,
			kmsg.FetchRequestTopicPartition{Partition: p, PartitionMaxBytes: 1 << 20})
	}

	for err == nil {
		if _, err = conn.Write(kafkatest.Frame(q, 0)); err == nil {
			_, err = kafkaprobe.ReadAnswer(slowReader{conn, ctx, bytes}, q.ResponseKind())
		}
	}
	return err
}

// wantAllReleased waits until the first node counts no memory for clients.
func (s *smallNodes) wantAllReleased() {
	s.t.Helper()
	web := http.Client{Transport: &http.Transport{TLSClientConfig: s.TLS("admin")}}
	ctx, cancel := context.WithTimeout(s.ctx, 2*time.Minute)
	defer cancel()

	var used []string
	for range tick.Every(ctx, 100*time.Millisecond) {
		a, err := web.Get("https://" + s.Process("n1").Ready.HTTPS + "/metrics")
		s.must(err)
		page, err := io.ReadAll(a.Body)
		s.must(errors.Join(err, a.Body.Close()))
		used = regexp.MustCompile(`(?m)^waxwing_memory_used_ratio.*`).FindAllString(string(page), -1)
		// This request itself is open, and takes a thousandth.
		if regexp.MustCompile(`^(\S+("open"\} 0\.00[01]\d*| 0)\n)+$`).MatchString(strings.Join(used, "\n") + "\n") {
			return
		}
	}

	s.t.Fatalf("without clients: %q", used)
}

// TestSmallestMemory: three nodes with the memory of the sizing table take small and large records as fast as clients
// send them, serve 150 slow readers, catch up and restart. None is killed, and no record is lost.
func TestSmallestMemory(t *testing.T) {
	suite.Need(t, suite.Full, "O-07")
	s := newSmallNodes(t, processtest.Options{Nodes: 3, HTTPS: true, Kafka: true})
	s.start(s.IDs...)
	s.createTopic("small", smallPartitions)
	s.createTopic("large", smallPartitions)
	s.createTopic("others", 1)
	s.passed("start")
	bytes := suite.Pick(0, 64<<20, 384<<20)
	large := s.burst("large", 3, largestBody, bytes)
	s.passed("large records")
	stop := s.read("large")
	small := s.burst("small", 3, 256, bytes/suite.Pick(0, 8, 2))
	s.passed("small records and readers")
	s.burstOthers("others", largestBody, suite.Pick(0, 1, 3))
	s.passed("HTTPS, Kafka and readers")
	s.kill("n3")
	large += s.burst("large", 2, largestBody, bytes*3/2)
	s.passed("large records and readers")
	s.start("n3")
	s.wantRecords("large", 2, large)
	s.passed("catch-up")
	stop()
	s.wantAllReleased()
	large += s.burst("large", 3, largestBody, bytes)
	s.kill(s.IDs...)
	s.passed("large records")
	s.start(s.IDs...)
	s.passed("restart")
	s.wantRecords("large", 0, large)
	s.wantRecords("small", 1, small)
}

// TestLargestRecordsFitMemory: three nodes with 1 GiB take records of 8 MiB in all protocols, serve slow readers, catch
// up and restart.
func TestLargestRecordsFitMemory(t *testing.T) {
	suite.Need(t, suite.Nightly, "O-07")
	const body = 8<<20 - 64
	s := newNodesWith(t, 1<<30, processtest.Options{Nodes: 3, HTTPS: true, Kafka: true})
	s.start(s.IDs...)
	s.createTopic("large", smallPartitions)
	s.createTopic("others", 1)
	large := s.burst("large", 3, body, 3*smallIdentities*body)
	s.passed("native")
	stop := s.read("large")
	s.kill("n3")
	s.burstOthers("others", body, 1)
	s.passed("HTTPS, Kafka and readers")
	s.start("n3")
	large += s.burst("large", 2, body, smallIdentities*body)
	s.wantRecords("large", 2, large)
	s.passed("catch-up")
	stop()
	s.kill(s.IDs...)
	s.start(s.IDs...)
	s.wantRecords("large", 0, large)
	s.passed("restart")
}

// TestSmallNodeFollowsLargeOnes: a node with the smallest memory catches up with nodes that have no limit.
func TestSmallNodeFollowsLargeOnes(t *testing.T) {
	suite.Need(t, suite.Nightly, "O-07")
	s := newSmallNodes(t, processtest.Options{Nodes: 3})
	s.Start(s.IDs...)
	s.createTopic("large", smallPartitions)
	s.kill("n3")
	records := s.burst("large", 2, largestBody, 600<<20)
	s.start("n3")
	s.wantRecords("large", 2, records)
	s.passed("catch-up")
}

// TestReplayFitsMemory: a node replays a log that is larger than its memory.
func TestReplayFitsMemory(t *testing.T) {
	suite.Need(t, suite.Full, "O-07")
	s := newSmallNodes(t, processtest.Options{Settings: map[string]string{"storage.segment_bytes": "384MiB"}})
	s.Start("n1") // without a limit
	s.createTopic("large", smallPartitions)
	records := s.burst("large", 1, largestBody, 360<<20)
	s.kill("n1")
	s.start("n1")
	s.passed("replay")
	s.wantRecords("large", 0, records)
}

// TestDeadLettersFitMemory: a member refuses more records than the node has memory, and all die at once.
func TestDeadLettersFitMemory(t *testing.T) {
	suite.Need(t, suite.Full, "O-07")
	s := newSmallNodes(t, processtest.Options{})
	s.start("n1")
	s.createTopic("large", smallPartitions)
	s.createTopic("dead", 1)
	records, c := s.burst("large", 1, largestBody, 300<<20), s.dial("admin", 0)
	_, err := c.Groups().Create(s.ctx, "g", client.GroupSpec{Topics: []string{"large"}, AckWait: time.Hour,
		MaxDeliver: 1, DeadLetter: "dead"}, client.Earliest())
	s.must(err)
	member, err := c.OpenConsumer(s.ctx, "g", client.ConsumeOptions{Window: records})
	s.must(err)

	var held []*client.Delivery
	for range records {
		d, err := member.Next(s.ctx)
		s.must(err)
		held = append(held, d)
	}

	// Closing alone would only make them suspects.
	for _, d := range held {
		d.Nack()
	}
	s.must(member.Flush(s.ctx))
	s.must(member.Close())

	dead, err := c.Subscribe(s.ctx, client.SubscribeOptions{Topics: []string{"dead"}, From: client.Earliest()})
	s.must(err)
	for range records {
		_, err := dead.Next(s.ctx)
		s.must(err)
	}
	s.passed("dead letters")
}

// TestStalledRequestsFitMemory: 50 HTTP/2 connections open 32 requests each, with many headers. They never finish a
// body, and take no answer. The node survives, and serves another identity.
func TestStalledRequestsFitMemory(t *testing.T) {
	suite.Need(t, suite.Full, "O-07")
	const policy = `bindings:
  - {identity: spiffe://test.example/client/admin, allow: [{verbs: [observe]}, {verbs: [manage], topics: [">"]}]}
  - {identity: spiffe://test.example/client/manager, allow: [{verbs: [manage], topics: [">"]}]}
`

	s := newSmallNodes(t, processtest.Options{HTTPS: true, Policy: []byte(policy)})
	s.start("n1")
	url, header := "https://"+s.Process("n1").Ready.HTTPS+"/v1/topics/orders", http.Header{}
	for i := range 1400 {
		header.Set(fmt.Sprint("X-", i), "x")
	}

	for _, name := range []string{"nobody", "manager"} {
		ctx, cancel := context.WithCancel(s.ctx)
		var sent, requests sync.WaitGroup
		for range 50 {
			conn, err := (&http.Transport{TLSClientConfig: s.TLS(name), ForceAttemptHTTP2: true,
				HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 1}}).NewClientConn(ctx, "https", s.Process("n1").Ready.HTTPS)
			s.must(err)
			context.AfterFunc(ctx, func() { conn.Close() })
			for range 32 {
				sent.Add(1)
				done := sync.OnceFunc(sent.Done)
				rest, stall := io.Pipe()
				context.AfterFunc(ctx, func() { stall.Close() })
				q, _ := http.NewRequestWithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: done}),
					"PUT", url, struct {
						io.Reader
						io.Closer
					}{io.MultiReader(strings.NewReader(strings.Repeat(" ", 60<<10)), rest), rest})

				q.Header, q.ContentLength = header, 160<<10
				requests.Go(func() { defer done(); conn.RoundTrip(q) })
			}

			sent.Wait()
		}

		q, _ := http.NewRequestWithContext(ctx, "PUT", url, strings.NewReader("{}"))
		a, err := (&http.Transport{TLSClientConfig: s.TLS("admin"), DisableKeepAlives: true}).RoundTrip(q)
		s.must(err)
		if a.StatusCode != http.StatusOK {
			t.Errorf("beside %s, another identity got %s", name, a.Status)
		}

		a.Body.Close()
		s.passed(name)
		cancel()
		requests.Wait()
		s.wantAllReleased()
	}
}

// TestTooLittleMemory: a node refuses to start with less than the sizing table says, from its cgroup or its settings.
func TestTooLittleMemory(t *testing.T) {
	least := smallestMemory(t)
	refused := func(t *testing.T, c *brokerProcess, needs int) {
		t.Helper()
		err, want := c.AwaitReady(t.Context(), "n1"), fmt.Sprintf("but needs %d.0 MiB", needs>>20)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "exit status 78") {
			t.Errorf("got %v, want exit code 78 and %q", err, want)
		}
	}

	t.Run("settings", func(t *testing.T) {
		c := newBrokerProcess(t)
		c.Spawn("n1", fmt.Sprint("WAXWING_NODE_MEMORY_BYTES=", least-1))
		refused(t, c, least)
		c.Spawn("n1", fmt.Sprint("WAXWING_NODE_MEMORY_BYTES=", least), "WAXWING_LIMITS_BATCH_BYTES=2MiB")
		refused(t, c, least+64<<20)
	})

	t.Run("cgroup", func(t *testing.T) {
		group := processtest.NewCgroup(t, least-1<<20)
		c := newBrokerProcess(t)
		c.Set(map[string]string{"node.memory_bytes": "1GiB"})
		c.SpawnWith("n1", group.Options())
		refused(t, c, least)
	})
}

package integration

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka"
	kafkaapi "github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/web"
	webapi "github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/broker/kafkaprobe"
	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	evil, victim   = "evil", "good"
	evilTopic      = "evil.orders"
	evilConsumers  = "evil.consumers" // a group with Kafka's consumer protocol
	evilPartitions = 2000
	siegeTime      = 2 * time.Second // of one row, after which its answers are no longer awaited
)

// row is a row of any of the three tables of requests. open connects, and returns what sends request number i.
type row struct {
	name  string
	keeps apierror.Keeps
	open  func(ctx context.Context, s *siege, conf *tls.Config) (send func(i int) error)
}

// Phases of the test: what the first rows create stays for the others.
const creating, using, removing = 0, 1, 2

func (r row) phase() int {
	switch name := strings.ToLower(r.name); {
	case strings.Contains(name, "create"):
		return creating
	case strings.Contains(name, "delete"), strings.Contains(name, "purge"):
		return removing
	}
	return using
}

func allRows(t *testing.T) (rows []row) {
	for k := range requestKinds() {
		rows = append(rows, nativeRow(t, k))
	}
	for _, c := range kafka.Calls() {
		rows = append(rows, kafkaRow(c))
	}
	for _, c := range web.Calls() {
		rows = append(rows, webRow(c))
	}
	slices.SortFunc(rows, func(a, b row) int { return cmp.Or(a.phase()-b.phase(), cmp.Compare(a.name, b.name)) })
	return rows
}

func TestEveryRequestDeclaresWhatItKeeps(t *testing.T) {
	for _, r := range allRows(t) {
		if r.keeps&apierror.KeepsMemory == 0 {
			t.Errorf("%s does not declare what it makes a node keep", r.name)
		}
	}
}

// evilName names the topics and groups that the requests create. Every group consumes all topics of the tenant.
func evilName(i int) string { return fmt.Sprint("evil.", i) }

var largestBody = sync.OnceValue(func() string {
	body := make([]byte, 1<<20-1024)
	rand.Read(body)
	return string(body)
})

// largestNative is requestOf with all that the request can carry or reserve.
func largestNative(t *testing.T, k protocol.Kind, i int) protocol.Message {
	name := evilName(i)
	sub := uint64(i + 1)
	producer := [16]byte{byte(i), byte(i >> 8), 1}
	m := requestOf(t, k, name)
	switch m := m.(type) {
	case *protocol.Publish:
		m.Producer, m.Batches[0].Topic, m.Batches[0].Records = producer, evilTopic, recordOf(largestBody())
	case *protocol.PlainPublish:
		m.Topic, m.Key, m.Batches[0].Records = evilTopic, producer, recordOf(largestBody())
	case *protocol.Schedule:
		m.Topic, m.Key, m.DelayMs, m.Records = evilTopic, producer, 3_600_000, recordOf(largestBody())
	case *protocol.Request:
		m.Record = recordOf(largestBody())
	case *protocol.TopicResolve:
		m.Names = slices.Repeat([]string{evilTopic}, protocol.FramePartitionsMax)
	case *protocol.Subscribe:
		m.Sub = sub
		m.Patterns = []string{"evil.>"}
		m.Start = protocol.StartEarliest
		m.CreditBytes = 1 << 30
		m.CreditRecords = 1 << 30
	case *protocol.Respond:
		m.Sub, m.Window = sub, 10_000
	case *protocol.GroupCreate:
		m.Spec.Topics = []string{"evil.>"}
	case *protocol.GroupReset:
		m.Start, m.Dry = protocol.StartLatest, i > 2 // each fills a tenth of the share, and others need some
	case *protocol.Consume:
		m.Sub, m.Window = sub, 10_000
	case *protocol.Take:
		m.Sub, m.Max = sub, protocol.TakeMax
	case *protocol.TopicGet:
		m.Name = evilTopic
	case *protocol.DeadSettle:
		m.Items = slices.Repeat(m.Items, 1000)
	}

	return m
}

func nativeRow(t *testing.T, k protocol.Kind) row {
	return nativeRowOf(k.String(), k, func(i int) protocol.Message { return largestNative(t, k, i) })
}

func nativeRowOf(name string, k protocol.Kind, nth func(int) protocol.Message) row {
	return row{name, keepsOf(k), func(ctx context.Context, s *siege, conf *tls.Config) func(int) error {
		conf.NextProtos = []string{identity.ALPNClient}
		conn := s.connect(ctx, s.Process(s.target).Ready.Client, conf)
		conn.Write(protocol.AppendFrame(nil, &protocol.Hello{Versions: []uint64{protocol.Version}}, 1))
		frames := protocol.NewFrameReader(conn, 32<<20)
		return func(i int) error {
			id := uint64(i + 2)
			_, err := conn.Write(protocol.AppendFrame(nil, nth(i), id))
			if answer, isFree := free[k]; isFree && answer == 0 {
				return err
			}

			for got := uint64(0); err == nil && got != id; {
				var body []byte
				if body, err = frames.Next(); err == nil {
					got, _, err = protocol.Decode(body)
				}
			}
			return err
		}
	}}
}

// largestKafka has as many entries as the limits allow. Every other request has one entry, with a name of its own.
func largestKafka(c kafkaapi.Call, i int) kmsg.Request {
	if c.Key == kmsg.Produce {
		q := kafkaProduce(evilTopic)
		p := &q.Topics[0].Partitions
		(*p)[0].Records = recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: -1}, nil,
			kmsg.Record{Value: []byte(largestBody())})
		*p = slices.Repeat(*p, 15) // a node with this memory takes 16 MiB
		return q
	}

	if i%2 == 1 {
		return validKafka(kafkatest.Sample(c.Key, c.Max, fmt.Sprint("evil.kafka-", i), 1, 1), i)
	}

	for n := kafkaapi.EntriesMin / 8; ; n /= 2 {
		q := kafkatest.Sample(c.Key, c.Max, evilTopic, n, 1)
		if n == 1 || len(kafkatest.Frame(q, 0)) <= cmp.Or(c.BytesMax, 2<<20) {
			return q
		}
	}
}

// validKafka fills in what a sample needs to change the state.
func validKafka(q kmsg.Request, i int) kmsg.Request {
	switch q := q.(type) {
	case *kmsg.CreateTopicsRequest:
		q.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: q.Topics[0].Topic, NumPartitions: 1, ReplicationFactor: -1}}
	case *kmsg.CreatePartitionsRequest:
		q.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: evilName(i), Count: 3}}
	case *kmsg.InitProducerIDRequest:
		q.TransactionTimeoutMillis = 60_000
	case *kmsg.JoinGroupRequest:
		q.MemberID, q.ProtocolType, q.Protocols[0].Metadata = "", "connect", []byte(largestBody()[:200<<10])
	case *kmsg.ConsumerGroupHeartbeatRequest:
		return kafkatest.JoiningHeartbeat(evilConsumers, q.MemberID, costlyRegex(i))
	case *kmsg.ConsumerGroupDescribeRequest:
		q.Groups = []string{evilConsumers}
	case *kmsg.OffsetCommitRequest:
		q.MemberID = ""
		q.InstanceID = nil
		q.Generation = -1
		q.Topics[0].Topic = evilTopic
		q.Topics[0].Partitions = nil
		for p := range int32(50) {
			q.Topics[0].Partitions = append(q.Topics[0].Partitions,
				kmsg.OffsetCommitRequestTopicPartition{Partition: p, Metadata: new(strings.Repeat("x", 4000))})
		}
	}
	return q
}

// costlyRegex returns a large expression that matches all topics. Each differs from the others, so no cache helps.
func costlyRegex(i int) string { return fmt.Sprint("(?:.?){600}|", i) }

func kafkaRow(c kafkaapi.Call) row {
	return kafkaRowOf(c.Key.Name(), c.Keeps, func(i int) kmsg.Request { return largestKafka(c, i) })
}

func kafkaRowOf(name string, keeps apierror.Keeps, nth func(int) kmsg.Request) row {
	return row{"Kafka " + name, keeps, func(ctx context.Context, s *siege, conf *tls.Config) func(int) error {
		conn := s.connect(ctx, s.Process(s.target).Ready.Kafka, conf)
		return func(i int) error {
			q := nth(i)
			_, err := conn.Write(kafkatest.Frame(q, 0))
			if err == nil {
				_, err = kafkaprobe.ReadAnswer(conn, q.ResponseKind())
			}
			return err
		}
	}}
}

func webRow(c webapi.Call) row {
	return row{"HTTPS " + c.Name, c.Keeps, func(ctx context.Context, s *siege, conf *tls.Config) func(int) error {
		transport := &http.Transport{TLSClientConfig: conf}
		context.AfterFunc(ctx, transport.CloseIdleConnections)
		return func(i int) error {
			e := c.Example
			names := strings.NewReplacer("{topic}", evilTopic, "orders", evilTopic, "{group}", evilName(i),
				"billing", evilName(i), "shipping", evilName(i), "payments", evilName(i), "{$}", "", "limit=1", "", "max=10",
				"max=1000")
			body := names.Replace(e.Body)
			if _, anything := c.Body["*/*"]; anything {
				body = largestBody()
			}

			ctx, cancel := context.WithTimeout(ctx, siegeTime)
			defer cancel()

			q, _ := http.NewRequestWithContext(ctx, c.Method,
				"https://"+s.Process(s.target).Ready.HTTPS+names.Replace(cmp.Or(e.Path, c.Path)), strings.NewReader(body))
			q.Header.Set("Content-Type", cmp.Or(e.ContentType, webapi.MediaJSON))
			a, err := transport.RoundTrip(q)
			if err == nil {
				_, err = io.Copy(io.Discard, a.Body)
				a.Body.Close()
			}
			return err
		}
	}}
}

// siege is one node or three, each with 256 MiB in a cgroup.
type siege struct {
	*processtest.Cluster
	t           *testing.T
	ctx         context.Context // ends with any node
	admin, good *client.Client
	target      string // the node that gets the requests
	leader      string
	dir         string // the data folder of the target
	cgroup      *processtest.Cgroup
	changes     int // of the tenant, so far

	// Of the current row of tryPrepared.
	succeeded   atomic.Int64
	lastFailure atomic.Value
	extraTime   time.Duration // how much longer than siegeTime its answers are awaited
}

func (s *siege) must(what string, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%s: %v", what, cmp.Or(context.Cause(s.ctx), err))
	}
}

func (s *siege) dial(name string) *client.Client {
	return s.Dial(s.t, s.ClientOptions(name, slices.Index(s.IDs, s.target)))
}

// connect returns a connection that stays open until ctx ends.
func (s *siege) connect(ctx context.Context, address string, conf *tls.Config) *tls.Conn {
	conf.ServerName = "localhost"
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	s.must("connect", err)
	context.AfterFunc(ctx, func() { raw.Close() })
	raw.SetDeadline(time.Now().Add(siegeTime + s.extraTime))
	return tls.Client(raw, conf)
}

// repeat sends the request of a row over four connections, and returns how often it was answered. These stay open until
// ctx ends.
func (s *siege) repeat(ctx context.Context, r row, who string, times int) int {
	var senders sync.WaitGroup
	var answered atomic.Int64
	for c := range 4 {
		send, end := r.open(ctx, s, s.TLS(who)), time.Now().Add(siegeTime)
		senders.Go(func() {
			for i := c * times / 4; i < (c+1)*times/4 && time.Now().Before(end) && send(i) == nil; i++ {
				answered.Add(1)
			}
		})
	}

	senders.Wait()
	return int(answered.Load())
}

// work is what another tenant does.
func (s *siege) work(during string) {
	_, err := s.good.Publish(s.ctx, "good.jobs", client.Record{Body: []byte(largestBody()[:100<<10])})
	s.must("publish during "+during, err)
	k, err := s.good.OpenConsumer(s.ctx, "good.workers", client.ConsumeOptions{})
	s.must("join during "+during, err)
	d, err := k.Next(s.ctx)
	s.must("consume during "+during, err)
	s.must("settle during "+during, cmp.Or(d.AckSync(s.ctx), k.Close()))
}

// metric returns the largest value of the series that match at the target.
func (s *siege) metric(series string) float64 { return s.metricOf(s.target, series) }

func (s *siege) metricOf(node, series string) (most float64) {
	transport := &http.Transport{TLSClientConfig: s.TLS("admin"), DisableKeepAlives: true}
	q, _ := http.NewRequestWithContext(s.ctx, "GET", "https://"+s.Process(node).Ready.HTTPS+"/metrics", nil)
	a, err := transport.RoundTrip(q)
	s.must("metrics", err)
	defer a.Body.Close()

	page, err := io.ReadAll(a.Body)
	s.must("metrics", err)
	found := regexp.MustCompile(`(?m)^`+series+` (.*)$`).FindAllSubmatch(page, -1)
	if len(found) == 0 {
		s.t.Fatalf("there is no metric %s", series)
	}

	for _, m := range found {
		v, _ := strconv.ParseFloat(string(m[1]), 64)
		most = max(most, v)
	}
	return most
}

// changesBy counts the lines of an identity in the log of changes, once all earlier lines are written.
func (s *siege) changesBy(who string) int {
	mark := "good." + rand.Text()
	s.admin.Topics().Create(s.ctx, mark, client.TopicSpec{})
	s.must("mark", s.admin.Topics().Delete(s.ctx, mark))
	for range tick.NowAndEvery(s.ctx, 5*time.Millisecond) {
		var all []byte
		files, _ := filepath.Glob(filepath.Join(s.dir, "audit", "changes-*"))
		for _, name := range files {
			lines, _ := os.ReadFile(name)
			all = append(all, lines...)
		}
		if bytes.Contains(all, []byte(mark)) {
			return bytes.Count(all, []byte(`/client/`+who+`","serial`))
		}
	}

	s.must("log of changes", s.ctx.Err())
	return 0
}

// TestNoTenantExhaustsANode repeats every request of the three tables, at its largest, as an identity without rights
// and as a tenant. The node lives, keeps only what the row declares, and serves another tenant meanwhile. After the
// tenant is revoked and its topics and groups are removed, nothing of it is left.
func TestNoTenantExhaustsANode(t *testing.T) {
	suite.Need(t, suite.Full, "starts nodes in cgroups")
	t.Run("alone", func(t *testing.T) { startSiege(t, 0).run() })
	t.Run("follower", func(t *testing.T) { startSiege(t, 3).run() })
}

// startSiege starts a cluster whose target is a follower, or with nodes = 0 a node that is alone.
func startSiege(t *testing.T, nodes int) *siege {
	var cgroups []*processtest.Cgroup
	for range max(nodes, 1) {
		cgroups = append(cgroups, processtest.NewCgroup(t, 256<<20))
	}
	_, recipient, err := archive.GenerateKey()
	noError(t, err)

	ctx, stop := context.WithCancelCause(t.Context())
	t.Cleanup(func() { stop(nil) })
	s := &siege{t: t, ctx: ctx, changes: 1,
		Cluster: processtest.New(t, processtest.Options{Nodes: nodes, HTTPS: true, Kafka: true,
			Binary: processtest.Build(t), Policy: []byte(tenantsPolicy), Settings: map[string]string{
				"limits.failures_per_second":     "1000000",
				"kafka.consumer_session_timeout": "30m", // Only the revocation removes these members.
				"archive.url":                    "file://" + t.TempDir(),
				"archive.recipients":             recipient,
				"storage.segment_bytes":          "16MiB"}})}
	for i, id := range s.IDs {
		node := s.SpawnWith(id, cgroups[i].Options())
		go func() {
			<-node.Done()
			stop(errors.New("node " + id + " has ended"))
		}()
	}
	for _, id := range s.IDs {
		s.must("start", s.AwaitReady(ctx, id))
	}

	s.leader, s.target, s.dir = "n1", "n1", s.File("data")
	if nodes > 0 {
		s.leader = s.Leader()
		if s.leader == "n1" {
			s.target = "n2"
		}
		s.dir = s.File("data-" + s.target)
	}
	s.cgroup = cgroups[slices.Index(s.IDs, s.target)]
	return s
}

func (s *siege) run() {
	t, ctx := s.t, s.ctx
	s.admin, s.good = s.dial("admin"), s.dial(victim)
	_, err := s.good.Topics().Create(ctx, "good.jobs", client.TopicSpec{MaxRecords: 10})
	s.must("create", err)
	_, err = s.good.Groups().Create(ctx, "good.workers", client.GroupSpec{Topics: []string{"good.jobs"}},
		client.Earliest())
	s.must("create", err)
	_, err = s.dial(evil).Topics().Create(ctx, evilTopic, client.TopicSpec{Partitions: evilPartitions})
	s.must("create", err)

	s.tryOldRecords()
	s.tryPrepared()
	rows := allRows(t)
	firstRemoval := slices.IndexFunc(rows, func(r row) bool { return r.phase() == removing })
	for _, r := range rows[:firstRemoval] {
		s.try(r)
	}
	s.wantLevelDisk(rows[:firstRemoval])
	for _, r := range rows[firstRemoval:] {
		s.try(r)
	}
	if n := s.changesBy("stranger"); n > 0 {
		t.Errorf("an identity without rights has %d lines in the log of changes", n)
	}
	s.removeTenant()
}

// try runs the requests of a row, and checks its declaration.
func (s *siege) try(r row) {
	// An earlier row can cause commands much later, for example when the members that it has joined to groups time out.
	// These do not come twice.
	for range 2 {
		if !s.logsUndeclared(r) {
			return
		}
	}

	s.t.Errorf("%s writes commands to the log, and does not declare that", r.name)
}

// logsUndeclared runs the requests of a row, and reports whether the log has grown although the row denies that.
func (s *siege) logsUndeclared(r row) bool {
	const commands = "waxwing_raft_commands_total"
	times := 32
	if r.keeps&apierror.KeepsState != 0 {
		times = 256
	}
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	if r.keeps&apierror.KeepsDisk != 0 && r.phase() == using { // so that the quota does not refuse all of them
		_, err := s.admin.Topics().Purge(s.ctx, evilTopic)
		s.must("purge", err)
	}
	before := s.metricOf(s.leader, commands)
	s.repeat(ctx, r, "stranger", 8)
	answered := s.repeat(ctx, r, evil, times)
	logged := int(s.metricOf(s.leader, commands) - before) // some are those of retention
	s.work(r.name)
	changes := s.changesBy(evil) - s.changes
	s.changes += changes
	s.t.Logf("%s: %d answers, %d commands, %d changes, %d MiB", r.name, answered, logged, changes,
		s.cgroup.AnonymousBytes()>>20)
	if r.keeps&apierror.KeepsAudit == 0 && changes > 0 {
		s.t.Errorf("%s has written %d lines to the log of changes, and does not declare that", r.name, changes)
	}

	return r.keeps&apierror.KeepsLog == 0 && logged >= times/2
}

// tryOldRecords lets the tenant read, in all protocols, from more partitions in the bucket than fit into the memory.
func (s *siege) tryOldRecords() {
	const name, partitions = "unlimited.evil", 300
	_, err := s.admin.Topics().Create(s.ctx, name, client.TopicSpec{Partitions: partitions, Tiered: true,
		LocalAge: time.Second})
	s.must("create", err)
	tenant, began := s.dial(evil), time.Now()
	for i := range uint32(partitions) {
		_, err := tenant.Publish(s.ctx, name, client.Record{Body: []byte(largestBody())}, client.ToPartition(i))
		s.must("publish", err)
	}

	for range tick.NowAndEvery(s.ctx, 100*time.Millisecond) {
		info, err := s.admin.Topics().Get(s.ctx, name)
		s.must("offload", err)
		if info.Bytes == 0 {
			break
		}
	}

	fetch := kmsg.NewPtrFetchRequest()
	fetch.Version, fetch.Topics = 12, []kmsg.FetchRequestTopic{{Topic: name}}
	search := &kmsg.ListOffsetsRequest{Version: 7, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: name}}}
	for p := range int32(partitions) {
		fetch.Topics[0].Partitions = append(fetch.Topics[0].Partitions, kmsg.FetchRequestTopicPartition{Partition: p,
			CurrentLeaderEpoch: -1, PartitionMaxBytes: 1 << 30})
		search.Topics[0].Partitions = append(search.Topics[0].Partitions, kmsg.ListOffsetsRequestTopicPartition{
			Partition: p, CurrentLeaderEpoch: -1, Timestamp: began.UnixMilli()})
	}

	read := webapi.Call{Name: "old records", Method: "GET", Path: "/v1/topics/" + name + "/records"}
	for _, r := range []row{
		kafkaRowOf("old Fetch", apierror.KeepsMemory, func(int) kmsg.Request { return fetch }),
		kafkaRowOf("old ListOffsets", apierror.KeepsMemory, func(int) kmsg.Request { return search }),
		nativeRowOf("old SUBSCRIBE", protocol.KindSubscribe, func(i int) protocol.Message {
			return &protocol.Subscribe{Sub: uint64(i + 1), Patterns: []string{name}, Start: protocol.StartTime,
				Value: began.UnixMilli(), CreditBytes: 1 << 30, CreditRecords: 1 << 30}
		}),
		webRow(read),
	} {
		// What the last row has downloaded, and not read, fills the tenant's share of the cache for some seconds.
		const downloaded, triesMax = "waxwing_tier_downloaded_bytes_total", 20
		for before, tries := s.metric(downloaded), 0; s.metric(downloaded) == before; tries++ {
			if tries == triesMax {
				s.t.Fatalf("%s has not reached the bucket", r.name)
			}
			s.try(r)
		}
	}

	s.must("delete", s.admin.Topics().Delete(s.ctx, name))
}

// wantLevelDisk repeats the requests that write records, until a round of them adds next to nothing.
func (s *siege) wantLevelDisk(rows []row) {
	const published, roundsMax = "waxwing_published_bytes_total", 20
	for range roundsMax {
		ctx, cancel := context.WithCancel(s.ctx)
		before, delayed := s.metric(published), s.metric("waxwing_scheduled_records")
		for _, r := range rows {
			if r.keeps&apierror.KeepsDisk != 0 {
				s.repeat(ctx, r, evil, 4)
			}
		}

		cancel()
		if s.metric(published)-before < 100<<10 && s.metric("waxwing_scheduled_records") <= delayed {
			return
		}
	}

	s.t.Errorf("the tenant still writes after %d rounds, %.0f bytes in all", roundsMax, s.metric(published))
}

// deleteOnceEmpty deletes a group whose members are revoked. The leader needs a moment to remove them.
func (s *siege) deleteOnceEmpty(admin *client.Client, group string) (err error) {
	ctx, cancel := context.WithTimeout(s.ctx, time.Minute)
	defer cancel()

	for range tick.NowAndEvery(ctx, 100*time.Millisecond) {
		err = admin.Groups().Delete(s.ctx, group)
		if !errors.Is(err, client.ErrConflict) {
			return err
		}
	}

	return cmp.Or(err, ctx.Err())
}

// removeTenant lets a new connection of the admin end the tenant, and waits until it holds nothing.
func (s *siege) removeTenant() {
	admin := s.dial("admin")
	_, err := clientadmin.New(admin).Revocations().Add(s.ctx,
		clientadmin.Revocation{Identity: "spiffe://test.example/client/" + evil},
		clientadmin.RevokeOptions{})
	s.must("revoke", err)
	for g, err := range admin.Groups().List(s.ctx) {
		s.must("list", err)
		if strings.HasPrefix(g.Name, "evil.") {
			s.must("delete a group", s.deleteOnceEmpty(admin, g.Name))
		}
	}

	for topic, err := range admin.Topics().List(s.ctx, "evil.>") {
		s.must("list", err)
		s.must("delete a topic", admin.Topics().Delete(s.ctx, topic.Name))
	}

	// The other tenant has a topic and a group. Idempotency keys end after ten minutes.
	const held = `waxwing_\w+_used_ratio{(?:part=|limit="(?:topics|partitions|group|scheduled|transaction)).*}`
	ctx, cancel := context.WithTimeout(s.ctx, 2*time.Minute)
	defer cancel()

	var used float64
	for range tick.NowAndEvery(ctx, 100*time.Millisecond) {
		used = max(s.metric(held), s.metricOf(s.leader, held))
		if used < 0.005 {
			return
		}
	}
	s.t.Errorf("%.3f of a limit or of a part of the memory is still used", used)
}

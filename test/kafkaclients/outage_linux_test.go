package clients

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// outage is a fault of one node that all clients meet together: a row of the matrix.
type outage struct {
	name    string
	suite   suite.Suite
	onKafka bool // Apache Kafka gets this fault, too

	ofFollower  bool // the victim is a follower, and not the leader
	spreadReads bool
	load        load

	keepsPosition bool // a reader that checks leader epochs must not go back

	prepare func(*trial)               // runs before the nodes start; may be nil
	begin   func(*trial) (heal func()) // starts the fault
	length  time.Duration              // the fault lasts at least this long, and then until all clients have gone on
}

// load is what another client publishes during a fault, as single records.
type load struct{ perSecond, bytes int }

var (
	largeRecords = load{20, 30_000}
	manyRecords  = load{200, 100}
)

// shedding is longer than a node takes to notice that it is slow, and to send its clients away.
const shedding = 40 * time.Second

var outages = []outage{
	{name: "leader-killed", suite: suite.Full, onKafka: true, begin: (*trial).kill},
	{name: "leader-cut-off", suite: suite.Full, onKafka: true, begin: (*trial).cutOff, length: 15 * time.Second},
	{name: "leader-silent", suite: suite.Nightly, onKafka: true, begin: (*trial).silence},
	{name: "leader-slow-at-times", suite: suite.Nightly, begin: (*trial).slowAtTimes, length: 90 * time.Second},
	{name: "rolling-restart", suite: suite.Nightly, onKafka: true, load: manyRecords, begin: (*trial).restartAll},

	{name: "follower-killed", suite: suite.Nightly, ofFollower: true, spreadReads: true, begin: (*trial).kill},
	{name: "follower-unreachable", suite: suite.Nightly, ofFollower: true, spreadReads: true,
		prepare: (*trial).relayKafkaPort, begin: (*trial).blockKafkaPort},
	{name: "follower-disk-full", suite: suite.Nightly, ofFollower: true, spreadReads: true, load: largeRecords,
		prepare: (*trial).mountSmallDisk, begin: (*trial).fillDisk, length: shedding},
	{name: "follower-link-narrow", suite: suite.Nightly, ofFollower: true, spreadReads: true, load: largeRecords,
		begin: (*trial).narrowLink, length: shedding},
	{name: "follower-fsync-slow", suite: suite.Nightly, ofFollower: true, spreadReads: true, load: manyRecords,
		begin: (*trial).delayFsyncs, length: shedding},
}

// stallsOnKafka lists the cells in which a client does not go on during the fault with Apache Kafka either. They are
// reported, but do not fail.
var stallsOnKafka = map[string]bool{
	"leader-silent/kafkajs": true, // It repeats each request at the same node.

	// This happens only if the silence begins during EndTransaction. The client then never asks for metadata.
	"leader-silent/franz-go-transactions": true,
}

// goOnPatience is how long a client may take to go on. librdkafka needs two minutes to leave a silent replica: its
// request times out, and then two connections. After five minutes most clients would ask for metadata anyway.
const goOnPatience = 3 * time.Minute

// TestDefaultClientsOutliveANode has clients with their default settings write and read through the fault of one node.
// It reports the longest pause of each. No acknowledged record may be missing, and each client must go on while the
// fault lasts.
func TestDefaultClientsOutliveANode(t *testing.T) {
	suite.Need(t, suite.Full)
	binary := processtest.Build(t)
	columns := append(nativeColumns(t, binary), kafkaColumns(t)...)

	for _, o := range outages {
		t.Run(o.name, func(t *testing.T) {
			suite.Need(t, o.suite)
			startWaxwingTrial(t, binary, o).run(o, columns)
		})
	}
}

// TestDefaultClientsOnApacheKafka measures the same pauses with Apache Kafka. Its stalls and losses are only reported.
func TestDefaultClientsOnApacheKafka(t *testing.T) {
	suite.Need(t, suite.Nightly)
	columns := kafkaColumns(t)
	kafka := startApacheKafka(t)

	for _, o := range outages {
		if o.onKafka {
			t.Run(o.name, func(t *testing.T) { kafka.newTrial(t, o).run(o, columns) })
		}
	}
}

// brokers is what differs between Waxwing and Apache Kafka.
type brokers interface {
	// createTopic creates the topic of a service, and its group if that is needed.
	createTopic(tr *trial, s *service)
	// chooseVictim gives the victim the role that the outage needs.
	chooseVictim(tr *trial, o outage)
	// start starts a node again, and waits as an operator would before stopping the next one.
	start(tr *trial, id string)
	// judge is called after the fault with what the services have seen.
	judge(tr *trial, o outage, s *service)
}

// trial is one outage on one cluster.
type trial struct {
	*cell
	brokers brokers
	links   *processtest.Links
	victim  string
}

func (tr *trial) run(o outage, columns []column) {
	tr.brokers.chooseVictim(tr, o)

	var services []*service
	for _, c := range columns {
		tr.Run(c.name, func(t *testing.T) { c.library.need(t, "outage") }) // This reports a client that is missing.
		if c.library.missing != "" {
			continue
		}

		// Services start one after the other, because many starting processes would starve the nodes.
		s := tr.startService(c)
		services = append(services, s)
		if tr.awaitAll([]*service{s}, goOnPatience, func(s *service) bool { return len(s.acknowledged()) > 0 }) != nil {
			tr.Fatalf("%s does not write before the fault", s.name)
		}
	}
	for _, s := range tr.awaitServices(services, goOnPatience) {
		tr.Fatalf("%s does not work before the fault", s.name)
	}

	// An election while the clients start may have changed the roles.
	tr.brokers.chooseVictim(tr, o)
	for _, s := range tr.awaitServices(services, goOnPatience) {
		tr.Fatalf("%s does not work after a transfer of leadership", s.name)
	}

	stopLoad := tr.startLoad(o.load)
	defer stopLoad()

	began := time.Now()
	heal := sync.OnceFunc(o.begin(tr))
	defer heal()

	tick.Pause(tr.ctx, o.length)
	for _, s := range tr.awaitServices(services, goOnPatience) {
		s.stalled = true
	}

	// The return of a node can stall clients, too.
	stopLoad()
	heal()
	ended := time.Now()
	for _, s := range tr.awaitServices(services, goOnPatience) {
		s.stuck = true
	}

	for _, s := range services {
		s.stopWriting()
	}
	tr.awaitAll(services, goOnPatience, func(s *service) bool { return len(s.unread()) == 0 })

	var table strings.Builder
	for _, s := range services {
		fmt.Fprintf(&table, "\n%-30s %s", s.name, s.report(began, ended))
		tr.brokers.judge(tr, o, s)
	}
	tr.Logf("the longest pause of the writer / of the reader, in seconds:%s", &table)
}

// awaitServices waits until a new record has passed through each partition of each service. It returns the services
// for which that takes too long.
func (tr *trial) awaitServices(services []*service, patience time.Duration) (late []*service) {
	now := time.Now()
	return tr.awaitAll(services, patience, func(s *service) bool { return s.worksSince(now) })
}

func (tr *trial) awaitAll(services []*service, patience time.Duration, done func(*service) bool) (late []*service) {
	ctx, cancel := context.WithTimeout(tr.ctx, patience)
	defer cancel()

	for range tick.NowAndEvery(ctx, servicePace) {
		late = nil
		for _, s := range services {
			if !done(s) {
				late = append(late, s)
			}
		}
		if len(late) == 0 {
			break
		}
	}
	return late
}

// startLoad publishes records without waiting for their outcomes. Apache Kafka has no native client, and gets no load.
func (tr *trial) startLoad(l load) (stop func()) {
	if l.perSecond == 0 || tr.native == nil {
		return func() {}
	}

	tr.create("load", 1)
	return tick.Start(tr.ctx, func(ctx context.Context) {
		for range tick.Every(ctx, time.Second/time.Duration(l.perSecond)) {
			tr.native.PublishAsync(ctx, "load", client.Record{Body: incompressible(l.bytes)})
		}
	})
}

func (tr *trial) kill() (heal func()) {
	tr.cluster.Kill(tr.victim)
	return func() { tr.brokers.start(tr, tr.victim) }
}

// stop ends the victim as an operator would.
func (tr *trial) stop() (heal func()) {
	tr.must(tr.cluster.Process(tr.victim).Stop(tr.ctx))
	return func() { tr.brokers.start(tr, tr.victim) }
}

func (tr *trial) cutOff() (heal func()) { return tr.links.Cut(tr.victim) }

// silence freezes the leader, and keeps the other nodes apart for a while, so that their election is slow.
func (tr *trial) silence() (heal func()) {
	const election = 5 * time.Second
	heal = tr.healer(processtest.Freeze(tr.cluster.Process(tr.victim).PID()))

	reconnect := tr.links.Cut(tr.fromVictim()[1])
	tick.Pause(tr.ctx, election)
	reconnect()

	return heal
}

// slowAtTimes lets each fsync take 2 s, for 8 s of every 12.
func (tr *trial) slowAtTimes() (heal func()) {
	pid := tr.cluster.Process(tr.victim).PID()
	tr.healer(processtest.DelayFsync(pid, 0))() // This skips the test if the fault is impossible here.

	return tick.Start(tr.ctx, func(ctx context.Context) {
		for range tick.NowAndEvery(ctx, 12*time.Second) {
			speedUp, err := processtest.DelayFsync(pid, 2*time.Second)
			if err == nil {
				tick.Pause(ctx, 8*time.Second)
				err = speedUp()
			}
			if err != nil {
				tr.Error(err)
			}
		}
	})
}

// restartAll restarts one node after the other. Each stays away long enough to miss many entries.
func (tr *trial) restartAll() (heal func()) {
	const downtime = 10 * time.Second
	for _, id := range tr.fromVictim() {
		process := tr.cluster.Process(id)
		tr.must(process.Signal(syscall.SIGTERM))
		<-process.Done()

		tick.Pause(tr.ctx, downtime)
		tr.brokers.start(tr, id)
	}
	return func() {}
}

const kafkaPort = "the Kafka port"

func (tr *trial) relayKafkaPort() { tr.links.RelayKafka(kafkaPort, tr.victim) }

// blockKafkaPort hides a node from Kafka's clients. The other nodes still take it for healthy.
func (tr *trial) blockKafkaPort() (heal func()) { return tr.links.Cut(kafkaPort) }

func (tr *trial) mountSmallDisk() { tr.cluster.MountTmpfs("data-"+tr.victim, 400<<20) }

// fillDisk leaves 15 MiB free.
func (tr *trial) fillDisk() (heal func()) {
	logtest.Expect(tr, "the disk has less free space than storage.guard_bytes", "writing waits until there is disk space")

	ballast, err := os.Create(tr.cluster.File("data-" + tr.victim + "/ballast"))
	tr.must(err)
	defer ballast.Close()

	var disk syscall.Statfs_t
	tr.must(syscall.Statfs(ballast.Name(), &disk))
	tr.must(syscall.Fallocate(int(ballast.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize-15<<20))

	return func() { tr.must(os.Remove(ballast.Name())) }
}

// narrowLink lets a third of the load pass.
func (tr *trial) narrowLink() (heal func()) { return tr.links.Narrow(tr.victim, 200_000) }

func (tr *trial) delayFsyncs() (heal func()) {
	return tr.healer(processtest.DelayFsync(tr.cluster.Process(tr.victim).PID(), 50*time.Millisecond))
}

// healer takes the results of a fault of package processtest. It skips the test if this machine cannot inject that.
func (tr *trial) healer(heal processtest.Heal, err error) func() {
	if errors.Is(err, errors.ErrUnsupported) {
		tr.Skip(err)
	}
	tr.must(err)

	return func() { tr.must(heal()) }
}

// fromVictim returns the IDs of all nodes, and that of the victim first. Clients get the addresses in this order.
func (tr *trial) fromVictim() []string {
	i := slices.Index(tr.cluster.IDs, tr.victim)
	return slices.Concat(tr.cluster.IDs[i:], tr.cluster.IDs[:i])
}

func incompressible(bytes int) []byte {
	body := make([]byte, bytes)
	rand.Read(body)
	return body
}

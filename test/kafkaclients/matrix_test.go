package clients

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

const matrixPolicy = `
bindings:
  - identity: spiffe://test.example/client/native
    allow:
      - {verbs: [publish, subscribe, manage], topics: [">"]}
      - {verbs: [observe, admin, backup]}
  - identity: "spiffe://test.example/client/*"
    allow:
      - {verbs: [publish], topics: ["*", "write-only.*"]}
      - {verbs: [subscribe], topics: ["*", "read-only.*"]}
      - {verbs: [consume], topics: ["*"], groups: [">"]}
      - {verbs: [transact], transactional_ids: ["*"]}
`

// row is what every client must be able to do.
type row struct {
	name string
	test func(*cell)
}

var shortRows = []row{
	{"produce", roundTrip(driver.Job{}, plain)},
	{"idempotent", roundTrip(driver.Job{Idempotent: true}, plain)},
	{"gzip", roundTrip(driver.Job{Compression: "gzip"}, compressible)},
	{"snappy", roundTrip(driver.Job{Compression: "snappy"}, compressible)},
	{"lz4", roundTrip(driver.Job{Compression: "lz4"}, compressible)},
	{"zstd", roundTrip(driver.Job{Compression: "zstd"}, compressible)},
	{"headers", roundTrip(driver.Job{}, withHeaders)},
	{"null-header", roundTrip(driver.Job{}, withNullHeader)},
	{"tombstone", roundTrip(driver.Job{}, tombstone)},
	{"empty-value", roundTrip(driver.Job{}, emptyValue)},
	{"timestamp", roundTrip(driver.Job{}, outOfOrder)},
	{"denied-produce", denied(driver.Produce, "read-only")},
	{"denied-consume", denied(driver.Consume, "write-only")},
	{"denied-metadata", denied(driver.Produce, "hidden")},
	{"denied-transaction", deniedTransaction},
	{"transaction", transaction},
	{"fenced-transaction", fencedTransaction},
}

var longRows = []row{
	{"revoked", revoked},
	{"hidden-end", hiddenEnd},
}

// groupRows run with each protocol that the client has.
var groupRows = []row{
	{"member-killed", memberKilled},
	{"no-lag", noLag},
}

// cellsPerCore keeps the clients from starving the nodes. If all start at once on a busy machine, the nodes lose their
// leader, and members their sessions, in rows that expect no fault.
const cellsPerCore = 4

// TestMatrix runs every row with every client on one cluster. -run Matrix/sarama/zstd chooses cells. The cells mostly
// wait, so more run at once than t.Parallel would allow.
func TestMatrix(t *testing.T) {
	suite.Need(t, suite.Full)
	all := append(libraries(t), fetchedLibraries(t)...)
	m := &matrix{cluster: processtest.Start(t, processtest.Options{Nodes: 3, Kafka: true, Binary: processtest.Build(t),
		Policy: []byte(matrixPolicy), Settings: map[string]string{sessionSetting: driver.SessionTimeout.String()}})}
	m.native = m.cluster.Dial(t, m.cluster.ClientOptions(nativeName, 0))

	var cells sync.WaitGroup
	running := make(chan struct{}, cellsPerCore*runtime.GOMAXPROCS(0))
	start := func(l library, rows ...row) {
		running <- struct{}{}
		cells.Go(func() {
			defer func() { <-running }()
			m.run(t, l, rows...)
		})
	}

	for _, l := range all {
		start(l, shortRows...)
		for _, r := range longRows {
			start(l, r)
		}
	}

	for _, l := range withEachProtocol(all...) {
		for _, r := range groupRows {
			start(l, r)
		}
	}

	cells.Wait()
	m.runFailover(t, all)
}

// matrix is what the cells share.
type matrix struct {
	cluster *processtest.Cluster
	native  *client.Client
}

// cell is one row with one client.
type cell struct {
	*testing.T
	*matrix
	library library
	topic   string
	ctx     context.Context
	changed chan struct{} // gets a signal when a process of the cell has printed something or ended
	history *history.Recorder
	onEvent func(driver.Event) // for the processes that start later; may be nil
}

func (m *matrix) run(t *testing.T, l library, rows ...row) {
	for _, r := range rows {
		t.Run(l.column()+"/"+r.name, func(t *testing.T) {
			l.need(t, r.name)
			r.test(m.newCell(t, l, r.name))
		})
	}
}

func (m *matrix) newCell(t *testing.T, l library, name string) *cell {
	return &cell{T: t, matrix: m, library: l, topic: l.column() + "-" + name, ctx: beforeTimeout(t),
		changed: make(chan struct{}, 1), history: history.NewRecorder()}
}

// beforeTimeout ends shortly before go test gives up, so that a test that hangs can stop its processes and say why.
func beforeTimeout(t *testing.T) context.Context {
	deadline, ok := t.Deadline()
	if !ok {
		return t.Context()
	}
	ctx, cancel := context.WithDeadline(t.Context(), deadline.Add(-5*time.Second))
	t.Cleanup(cancel)
	return ctx
}

// await waits until the output of the cell's processes meets a condition. It fails if p ends before.
func (c *cell) await(p *process, what string, condition func() bool) {
	c.Helper()
	for ended := p.ended(); !condition(); ended = p.ended() {
		if ended {
			c.Fatalf("%s ended before %s", p.name, what)
		}
		<-c.changed
	}
}

// pace is the time between two records of a steady producer.
const pace = 20 * time.Millisecond

// produceUntil feeds a producer steadily until a condition holds. kcat reports answers only while it gets input.
func (c *cell) produceUntil(p *process, what string, condition func() bool) {
	c.Helper()
	for next := time.Tick(pace); !condition(); <-next {
		if p.ended() {
			c.Fatalf("%s ended before %s", p.name, what)
		}
		p.offer(plain(len(p.sent)))
	}
}

func (c *cell) create(topic string, partitions uint32) {
	c.Helper()
	_, err := c.native.Topics().Create(c.ctx, topic, client.TopicSpec{Partitions: partitions})
	c.must(err)
}

func (c *cell) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

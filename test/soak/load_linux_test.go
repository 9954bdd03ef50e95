package soak

import (
	"context"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
)

// workloads are the clients. Each runs until its context ends, and calls progress whenever it has achieved something.
// Those that write stop first, so that the others can reach the end.
var workloads = []struct {
	name   string
	writes bool
	run    func(*worker)
}{
	{"native writer", true, writeEvents("native", publishNative)},
	{"https writer", true, writeEvents("https", publishHTTPS)},
	{"kafka writer", true, writeEvents("kafka", publishKafka)},
	{"guest writer", true, writeEvents("guest", publishNative)},
	{"python writer", true, writeEvents("python", publishProgram)},
	{"typescript writer", true, writeEvents("typescript", publishProgram)},
	{"java writer", true, writeEvents("java", publishProgram)},
	{"price writer", true, writePrices},
	{"throttled writer", true, writeBulk},
	{"writer for ever", true, writeOld(forever)},
	{"bounded writer", true, writeOld(bounded)},
	{"reader for ever", false, readOld(forever)},
	{"bounded reader", false, readOld(bounded)},
	{"job writer", true, writeJobs},
	{"job worker-1", false, runJobs("native", 1)},
	{"job worker-2", false, runJobs("https", 4)},
	{"python job worker", false, runProgramJobs("python")},
	{"typescript job worker", false, runProgramJobs("typescript")},
	{"java job worker", false, runProgramJobs("java")},
	{"native order writer", true, writeNativeOrders},
	{"https order writer", true, writeHTTPSOrders},
	{"kafka order writer", true, writeKafkaOrders},
	{"order scheduler", true, scheduleOrders},
	{"native shipper", false, shipNative},
	{"https shipper", false, shipHTTPS},
	{"accountant", false, accountOrders},
	{"purger", false, purgeDeadOrders},
	{"native reader", false, followNative},
	{"https reader", false, followHTTPS},
	{"kafka reader", false, followKafka},
	{"python reader", false, followProgram("python")},
	{"typescript reader", false, followProgram("typescript")},
	{"java reader", false, followProgram("java")},
	{"node reader", false, readNodes},
	{"end reader", false, readEnds},
	{"price reader", false, readPrices},
	{"native member", false, consumeNative},
	{"https member", false, consumeHTTPS},
	{"python member", false, consumeProgram("python")},
	{"typescript member", false, consumeProgram("typescript")},
	{"java member", false, consumeProgram("java")},
	{"pipeline-1", false, transform},
	{"pipeline-2", false, transform},
	{"trimmer", false, trim},
}

// identities are those of all clients.
var identities = []string{"admin", "native", "https", "kafka", "guest", "bulk", "shop", "python", "typescript", "java"}

// load is the clients of one cluster.
type load struct {
	*site
	*journal
	members []string                  // of the cluster
	native  map[string]*client.Client // by identity; each renews the certificate for all protocols
	admin   *client.Client
	kafka   *kgo.Client
	jobs    jobLog
	orders  orderLog

	programs map[string]*clients.Program // by language, which is also the identity

	partitions atomic.Uint32 // of events
	behind     atomic.Bool   // writers wait for the slowest reader, so that a slow machine needs no more disk

	workers          []*worker
	writers, readers stage
}

// stage is workers that stop together.
type stage struct {
	stop context.CancelFunc
	ctx  context.Context
	work sync.WaitGroup
}

func (s *stage) end() {
	s.stop()
	s.work.Wait()
}

// newLoad connects to a cluster.
func newLoad(s *site, members []string) *load {
	l := &load{site: s, members: members, native: map[string]*client.Client{}, kafka: s.dialKafka(members),
		programs: map[string]*clients.Program{}}
	for i, name := range identities {
		first := i % len(members)
		ids := slices.Concat(members[first:], members[:first])
		if name == "admin" && len(members) > 1 { // a standby takes no administrative changes
			ids = voters
		}
		l.native[name] = s.dial(name, ids)
	}

	l.admin = l.native["admin"]
	l.startPrograms()
	l.writers.ctx, l.writers.stop = context.WithCancel(s.ctx)
	l.readers.ctx, l.readers.stop = context.WithCancel(s.ctx)
	return l
}

// resume starts all workloads on a cluster that must still have the durable part of an earlier history.
func (l *load) resume(earlier, durable *History) {
	h, violations := earlier.Recover(l.kept(durable))
	l.judge("the stored records", violations)
	l.start(h)
}

// start starts all workloads. They continue an earlier history, which may be empty.
func (l *load) start(earlier *History) {
	l.journal = newJournal(earlier)
	l.jobs.runs = map[int64]int{}
	l.orders.byValue = map[string]*Order{}
	l.orders.before = l.orderCounts()

	l.await("count the partitions", func(ctx context.Context) error {
		info, err := l.admin.Topics().Get(ctx, events)
		l.partitions.Store(info.Partitions)
		return err
	})

	for _, row := range workloads {
		stage := &l.readers
		if row.writes {
			stage = &l.writers
		}
		w := &worker{load: l, name: row.name, until: stage.ctx}
		l.workers = append(l.workers, w)
		stage.work.Go(func() { row.run(w) })
	}
}

// close stops all clients. It may be called again.
func (l *load) close() {
	l.writers.end()
	l.readers.end()
	l.kafka.Close()
	l.closePrograms()
	for _, c := range l.native {
		closeClient(c)
	}
}

// awaitProgress waits until each workload has achieved something more, and the pipeline with its current protocol.
func (l *load) awaitProgress() {
	l.awaitProtocol()

	var before []int64
	for _, w := range l.workers {
		before = append(before, w.achieved.Load())
	}

	for i, w := range l.workers {
		l.await("progress of the "+w.name, func(context.Context) error {
			if w.achieved.Load() == before[i] {
				return fmt.Errorf("its last error: %v", w.lastError.Load())
			}
			return nil
		})
	}
}

// anyNode returns a member, which may be the standby or down.
func (l *load) anyNode() string { return l.members[rand.N(len(l.members))] }

// worker runs one workload.
type worker struct {
	*load
	name      string
	until     context.Context // ends when the worker is to stop
	achieved  atomic.Int64
	failed    atomic.Int64
	lastError atomic.Value // a string
}

// progress counts a step, and reports whether it has succeeded. Faults make steps fail; the checker judges the rest.
func (w *worker) progress(err error) bool {
	if err == nil {
		w.achieved.Add(1)
	} else if w.until.Err() == nil {
		w.failed.Add(1)
		w.lastError.Store(err.Error())
	}
	return err == nil
}

// every yields a context for one attempt after each interval, until the worker is to stop.
func (w *worker) every(interval time.Duration) iter.Seq[context.Context] {
	return func(yield func(context.Context) bool) {
		for more := true; more && tick.Pause(w.until, interval); {
			ctx, cancel := context.WithTimeout(w.until, attemptTimeout)
			more = yield(ctx)
			cancel()
		}
	}
}

// serial makes values and names unique. It begins at the current time, so that it also differs from earlier soaks.
var serial atomic.Int64

func init() { serial.Store(time.Now().UnixMicro()) }

func unique(prefix string) string { return fmt.Sprint(prefix, " ", serial.Add(1)) }

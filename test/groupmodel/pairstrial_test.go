package groupmodel_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

const (
	group      = "workers"
	unfiltered = "unfiltered" // a second group, because a filtered one alone never empties a queue

	soon     = time.Second
	waveTime = soon + shortTTL + time.Second
	late     = 3 * time.Minute // after publishing; a full queue refuses only after a minute
	jobTime  = 10 * time.Millisecond
)

// record is a published job, and what has happened to it.
type record struct {
	job
	topic, key, body string
	appended         time.Time // or due
	runs             []run     // Guarded by the trial's mu.
}

type run struct{ began, ended time.Time }

// trial is one pair of features on a cluster of its own.
type trial struct {
	settings
	t       *testing.T
	cluster *brokertest.Cluster
	admin   *client.Client
	topics  []string

	began, compacted, workBegan time.Time

	mu        sync.Mutex
	records   []*record // in the order of publishing; it does not grow while workers run
	replaying bool      // Guarded by mu. Every job succeeds.
}

func newTrial(t *testing.T, features ...feature) *trial {
	tr := &trial{t: t, topics: []string{normalTopic}}
	for _, f := range features {
		if f.set != nil {
			f.set(&tr.settings)
		}
	}
	if len(tr.group.Ranks) > 0 {
		tr.topics = append(tr.topics, urgentTopic)
	}

	var archiveOptions *cluster.ArchiveOptions
	if tr.topic.Tiered {
		archiveOptions = newArchive(t)
	}

	tr.cluster = brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, AllPorts: true,
		Change: func(o *node.Options) {
			o.Replica.Archive = archiveOptions
			o.Storage.SegmentBytes = 4 << 20
			o.Replica.LogFileBytes = 1 << 20
		}})
	tr.admin = tr.cluster.Native("admin")
	tr.began = time.Now()
	return tr
}

func newArchive(t *testing.T) *cluster.ArchiveOptions {
	_, public, err := archive.GenerateKey()
	clienttest.Check(t, err)
	recipients, err := archive.ParseRecipients([]string{public})
	clienttest.Check(t, err)

	url := "file://" + t.TempDir()
	folder, err := bucket.Open(url)
	clienttest.Check(t, err)

	return &cluster.ArchiveOptions{Bucket: folder, URL: url, Recipients: recipients, Keep: time.Hour}
}

func (tr *trial) must(results ...any) {
	tr.t.Helper()
	clienttest.Check(tr.t, clienttest.ErrOf(results...))
}

func (tr *trial) await(what string, check func() error) {
	tr.t.Helper()
	poll.Until(tr.t, what, 500*time.Millisecond, 5*time.Minute, check)
}

func (tr *trial) run(jobs []job) {
	tr.create()

	// Each job has one key where it stands between plain jobs, and one where it is the last before compaction.
	tr.publishWave(jobs, func(j, plain job) [][]job { return [][]job{{plain, j, plain}, {plain, j}} })
	tr.compactOrOffload()
	tr.publishWave(jobs, func(j, plain job) [][]job { return [][]job{{j, plain}, {j}} })
	if tr.topic.Queue {
		tr.checkFullQueue()
	}

	tr.cluster.Stop(tr.cluster.Leader().ID)
	tr.cluster.AwaitLeader()

	stopWorkers := tr.startWorkers()
	defer stopWorkers()

	tr.awaitIdle()
	tr.checkRuns()
	tr.checkOrder()
	tr.checkRanks()
	tr.checkCounts()
	tr.checkDeadLetters()

	stopWorkers()
	if tr.topic.Queue {
		tr.checkEmptyQueue()
	} else {
		tr.checkSubscription()
	}
}

func (tr *trial) groups() []string {
	if tr.topic.Queue && len(tr.group.Filters) > 0 {
		return []string{unfiltered, group}
	}
	return []string{group}
}

func (tr *trial) create() {
	ctx := tr.t.Context()
	tr.must(tr.admin.Topics().Create(ctx, deadTopic, client.TopicSpec{}))
	for _, name := range tr.topics {
		tr.must(tr.admin.Topics().Create(ctx, name, tr.topic))
	}

	tr.group.Topics = tr.topics
	specs := map[string]client.GroupSpec{group: tr.group, unfiltered: {Topics: tr.topics}}
	for _, name := range tr.groups() {
		tr.must(tr.admin.Groups().Create(ctx, name, specs[name], client.Earliest()))
	}
}

// publishWave publishes the jobs that keys returns for each job, by key. Transactions stay open until the jobs that
// are due soon have been appended, and all short TTLs have ended.
func (tr *trial) publishWave(jobs []job, keys func(j, plain job) [][]job) {
	producers := map[transaction]*kafkatest.Transactional{}

	for i, j := range jobs {
		for k, sequence := range keys(j, job{urgent: j.urgent}) {
			for _, j := range sequence {
				r := tr.newRecord(j, fmt.Sprint("key ", i, ".", k))
				tr.records = append(tr.records, r)
				if j.transaction == 0 {
					tr.must(tr.publish(r))
					continue
				}

				if producers[j.transaction] == nil {
					producers[j.transaction] = tr.newProducer(j.transaction)
				}
				tr.produce(producers[j.transaction], r)
			}
		}
	}

	time.Sleep(waveTime)
	for outcome, producer := range producers {
		tr.mustKafka(producer.End(outcome == committed))
	}
}

func (tr *trial) newRecord(j job, key string) *record {
	time.Sleep(time.Millisecond) // The append times then give the order of the log.

	r := &record{job: j, topic: normalTopic, key: key, body: fmt.Sprint(len(tr.records)), appended: time.Now()}
	if j.urgent {
		r.topic = urgentTopic
	}

	switch j.due {
	case dueSoon:
		r.appended = r.appended.Add(soon)
	case dueLate:
		r.appended = r.appended.Add(late)
	}
	return r
}

func (r *record) mark() []byte { return fmt.Append(nil, !r.unmarked) }

func (tr *trial) publish(r *record) error {
	out := client.Record{Key: []byte(r.key), Body: []byte(r.body), TTL: r.ttl,
		Headers: client.Headers{{Name: "marked", Value: r.mark()}}}

	if r.due != 0 {
		return clienttest.ErrOf(tr.admin.Schedule(tr.t.Context(), r.topic, out, client.DueAt(r.appended)))
	}
	return clienttest.ErrOf(tr.admin.Publish(tr.t.Context(), r.topic, out))
}

func (tr *trial) newProducer(outcome transaction) *kafkatest.Transactional {
	p := &kafkatest.Transactional{Client: kafkatest.Dial(tr.t, tr.cluster.Leader(), "producer"), ID: fmt.Sprint(outcome)}
	tr.mustKafka(p.Init())
	return p
}

func (tr *trial) produce(p *kafkatest.Transactional, r *record) {
	tr.mustKafka(p.ProduceRecords(r.topic, kmsg.Record{Key: []byte(r.key), Value: []byte(r.body),
		Headers: []kmsg.Header{{Key: "marked", Value: r.mark()}}}))
}

func (tr *trial) mustKafka(code int16) {
	tr.t.Helper()
	if code != 0 {
		tr.t.Fatalf("Kafka error %d", code)
	}
}

// compactOrOffload waits until the records so far are compacted, or only in the bucket.
func (tr *trial) compactOrOffload() {
	ctx := tr.t.Context()

	if tr.topic.Compact {
		tr.compacted = time.Now()
		index, err := admin.New(tr.admin).Storage().Erase(ctx)
		tr.must(err)

		tr.await("compaction", func() error {
			status, err := admin.New(tr.admin).Cluster().Status(ctx)
			if slices.ContainsFunc(status.Members, func(m admin.MemberInfo) bool { return m.Erased < index }) {
				return errors.New("a node has not finished")
			}
			return err
		})
	}

	if !tr.topic.Tiered {
		return
	}
	for _, name := range tr.topics {
		tr.await("offloading", func() error {
			info, err := tr.admin.Topics().Get(ctx, name)
			if err == nil && (info.Bytes > 0 || info.TieredBytes == 0) {
				return fmt.Errorf("%d bytes are local, and %d tiered", info.Bytes, info.TieredBytes)
			}
			return err
		})
	}
}

// startWorkers returns a function that stops them, and may be called again.
func (tr *trial) startWorkers() (stop func()) {
	tr.workBegan = time.Now()
	if tr.workBegan.Sub(tr.began) > late/2 {
		tr.t.Fatalf("the workers start after %v, too close to the late jobs", tr.workBegan.Sub(tr.began))
	}

	options := client.ConsumeOptions{Concurrency: 4}
	if len(tr.group.Ranks) > 0 {
		options.Concurrency = 1 // The starts then show the order of delivery.
	}
	handlers := map[string]func(context.Context, *client.Delivery) error{
		group:      tr.handle,
		unfiltered: func(context.Context, *client.Delivery) error { return nil },
	}

	ctx, cancel := context.WithCancel(tr.t.Context())
	var workers sync.WaitGroup
	for _, name := range tr.groups() {
		worker := tr.cluster.Native("worker")
		workers.Go(func() {
			err := worker.Consume(ctx, name, options, handlers[name])
			if ctx.Err() == nil {
				tr.t.Errorf("the worker of %s has ended: %v", name, err)
			}
		})
	}

	return func() {
		cancel()
		workers.Wait()
	}
}

func (tr *trial) handle(ctx context.Context, d *client.Delivery) error {
	began := time.Now()
	time.Sleep(jobTime)

	tr.mu.Lock()
	r := tr.recordOf(&d.Message)
	r.runs = append(r.runs, run{began, time.Now()})
	runs, replaying := len(r.runs), tr.replaying
	tr.mu.Unlock()

	switch {
	case replaying:
		return nil
	case r.rejected:
		return d.Term(ctx, "rejected")
	case runs <= r.failures:
		return errors.New("failed")
	}
	return nil
}

// recordOf finds the record of a message, and checks that it is unchanged.
func (tr *trial) recordOf(m *client.Message) *record {
	r := tr.records[slices.IndexFunc(tr.records, func(r *record) bool { return r.body == string(m.Body) })]

	if string(m.Key) != r.key || len(m.Headers) != 1 || string(m.Headers[0].Value) != string(r.mark()) {
		tr.t.Errorf("%v arrives with the key %q and the headers %v", r, m.Key, m.Headers)
	}
	return r
}

func (tr *trial) awaitIdle() {
	for _, name := range tr.groups() {
		tr.await(name+" to finish", func() error {
			info, err := tr.admin.Groups().Get(tr.t.Context(), name)
			if err == nil && info.Lag.Records+info.Scheduled.Count > 0 {
				return fmt.Errorf("%+v, and %d scheduled", info.Positions, info.Scheduled.Count)
			}
			return err
		})
	}
}

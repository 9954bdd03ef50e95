package clients

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

const restorerBinding = `
  - identity: spiffe://test.example/client/restorer
    allow:
      - {verbs: [import, publish, manage, consume], topics: [">"], groups: [">"]}
      - {verbs: [observe]}
`

// absence is the length of the fault. librdkafka believes only after 30 s that a topic is gone.
const absence = 40 * time.Second

// TestMatrixAfterATopicRestore removes and restores a topic under running clients. It restarts only the clients that
// docs/runbooks/deleted-topic.md names.
func TestMatrixAfterATopicRestore(t *testing.T) {
	suite.Need(t, suite.Nightly, "Kafka clients after a topic restore")
	m, restore := startWithArchive(t)

	var cells sync.WaitGroup
	defer cells.Wait()

	for _, l := range append(libraries(t), fetchedLibraries(t)...) {
		group := row{"group", func(c *cell) {
			readerOfRestoredTopic(c, restore, driver.Join)
			c.wantGroupType()
		}}
		for _, column := range withEachProtocol(l) {
			cells.Go(func() { m.run(t, column, group) })
		}

		rows := []row{{"producer", func(c *cell) { producerOfRestoredTopic(c, restore) }}}

		// Without a group, a restarted consumer has no position to keep.
		if !l.rereads && !l.losesRemovedTopic() {
			rows = append(rows, row{"no-group", func(c *cell) { readerOfRestoredTopic(c, restore, driver.Consume) }})
		}

		for _, r := range rows {
			cells.Go(func() { m.run(t, l, r) })
		}
	}
}

// losesRemovedTopic reports whether the client needs a restart. kcat may exit; franz-go never adopts a new topic ID.
func (l library) losesRemovedTopic() bool { return l.name == kcat || l.name == "franz-go" }

// startWithArchive starts a node. restore brings the removed topic of a cell back.
func startWithArchive(t *testing.T) (_ *matrix, restore func(*cell)) {
	binary := processtest.Build(t)
	key := filepath.Join(t.TempDir(), "archive.key")
	public, err := exec.CommandContext(t.Context(), binary, "archive", "keygen", key).Output()
	if err != nil {
		t.Fatal(err)
	}

	url := "file://" + t.TempDir()
	cluster := processtest.Start(t, processtest.Options{Nodes: 1, Kafka: true, Binary: binary,
		Policy:   []byte(matrixPolicy + restorerBinding),
		Settings: map[string]string{"archive.url": url, "archive.recipients": strings.TrimSpace(string(public))}})

	const restoresPerIdentity = 8 // The broker refuses more at once.
	slots := make(chan struct{}, restoresPerIdentity)

	files := cluster.ClientFiles("restorer")
	restore = func(c *cell) {
		<-time.After(absence)

		slots <- struct{}{}
		defer func() { <-slots }()

		out, err := exec.CommandContext(c.ctx, binary, "topic", "restore", c.topic, url, "--decrypt-key", key, "-y",
			"-s", cluster.Address("n1").Client, "--cert", files.Cert, "--key", files.Key, "--ca", files.CA).CombinedOutput()
		if err != nil {
			c.Fatalf("%v: %s", err, out)
		}
	}

	return &matrix{cluster: cluster, native: cluster.Dial(t, cluster.ClientOptions(nativeName, 0))}, restore
}

// readerOfRestoredTopic checks that a consumer neither skips nor repeats a record.
func readerOfRestoredTopic(c *cell, restore func(*cell), action string) {
	c.create(c.topic, 1)
	observer := c.kafkaClient(nativeName)
	p := c.start("consumer", driver.Job{Action: action}, driver.Record{})

	var want []int64
	writeAndRead := func() {
		for range kept {
			want = append(want, c.publish(c.topic, 0, plain(len(want))))
		}

		end := int64(len(want))
		c.await(p, "it read the last record", func() bool { return p.hasRead(0, end-1) })
		for again := time.Tick(driver.Interval); action == driver.Join && c.groupOffsets(observer, 1)[0] != end; {
			<-again
		}
	}

	writeAndRead()
	c.must(c.native.Topics().Delete(c.ctx, c.topic))
	restore(c)

	var beforeRestart []driver.Event
	if c.library.losesRemovedTopic() {
		p.kill()
		beforeRestart = p.all(driver.Read)
		p = c.start("restarted", p.job, driver.Record{})
	}
	writeAndRead()

	var got []int64
	for _, e := range slices.Concat(beforeRestart, p.all(driver.Read)) {
		got = append(got, e.Offset)
	}
	if !slices.Equal(got, want) {
		c.Errorf("it read the offsets %v, want %v", got, want)
	}
}

// producerOfRestoredTopic checks that a producer goes on, and that every acknowledged record is at its offset.
func producerOfRestoredTopic(c *cell, restore func(*cell)) {
	c.create(c.topic, 1)
	p := c.start("producer", driver.Job{Action: driver.Produce, Idempotent: c.library.hasIdempotence()}, plain(0))
	c.produceUntil(p, "its records were acknowledged", func() bool { return len(p.acknowledged()) >= kept })

	c.must(c.native.Topics().Delete(c.ctx, c.topic))
	p.send(plain(len(p.sent)))
	restore(c)

	if c.library.name == "franz-go" {
		c.produceUntil(p, "it refused the new topic ID", func() bool {
			return slices.ContainsFunc(p.all(driver.Answer), func(e driver.Event) bool {
				return strings.Contains(e.Error, "UNKNOWN_TOPIC_ID")
			})
		})
	}
	if c.library.losesRemovedTopic() {
		p.kill()
		p = c.start("restarted", p.job, plain(0))
	}

	firstNew := len(p.sent)
	c.produceUntil(p, "a new record was acknowledged", func() bool {
		return slices.ContainsFunc(p.acknowledged(), func(e driver.Event) bool { return e.Number >= firstNew })
	})
	p.kill()

	log := c.log(c.topic, 0)
	for _, e := range p.acknowledged() {
		if e.Offset >= int64(len(log)) || log[e.Offset].Value != c.value(p.sent[e.Number]) {
			c.Errorf("record %d was acknowledged at offset %d, but is not there", e.Number, e.Offset)
		}
	}
}

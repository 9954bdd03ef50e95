package clients

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// So many records are in the backup, are lost, and are written after the restore.
const kept, lost, added = 10, 50, 80

// restoreRows call next twice: the backup is saved during the first call, and restored during the second.
var restoreRows = []struct {
	name string
	test func(c *cell, next func())
}{
	{"group", func(c *cell, next func()) { restoredReader(c, next, driver.Join, !c.library.commitsAlone) }},
	{"no-group", func(c *cell, next func()) {
		restoredReader(c, next, driver.Consume, c.library.checksEpochs || c.library.rereads)
	}},
	{"idempotent", restoredProducer},
	{"open-transaction", restoredTransaction},
}

// TestMatrixAfterARestore restores a backup under running clients.
func TestMatrixAfterARestore(t *testing.T) {
	suite.Need(t, suite.Full)
	all, binary := append(libraries(t), fetchedLibraries(t)...), processtest.Build(t)
	m := &matrix{cluster: processtest.Start(t, processtest.Options{Nodes: 1, Kafka: true, Binary: binary,
		Policy: []byte(matrixPolicy)})}
	m.native = m.cluster.Dial(t, m.cluster.ClientOptions(nativeName, 0))
	var cells sync.WaitGroup
	var arrived [2]sync.WaitGroup
	saved, restored := make(chan struct{}), make(chan struct{})
	defer cells.Wait()
	defer close(restored)

	for _, l := range withEachProtocol(all...) {
		for _, r := range restoreRows {
			if l.consumerProtocol && r.name != "group" {
				continue
			}

			arrived[0].Add(1)
			arrived[1].Add(1)
			cells.Go(func() {
				step := 0
				m.run(t, l, row{r.name, func(c *cell) {
					r.test(c, func() {
						arrived[step].Done()
						step++
						<-[]chan struct{}{saved, restored}[step-1]
					})
				}})

				for ; step < len(arrived); step++ { // the cell was skipped, or has failed
					arrived[step].Done()
				}
			})
		}
	}

	arrived[0].Wait()
	var backup bytes.Buffer
	file, dir := m.cluster.File("backup"), m.cluster.File("data-n1")
	_, err := admin.New(m.native).SaveSnapshot(beforeTimeout(t), &backup, admin.SnapshotOptions{})
	close(saved)
	arrived[1].Wait()
	m.cluster.Kill("n1")
	if err := errors.Join(err, os.WriteFile(file, backup.Bytes(), 0o600), os.RemoveAll(dir)); err != nil {
		t.Fatal(err)
	}

	out, err := exec.Command(binary, "snapshot", "restore", file, "--data-dir", dir, "--node-id", "n1").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	m.cluster.Start("n1")
	m.native = m.cluster.Dial(t, m.cluster.ClientOptions(nativeName, 0))
}

// restoredReader pauses a consumer until the partition has grown past its position. One that does not notice the
// restore skips exactly as many records as were lost; the runbook names these clients.
func restoredReader(c *cell, next func(), action string, notices bool) {
	c.create(c.topic, 1)
	p, observer := c.start("consumer", driver.Job{Action: action}, driver.Record{}), c.kafkaClient(nativeName)
	hasRead := func(number int) bool { return p.hasReadValue(plain(number).Value) }

	write := func(from, count int) {
		for number := range count {
			c.publish(c.topic, 0, plain(from+number))
		}
	}

	catchUp := func(last int, end int64) {
		c.await(p, "it read the last record", func() bool { return hasRead(last) })
		for again := time.Tick(driver.Interval); action == driver.Join && c.groupOffsets(observer, 1)[0] != end; {
			<-again
		}
	}

	write(0, kept)
	catchUp(kept-1, kept)
	next()
	write(kept, lost)
	catchUp(kept+lost-1, kept+lost)
	c.must(p.cmd.Process.Signal(syscall.SIGSTOP))
	next()
	const first = 1000
	write(first, added)
	c.must(p.cmd.Process.Signal(syscall.SIGCONT))
	catchUp(first+added-1, kept+added)
	if notices { // a member may read on for a moment, before it learns that it has to join again
		c.await(p, "it went back", func() bool { return hasRead(first + lost - 1) })
	}

	for number := range added {
		if want := notices || number >= lost; hasRead(first+number) != want {
			c.Fatalf("it read new record %d: %v, want %v", number, !want, want)
		}
	}

	if action == driver.Join {
		c.wantGroupType()
	}
}

// restoredProducer continues with a sequence that the restored cluster does not expect.
func restoredProducer(c *cell, next func()) {
	c.create(c.topic, 1)
	p := c.start("producer", driver.Job{Action: driver.Produce, Idempotent: true}, plain(0))
	produce := func(count int) {
		sent := len(p.sent)
		c.produceUntil(p, "its records were answered", func() bool { return p.count(driver.Answer) >= sent+count })
	}

	produce(kept)
	next()
	produce(lost)
	next()
	produce(kept)
	p.finish()
	if n := len(p.acknowledged()); n != len(p.sent) {
		c.Errorf("%d of %d records were acknowledged", n, len(p.sent))
	}

	log := c.log(c.topic, 0)
	if len(log) < 2*kept || log[len(log)-1].Value != c.value(p.sent[len(p.sent)-1]) {
		c.Errorf("the log has %d records, and does not end with the last one", len(log))
	}
}

// restoredTransaction loses the second record of a transaction, whose commit must then fail.
func restoredTransaction(c *cell, next func()) {
	if c.library.name == kcat {
		c.Skip("kcat reports a record only when it gets more input, so it has no last one to lose")
	}

	c.create(c.topic, 1)
	p := c.start("producer", transacting, plain(0))
	for number := range 2 {
		p.send(plain(number))
		c.await(p, "the record was written", func() bool { return p.count(driver.Answer) > number })
		next()
	}

	p.finish()
	if log := c.log(c.topic, 0); p.count(driver.Failed) == 0 || len(log) > 0 {
		c.Errorf("the commit ended with %v, and readers get %v", p.all(driver.Failed), log)
	}
}

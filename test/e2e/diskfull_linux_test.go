package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/powercut"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// smallDisk mounts a small file system as the data folder, or skips the test.
func (p *brokerProcess) smallDisk(row, kind string, bytes int64) {
	p.t.Helper()
	p.mount("data", row, kind, bytes)
}

// mount is smallDisk for any folder. All nodes are killed before it is unmounted.
func (p *brokerProcess) mount(folder, row, kind string, bytes int64) {
	p.t.Helper()
	data, kill := p.path(folder), func() {
		for id := range p.Processes() {
			p.Kill(id)
		}
	}

	switch kind {
	case "tmpfs":
		p.MountTmpfs(folder, bytes)
	case "ext4":
		d, err := powercut.NewDisk(p.path(folder+".image"), data, bytes)
		if err != nil {
			p.t.Skipf("%s: a small file system cannot be mounted here: %v", row, err)
		}

		p.t.Cleanup(func() {
			kill()
			if err := d.Discard(); err != nil {
				p.t.Error(err)
			}
		})

		if err := errors.Join(os.RemoveAll(p.path(folder+"/lost+found")), os.Chmod(data, 0o700)); err != nil {
			p.t.Fatal(err)
		}
	}
}

// fill uses up space in steps until this many bytes are left; 0 = none. The returned function frees it.
func (p *brokerProcess) fill(left uint64) (give func()) {
	p.t.Helper()
	name := p.path("data/filler")
	f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		p.t.Fatal(err)
	}
	defer f.Close()

	block := make([]byte, 64<<10)
	for left == 0 || p.free() > left {
		if _, err := f.Write(block); errors.Is(err, unix.ENOSPC) {
			break
		} else if err != nil {
			p.t.Fatal(err)
		}
	}

	return func() {
		if err := os.Remove(name); err != nil {
			p.t.Fatal(err)
		}
	}
}

func (p *brokerProcess) free() uint64 {
	p.t.Helper()
	var st unix.Statfs_t
	if err := unix.Statfs(p.path("data"), &st); err != nil {
		p.t.Fatal(err)
	}
	return st.Bavail * uint64(st.Bsize)
}

// startFails starts the broker, which must fail, and returns its exit code and the end of its log.
func (p *brokerProcess) startFails() (code int, words string) {
	p.t.Helper()
	return p.commandFails("serve", "-c", p.path("n1.yaml"))
}

// commandFails is startFails for any command that runs a broker.
func (p *brokerProcess) commandFails(args ...string) (code int, words string) {
	p.t.Helper()
	process := p.SpawnWith("n1", launch.Options{Args: args})
	var exit *exec.ExitError
	if err := process.Wait(); !errors.As(err, &exit) {
		p.t.Fatalf("the broker ended with %v", err)
	}
	return exit.ExitCode(), process.Log()
}

// fullDisk is a broker on a small disk with a client that notes the acknowledgements.
type fullDisk struct {
	*brokerProcess
	c     *client.Client
	acked map[string]int64
}

// newFullDisk starts a broker with the smallest allowed guard.
func newFullDisk(t *testing.T, kind string, bytes int64) *fullDisk {
	t.Helper()
	s := newBrokerProcess(t)
	s.smallDisk("D-07", kind, bytes)
	s.Set(map[string]string{"storage.retention_interval": "1s"})
	s.start()
	return &fullDisk{s, s.dial("orders"), map[string]int64{}}
}

// publish waits for the acknowledgement.
func (d *fullDisk) publish(topic string, size int) error {
	ctx, cancel := context.WithCancel(d.t.Context())
	defer cancel()

	p := d.process()
	go func() {
		select {
		case <-p.Done(): // the broker is gone
			cancel()
		case <-ctx.Done():
		}
	}()

	ack, err := d.c.Publish(ctx, topic, client.Record{Body: make([]byte, size)})
	if err == nil && ack.Offset != d.acked[topic] {
		d.t.Fatalf("%s: record %d was acknowledged at offset %d", topic, d.acked[topic], ack.Offset)
	}
	if err == nil {
		d.acked[topic]++
	}
	return err
}

// untilFull publishes until the broker refuses. The refusal must give the free space in numbers.
func (d *fullDisk) untilFull(topic string, size int) {
	d.t.Helper()
	var err error
	for err == nil {
		err = d.publish(topic, size)
	}
	var rejected *client.RejectedError
	if !errors.Is(err, client.ErrFull) || !errors.As(err, &rejected) || !strings.Contains(rejected.Text,
		" MiB free, less than its guard of ") {
		d.t.Fatalf("after %v records: %v\n%s", d.acked, err, d.process().Log())
	}
	d.t.Logf("%v, with %d MiB free: %s", d.acked, d.free()>>20, rejected.Text)
}

// untilTaken publishes until the same process accepts records again.
func (d *fullDisk) untilTaken(topic string) {
	d.t.Helper()
	p := d.process()
	err := d.publish(topic, 16)
	for errors.Is(err, client.ErrFull) {
		select {
		case <-p.Done():
			d.t.Fatalf("the broker ended: %s", p.Log())
		default:
			err = d.publish(topic, 16)
		}
	}

	if err != nil {
		d.t.Fatalf("after there was space again: %v", err)
	}
	d.stillAlive()
}

// stillAlive fails if the broker ended.
func (d *fullDisk) stillAlive() {
	d.t.Helper()
	select {
	case <-d.process().Done():
		d.t.Fatalf("the broker ended: %s", d.process().Log())
	default:
	}
}

// check checks that a topic has exactly the acknowledged records.
func (d *fullDisk) check(topic string) {
	d.t.Helper()
	n := int64(0)
	err := d.c.SubscribeFunc(d.t.Context(), client.SubscribeOptions{Topics: []string{topic}, From: client.Earliest(),
		StopAtEnd: true}, func(m *client.Message) error {
		if m.Offset != n {
			return fmt.Errorf("offset %d, want %d", m.Offset, n)
		}
		n++
		return nil
	})
	if err != nil || n != d.acked[topic] {
		d.t.Errorf("%s: %d of %d records are read: %v", topic, n, d.acked[topic], err)
	}
}

// TestPublishesStopBeforeTheDiskIsFull fills a small disk with records or other files, gradually or at once. Publishes
// are refused with numbers before the disk is full; reading, trimming and deleting still work, and the broker survives.
// When space returns, it continues without a restart. It also starts after a crash on a disk without a free byte.
//
// Catalogue: D-07.
func TestPublishesStopBeforeTheDiskIsFull(t *testing.T) {
	suite.Need(t, suite.Full, "D-07")
	for _, c := range []struct {
		kind string
		mib  int64
	}{{"tmpfs", 192}, {"tmpfs", 256}, {"ext4", 256}} {
		t.Run(fmt.Sprintf("%s-%d", c.kind, c.mib), func(t *testing.T) {
			if c.kind == "tmpfs" && c.mib > 192 {
				suite.Need(t, suite.Nightly, "D-07")
			}

			d := newFullDisk(t, c.kind, c.mib<<20)
			if err := d.publish("keep", 16); err != nil {
				t.Fatal(err)
			}

			t.Run("ByRecords", func(t *testing.T) { d.byRecords() })
			t.Run("Gradually", func(t *testing.T) { d.gradually() })
			t.Run("AtOnce", func(t *testing.T) { d.atOnce() })
			t.Run("Crash", func(t *testing.T) { d.crash() })
			d.check("keep")
			if left, err := filepath.Glob(d.path("data/storage/segments/*/SEALED")); err != nil || len(left) == 0 {
				t.Errorf("no sealed segments: %v", err)
			}
		})
	}
}

// byRecords fills the disk by publishing, and frees it by deleting the topic and by retention.
func (d *fullDisk) byRecords() {
	d.untilFull("big", 16<<10)
	d.check("big")
	if err := d.c.Topics().Delete(d.t.Context(), "big"); err != nil {
		d.t.Fatalf("delete a topic on a full disk: %v", err)
	}

	d.untilTaken("keep")
	d.untilFull("short", 16<<10)
	most := uint64(1 << 20)
	if _, err := d.c.Topics().Alter(d.t.Context(), "short", client.TopicSpec{MaxBytes: most}); err != nil {
		d.t.Fatalf("shorten retention on a full disk: %v", err)
	}
	d.untilTaken("keep")
}

// gradually lets another process use up the disk bit by bit while records are published.
func (d *fullDisk) gradually() {
	var give func()
	for left := d.free(); left > 1<<20; left = left * 3 / 4 {
		give = d.fill(left)
		if err := d.publish("keep", 16); err != nil && !errors.Is(err, client.ErrFull) {
			d.t.Fatalf("with %d MiB left: %v", left>>20, err)
		}
		d.stillAlive()
	}

	give()
	d.untilTaken("keep")
	for _, err := os.Stat(d.path("data/raft/RESERVE")); err != nil; _, err = os.Stat(d.path("data/raft/RESERVE")) {
		d.untilTaken("keep") // the raft log checks its reserve once a second
	}
}

// atOnce lets another process take the last byte at once, faster than the guard can notice.
func (d *fullDisk) atOnce() {
	var futures []*client.Future
	for range 200 {
		futures = append(futures, d.c.PublishAsync(d.t.Context(), "keep", client.Record{Body: make([]byte, 4<<10)}))
	}

	give := d.fill(0)
	for _, f := range futures {
		if _, err := f.Wait(d.t.Context()); err == nil {
			d.acked["keep"]++
		} else if !errors.Is(err, client.ErrFull) {
			d.t.Fatalf("on a disk without a free byte: %v", err)
		}
	}

	d.untilFull("keep", 16)
	d.check("keep")
	if err := d.c.Topics().Delete(d.t.Context(), "short"); err != nil {
		d.t.Errorf("delete a topic on a disk without a free byte: %v", err)
	}

	d.stillAlive()
	give()
	d.untilTaken("keep")
}

// crash kills the broker on a disk without a free byte. It starts again, refuses publishes, and accepts them when there
// is space.
func (d *fullDisk) crash() {
	give := d.fill(0)
	d.kill()
	d.start()
	d.check("keep")
	d.untilFull("keep", 16)
	give()
	d.untilTaken("keep")
	give = d.fill(0) // the same with a clean stop
	ctx, cancel := context.WithTimeout(d.t.Context(), time.Minute)
	defer cancel()

	if err := d.process().Stop(ctx); err != nil {
		d.t.Errorf("a clean stop on a full disk: %v\n%s", err, d.process().Log())
	}

	d.start()
	d.check("keep")
	give()
	d.untilTaken("keep")
}

// TestDiskFillsAtOnceBeforeATableIsWritten: another process takes all free space of a large disk after the node has
// checked it, and before the last table of a segment is written. The node keeps running, with all records.
//
// Catalogue: D-07.
func TestDiskFillsAtOnceBeforeATableIsWritten(t *testing.T) {
	suite.Need(t, suite.Full, "D-07")
	s := newBrokerProcess(t)
	s.smallDisk("D-07", "tmpfs", 256<<20)
	s.SpawnWith("n1", launch.Options{Env: []string{failpoint.EnvVar + "=seal.room=stop-after"}})
	s.Await("n1")

	d := &fullDisk{s, s.dial("orders"), map[string]int64{}}
	node := d.process()

	ended := make(chan error, 1)
	go func() {
		var err error
		for err == nil {
			err = d.publish("keep", 16<<10)
		}
		ended <- err
	}()

	if err := powercut.AwaitStop(node.PID()); err != nil {
		t.Fatalf("%v\n%s", err, node.Log())
	}

	give := d.fill(0)
	if err := node.Signal(unix.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; !errors.Is(err, client.ErrFull) {
		t.Fatalf("a publish on the full disk: %v, want ErrFull", err)
	}

	give()
	d.untilTaken("keep")
	if log := node.AwaitLog("segment sealed"); !strings.Contains(log, "segment sealed") {
		t.Fatalf("the segment is not sealed:\n%s", log)
	}
	d.check("keep")
}

// TestTooSmallDiskStopsTheStart: a broker does not start on a disk that could not take a record, and names the setting
// to change. With that setting it takes records.
//
// Catalogue: D-07.
func TestTooSmallDiskStopsTheStart(t *testing.T) {
	suite.Need(t, suite.Full)
	s := newBrokerProcess(t)
	s.smallDisk("D-07", "tmpfs", 64<<20)
	code, words := s.startFails()
	if want := "the disk of " + s.path("data/storage") + " has 64 MiB, but "; code != cmdtest.ExitConfig ||
		!strings.Contains(words, want) || !strings.Contains(words, ": use a disk of at least ") {
		t.Errorf("exit code %d, without %q\n%s", code, want, words)
	}
	code, words = s.commandFails("dev", "--dir", s.path("data"), "--listen", "127.0.0.1:0")
	if code != cmdtest.ExitUsage || !strings.Contains(words, "has 64 MiB") ||
		!strings.Contains(words, "larger disk with --dir") {
		t.Errorf("dev: exit code %d\n%s", code, words)
	}

	s = newBrokerProcess(t)
	s.smallDisk("D-07", "tmpfs", 192<<20)
	s.Set(map[string]string{"storage.guard_bytes": "190000000"})
	code, words = s.startFails()
	advice := regexp.MustCompile(`set storage\.guard_bytes to (\d+) or less`).FindStringSubmatch(words)
	if code != cmdtest.ExitConfig || advice == nil {
		t.Fatalf("exit code %d, without a setting\n%s", code, words)
	}
	s.Set(map[string]string{"storage.guard_bytes": advice[1]})
	s.start()
	d := &fullDisk{s, s.dial("orders"), map[string]int64{}}
	if err := d.publish("keep", 16); err != nil {
		t.Errorf("with the guard of the message, and %d bytes free: %v", d.free(), err)
	}
}

// TestFullDiskAtTheFirstStartIsExplained: a disk that is full before the first start leads to a clear message.
//
// Catalogue: D-07.
func TestFullDiskAtTheFirstStartIsExplained(t *testing.T) {
	suite.Need(t, suite.Full, "D-07")
	s := newBrokerProcess(t)
	s.smallDisk("D-07", "tmpfs", 192<<20)
	give := s.fill(0)
	if code, words := s.startFails(); code != cmdtest.ExitFull || !strings.Contains(words, "no space left") {
		t.Errorf("on a full disk: exit code %d\n%s", code, words)
	}
	give()
	s.start()
}

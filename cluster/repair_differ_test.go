package cluster_test

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// logBuffer collects what nodes log. A line can still come when a node has stopped: nobody waits for the last of raft's
// goroutines.
type logBuffer struct {
	mu  sync.Mutex
	out bytes.Buffer // Guarded by mu.
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.out.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.out.String()
}

// lines counts the lines that contain all the words.
func (b *logBuffer) lines(words ...string) (n int) {
	for line := range strings.Lines(b.String()) {
		has := true
		for _, w := range words {
			has = has && strings.Contains(line, w)
		}
		if has {
			n++
		}
	}
	return n
}

// TestReplicasDiffer: one node has sealed different batches for the same entries, and all segments are intact. Every
// node reports it once. None replaces its segment, since none can tell which is wrong.
func TestReplicasDiffer(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	synctest.Test(t, func(t *testing.T) {
		var words logBuffer
		root, twin := t.TempDir(), t.TempDir()
		change := func(o *cluster.Options) {
			o.CompareEvery = time.Minute
			o.Logger = slog.New(slog.NewTextHandler(&words, nil))
		}

		start := func(dir string) *replicaSet {
			c := newReplicaSetIn(t, dir, nil)
			c.ids, c.change = three, change
			for _, id := range three {
				c.start(id)
			}
			return c
		}

		c := start(root) // both histories need the same ids
		p := createTopic(t, c.leader().Replica, "orders")
		c.settle(c.followers()...)
		for _, id := range three {
			c.stop(id)
		}

		if err := copyDir(twin, root); err != nil {
			t.Fatal(err)
		}

		for _, dir := range []string{twin, root} { // the same history twice, with other bytes in segment 2
			c := start(dir)
			for i := range 3 {
				body := []byte("the same")
				if i == 1 && dir == twin {
					body = []byte("others!!")
				}
				if r, _, err := c.leader().Replica.ProposeAndWait(t.Context(),
					publish(p, 1, uint64(i), body)); err != nil || !r.Status.Done() {
					t.Fatal(r, err)
				}

				synctest.Wait()
				c.leader().pad(t, 50*(i+1)-int(c.leader().Replica.Raft().LastIndex())) // at the same entries
				c.seal(c.followers()...)
			}

			c.settle(c.followers()...)
			if dir == twin {
				for _, id := range three {
					c.stop(id)
				}
				continue
			}

			odd := c.followers()[0]
			c.stop(odd.id)
			to := c.segment(odd, second)
			if err := errors.Join(os.RemoveAll(to),
				copyDir(to, strings.Replace(to, root, twin, 1))); err != nil {
				t.Fatal(err)
			}

			odd = c.start(odd.id)
			c.settle(odd)
			time.Sleep(10 * time.Minute)
			if got := words.lines("a segment differs", second, "node="+string(odd.id)); got != 2 {
				t.Errorf("the others said %d times that %s differs", got, odd.id)
			}
			if got := words.lines("a segment differs", second, "nodes_as_that_one=", `damaged_here=""`); got != 4 {
				t.Errorf("%d differences were told of", got)
			}

			for _, m := range c.allNodes() {
				if m.Log.Repairer.NeedsRepair() {
					t.Errorf("%s: %v", m.id, m.Log.Scrubber.CheckSegments())
				}

				want := "the same"
				if m == odd {
					want = "others!!"
				}
				if b, _, _, err := m.Log.Read(p, 1, 1, nil); m == odd &&
					(err != nil || !bytes.Contains(b, []byte(want))) {
					t.Errorf("%s: %q, %v", m.id, b, err)
				}
			}

			// Even a damaged segment is not replaced by that of the others, because its sealed digest differs.
			flipFile(t, one(t, to, "*.sst"), 20, 1)
			c.scrubbed(odd)
			time.Sleep(10 * time.Minute)
			if !odd.Log.Repairer.NeedsRepair() || words.lines("segments repaired") > 0 {
				t.Error("a segment with other batches came in the place of a damaged one")
			}
		}
	})
}

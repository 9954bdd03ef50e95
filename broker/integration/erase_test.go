package integration

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestEraseWithin: deleted and expired records leave the disk by themselves in time, the metric shows how long they
// have waited, and a broker that has nothing to erase does no work for it.
func TestEraseWithin(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		dir, secret := t.TempDir(), []byte("SECRET-1")
		n := brokertest.Start(t, brokertest.Options{Memory: true, Dir: dir,
			Change: func(o *node.Options) { o.Replica.EraseWithin = time.Minute }})
		c := n.Cluster.Native("orders")
		publish := func(topic string, r client.Record) {
			if _, err := c.Publish(t.Context(), topic, r); err != nil {
				t.Fatal(err)
			}
		}

		for way, remove := range map[string]func(){
			"expired": func() { publish("kept", client.Record{Body: secret, TTL: time.Millisecond}) },
			"deleted": func() {
				publish("removed", client.Record{Body: secret})
				if err := c.Topics().Delete(t.Context(), "removed"); err != nil {
					t.Fatal(err)
				}
			},
		} {
			publish("kept", client.Record{Body: make([]byte, 100<<10)})
			remove()
			time.Sleep(20 * time.Second)
			if age := unerasedSeconds(t, n); age < 19 || age > 21 || !anyFileHas(t, dir, secret) {
				t.Errorf("%s 20 s ago: the metric shows %v s, or the record is gone too soon for this test", way, age)
			}

			time.Sleep(40 * time.Second)
			if age := unerasedSeconds(t, n); age != 0 || anyFileHas(t, dir, secret) {
				t.Errorf("%s a minute ago: the metric shows %v s, or the record is still on the disk", way, age)
			}
		}

		before := n.Replica.View().Segment()
		time.Sleep(3 * time.Minute)
		if n.Replica.View().Segment() != before {
			t.Errorf("an idle broker went from segment %d to %d", before, n.Replica.View().Segment())
		}
	})
}

// TestEraseEndsAlthoughRoundsAreLate has records that expire all the time, and rounds that take longer than they may.
// So the next round is always due when one ends.
func TestEraseEndsAlthoughRoundsAreLate(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true, Change: func(o *node.Options) {
			o.Replica.EraseWithin = 10 * time.Millisecond
		}})
		c := n.Cluster.Native("admin")

		publishFor := func(d time.Duration) {
			const pause = 20 * time.Millisecond
			for range d / pause {
				_, err := c.Publish(t.Context(), "news", client.Record{Body: []byte("brief"), TTL: time.Millisecond})
				clienttest.Check(t, err)
				time.Sleep(pause)
			}
		}

		publishFor(2 * time.Second)
		index, err := admin.New(c).Storage().Erase(t.Context())
		clienttest.Check(t, err)
		publishFor(8 * time.Second)

		info, err := admin.New(c).Cluster().Status(t.Context())
		clienttest.Check(t, err)
		if erased := info.Members[0].Erased; erased < index {
			t.Errorf("the node has erased up to entry %d, want %d", erased, index)
		}
		if newest := n.Replica.View().Erasure().Index; newest != index {
			t.Errorf("the round of entry %d has left slower nodes no time to complete that of entry %d", newest, index)
		}
	})
}

func unerasedSeconds(t *testing.T, n *brokertest.Node) float64 {
	families, err := n.Registry.Gather()
	for _, f := range families {
		if f.GetName() == "waxwing_storage_unerased_seconds" {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	t.Fatalf("there is no metric: %v", err)
	return 0
}

// anyFileHas looks at the first MiB of each file. What follows in this test is reserved space.
func anyFileHas(t *testing.T, dir string, text []byte) (found bool) {
	start := make([]byte, 1<<20)
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if f, failed := os.Open(path); failed == nil {
			n, _ := f.ReadAt(start, 0)
			found, err = found || bytes.Contains(start[:n], text), f.Close()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// eraseNow erases, and gives the broker less time than it needs for a second attempt.
func eraseNow(t *testing.T, c *client.Client) {
	t.Helper()
	index, err := admin.New(c).Storage().Erase(t.Context())
	time.Sleep(5 * time.Second)
	info, _ := admin.New(c).Cluster().Status(t.Context())
	if err != nil || info.Members[0].Erased < index {
		t.Fatalf("the round of entry %d has not ended: %+v, %v", index, info.Members, err)
	}
}

// TestEraseScheduleInMemory: the schedule spans several segments, and is still in the node's cache.
func TestEraseScheduleInMemory(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		n := brokertest.Start(t, brokertest.Options{Memory: true, Dir: dir})
		c := n.Cluster.Native("orders")
		for _, body := range []string{"waits", "SECRET-1", "waits", "SECRET-2", "waits"} {
			s, err := c.Schedule(t.Context(), "later", client.Record{Body: []byte(body)}, client.Delay(time.Hour))
			if err == nil && body != "waits" {
				err = errors.Join(c.CancelScheduled(t.Context(), s.ID), n.Replica.Rotate(t.Context()))
			}
			if err != nil {
				t.Fatal(err)
			}
		}

		eraseNow(t, c)
		if anyFileHas(t, dir, []byte("SECRET")) {
			t.Error("a cancelled record is still on the disk")
		}
	})
}

// TestErasedOriginalIsGone: a dead letter whose original has expired and was erased cannot be replayed, also while the
// original is still in the node's cache.
func TestErasedOriginalIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.Start(t, brokertest.Options{Memory: true}).Cluster.Native("orders")
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}

		_, err := c.Publish(t.Context(), "orders", client.Record{Body: []byte("soon gone"), TTL: time.Second})
		must(err)
		_, err = c.Groups().Create(t.Context(), "g", client.GroupSpec{Topics: []string{"orders"}, DeadLetter: "dead"},
			client.Earliest())
		must(err)
		k, err := c.OpenConsumer(t.Context(), "g", client.ConsumeOptions{})
		must(err)
		d, err := k.Next(t.Context())
		must(err)
		must(errors.Join(d.Term(t.Context(), "bad"), k.Close()))
		time.Sleep(time.Second)
		eraseNow(t, c)
		var gone []bool
		for r, err := range c.Groups().DeadRecords(t.Context(), "g") {
			must(err)
			gone = append(gone, r.Gone)
		}

		if len(gone) != 1 || !gone[0] {
			t.Errorf("of the dead records, these are gone: %v; want the only one", gone)
		}
	})
}

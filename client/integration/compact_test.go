package integration

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func createCompacted(t *testing.T, c *client.Client) {
	t.Helper()
	spec := client.TopicSpec{Compact: true, TombstoneAge: 30 * time.Second}
	if info, err := c.Topics().Create(t.Context(), "orders", spec); err != nil || !info.Compact {
		t.Fatal(info, err)
	}
}

// put publishes one batch. "a=1" is a value, and "a" a tombstone.
func put(t *testing.T, c *client.Client, pairs ...string) {
	t.Helper()
	var records []client.AtomicRecord
	for _, pair := range pairs {
		key, _, isValue := strings.Cut(pair, "=")
		r := client.Record{Key: []byte(key)}
		if isValue {
			r.Body = []byte(pair)
		}
		records = append(records, client.AtomicRecord{Topic: "orders", Record: r})
	}

	if _, err := c.PublishAtomic(t.Context(), records...); err != nil {
		t.Fatal(err)
	}
}

// compact seals the active segment, and lets the cleaner run once.
func compact(t *testing.T, n *brokertest.Node) {
	t.Helper()
	export, err := n.Replica.Snapshot(t.Context(), "test")
	if err != nil {
		t.Fatal(err)
	}
	export.Close()
	time.Sleep(11 * time.Second)
}

func describe(list ...*client.Message) string {
	var texts []string
	for _, m := range list {
		text := m.Body
		if text == nil {
			text = m.Key
		}
		texts = append(texts, fmt.Sprintf("%d:%s", m.Offset, text))
	}
	return strings.Join(texts, " ")
}

// wantLog reads to the end. A gap is an error.
func wantLog(t *testing.T, c *client.Client, from client.Start, want string) {
	t.Helper()
	var got []*client.Message
	err := c.SubscribeFunc(t.Context(), client.SubscribeOptions{Topics: []string{"orders"}, From: from, StopAtEnd: true,
		WindowRecords: 2}, func(m *client.Message) error { got = append(got, m); return nil })
	if err != nil || describe(got...) != want {
		t.Fatalf("from %v: %.300s, %v; want %s", from, describe(got...), err, want)
	}
}

func openTable(t *testing.T, c *client.Client, onChange func(*client.Message)) *client.Table {
	t.Helper()
	table, err := c.OpenTable(t.Context(), "orders", client.TableOptions{OnChange: onChange})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { table.Close() })
	return table
}

// TestCompactedCluster: three nodes, one of them late, end with the same segments, also after a change of the leader.
func TestCompactedCluster(t *testing.T) {
	suite.Need(t, suite.Full)
	withCluster(t, func(t *testing.T, s *testCluster) {
		c := s.dial(s.Leader())
		createCompacted(t, c)
		put(t, c, "a=1", "b=1", "c=1")
		put(t, c, "a=2")
		var changes []*client.Message
		live := openTable(t, c, func(m *client.Message) { changes = append(changes, m) })
		time.Sleep(time.Second)
		middle := time.Now()
		time.Sleep(time.Second)
		put(t, c, "a=3")
		put(t, c, "c", "a=4")
		compact(t, s.Leader())
		wantLog(t, c, client.Earliest(), "1:b=1 5:c 6:a=4")
		wantLog(t, c, client.AtOffset(4), "5:c 6:a=4")
		wantLog(t, c, client.At(middle), "5:c 6:a=4")

		late := s.IDs[slices.IndexFunc(s.IDs, func(id string) bool { return s.Nodes[id] == s.Leader() })]
		s.Kill(late)
		time.Sleep(45 * time.Second)
		wantLog(t, c, client.Earliest(), "1:b=1 6:a=4")
		s.Start(late)
		time.Sleep(3 * time.Second)
		want := s.Leader().Log.Status()[0]
		for id, n := range s.Nodes {
			if got := n.Log.Status()[0]; got.Name != want.Name || got.Contents != want.Contents || got.Contents.Records != 2 {
				t.Errorf("%s has %s %+v, the leader %s %+v", id, got.Name, got.Contents, want.Name, want.Contents)
			}
		}

		fresh := openTable(t, c, nil)
		put(t, c, "d=1")
		for _, table := range []*client.Table{live, fresh} {
			err := table.Sync(t.Context())
			if got := describe(table.Snapshot()...); err != nil || got != "1:b=1 6:a=4 7:d=1" || table.Len() != 3 {
				t.Errorf("table %s, %v", got, err)
			}
		}
		if got := describe(changes...); got != "1:b=1 2:c=1 3:a=2 4:a=3 5:c 6:a=4 7:d=1" {
			t.Errorf("changes %s", got)
		}
		if err := c.Topics().Delete(t.Context(), "orders"); err != nil {
			t.Fatal(err)
		}
		<-live.Done()
		if !errors.Is(live.Err(), client.ErrRecreated) {
			t.Error(live.Err())
		}
	})
}

// TestCompactedGroups: groups get the remaining records and settle the others, without a command for each.
func TestCompactedGroups(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n, c := memoryNode(t)
		createCompacted(t, c)
		_, err := c.PublishAtomic(t.Context(), client.AtomicRecord{Topic: "orders", Record: client.Record{Key: []byte{}}},
			client.AtomicRecord{Topic: "orders"})
		if _, ok := errors.AsType[*client.RejectedError](err); !ok {
			t.Fatalf("a batch in which one record has no key: %v", err)
		}
		put(t, c, "a=1", "b=1", "a=2", "c=1")
		put(t, c, slices.Repeat([]string{"a=3"}, 1000)...)
		put(t, c, slices.Repeat([]string{"a=3"}, 1000)...)
		put(t, c, slices.Repeat([]string{"a=3"}, 1000)...)
		put(t, c, append(slices.Repeat([]string{"a=3"}, 50), "a=4")...)
		open := func(name string, spec client.GroupSpec, window int) *client.Consumer {
			spec.Topics = []string{"orders"}
			_, err := c.Groups().Create(t.Context(), name, spec, client.Earliest())
			k, errOpen := c.OpenConsumer(t.Context(), name, client.ConsumeOptions{Window: window})
			if err = errors.Join(err, errOpen); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { k.Close() })
			return k
		}
		drain := func(name string, k *client.Consumer, want ...string) {
			t.Helper()
			before := n.Replica.View().Applied()
			for _, want := range want {
				d := next(t, k)
				d.Ack()
				if describe(&d.Message) != want {
					t.Fatalf("%s: %s, want %s", name, describe(&d.Message), want)
				}
			}
			if more, err := k.Fetch(t.Context(), 1, 10*time.Second); len(more) > 0 || err != nil {
				t.Errorf("%s: %d more records, %v", name, len(more), err)
			}
			g, err := c.Groups().Get(t.Context(), name)
			if entries := n.Replica.View().Applied() - before; err != nil || g.Positions[0].Pending != 0 ||
				g.Positions[0].Lost != 0 || entries > 30 {
				t.Errorf("%s: %+v after %d entries, %v", name, g.Positions, entries, err)
			}
		}
		// These groups have a dead record and a leased one that compaction removes.
		early, held := map[string]*client.Consumer{}, []*client.Delivery{}
		for name, deadLetters := range map[string]string{"parks": "", "copies": "dead"} {
			k := open(name, client.GroupSpec{Backoff: atOnce, DeadLetter: deadLetters, AckWait: time.Hour}, 1)
			if err := next(t, k).Term(t.Context(), "bad"); err != nil {
				t.Fatal(err)
			}
			next(t, k).Ack()
			early[name], held = k, append(held, next(t, k))
		}
		compact(t, n)
		for _, d := range held {
			d.Nack()
		}
		for name, k := range early {
			drain(name, k, "3:c=1", "3054:a=4")
			var dead []*client.DeadRecord
			for r, err := range c.Groups().PeekDeadRecords(t.Context(), name) {
				dead = append(dead, r)
				if err != nil || !r.Gone {
					t.Fatalf("%s: %+v, %v", name, r, err)
				}
			}
			if purged, err := c.Groups().Purge(t.Context(), name, dead...); purged != 1 {
				t.Errorf("%s: %d purged, %v", name, purged, err)
			}
		}
		drain("plain", open("plain", client.GroupSpec{}, 100), "1:b=1", "3:c=1", "3054:a=4")
		drain("keyed", open("keyed", client.GroupSpec{Order: client.OrderKey}, 1), "1:b=1", "3:c=1", "3054:a=4")
		drain("filtered", open("filtered", client.GroupSpec{Filters: []client.HeaderFilter{{Name: "x"}}}, 1))

		// Retention by age still applies if it is set, and is a gap.
		if _, err := c.Topics().Alter(t.Context(), "orders", client.TopicSpec{MaxAge: 30 * time.Second}); err != nil {
			t.Fatal(err)
		}
		put(t, c, "d=1")
		time.Sleep(11 * time.Second)
		if got := describe(openTable(t, c, nil).Snapshot()...); got != "3055:d=1" {
			t.Errorf("after retention: %s", got)
		}
	})
}

// TestTableBehind: a table that has missed a tombstone ends. It does not keep the key silently.
func TestTableBehind(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		c, away := s.dial(s.Leader()), s.follower()
		createCompacted(t, c)
		put(t, c, "a=1")
		var offline atomic.Bool
		table := openTable(t, s.dial(away, func(o *client.Options) {
			o.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
				if offline.Load() || address != away.Addr {
					return nil, errors.New("offline")
				}
				return s.dialContext(ctx, network, address)
			}
		}), nil)

		offline.Store(true)
		s.cut(away.Addr)
		put(t, c, "a", "b=1")
		compact(t, s.Leader())
		time.Sleep(45 * time.Second)
		offline.Store(false)
		if err := table.Sync(t.Context()); !errors.Is(err, client.ErrTableBehind) {
			t.Errorf("table %s, %v", describe(table.Snapshot()...), err)
		}
	})
}

// TestCompactedWhileTableReads: a table has not caught up if a record before its goal was replaced by one after it.
func TestCompactedWhileTableReads(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n, c := memoryNode(t)
		createCompacted(t, c)
		gates := map[string]chan struct{}{"first": make(chan struct{}), "second": make(chan struct{})}
		table := openTable(t, c, func(m *client.Message) {
			if gate := gates[string(m.Key)]; gate != nil {
				select {
				case <-gate:
				case <-t.Context().Done():
				}
			}
		})
		put(t, c, "first=1")
		large := make([]byte, 900<<10)
		rand.Read(large)
		for range 6 { // more than the table's credit
			put(t, c, "large="+string(large))
		}
		put(t, c, "a=1")
		synced := make(chan error, 1)
		go func() { synced <- table.Sync(t.Context()) }()
		compact(t, n)
		put(t, c, "second=1", "a=2")
		compact(t, n)
		close(gates["first"])
		time.Sleep(time.Second)
		if _, ok := table.Get("a"); ok || len(synced) > 0 {
			t.Fatalf("the table has the key: %t; Sync has returned: %t", ok, len(synced) > 0)
		}
		close(gates["second"])
		if err := <-synced; err != nil || table.Len() != 4 {
			t.Fatal(table.Len(), err)
		}

		// Retention by size counts the bytes that are left.
		if _, err := c.Topics().Alter(t.Context(), "orders", client.TopicSpec{MaxBytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(11 * time.Second)
		if keys := openTable(t, c, nil).Len(); keys != 4 {
			t.Errorf("%d keys are left", keys)
		}
	})
}

// TestCompactedBackup: a restored node has the compacted records, and goes on with the tombstones.
func TestCompactedBackup(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n, c := memoryNode(t)
		createCompacted(t, c)
		put(t, c, "a=1", "b=1")
		put(t, c, "a=2", "a=3", "b")
		compact(t, n)
		export, err := n.Replica.Snapshot(t.Context(), "test")
		if err != nil {
			t.Fatal(err)
		}
		defer export.Close()

		backup, err := io.ReadAll(export)
		o := recovery.RestoreOptions{File: bytes.NewReader(backup), Dir: t.TempDir(), NodeID: "n1"}
		if _, errRestore := recovery.Restore(t.Context(), o); err != nil || errRestore != nil {
			t.Fatal(err, errRestore)
		}

		restored, c := memoryNodeIn(t, o.Dir)
		for p := range n.Replica.View().Partitions() {
			if got, _ := restored.Replica.View().Partition(p.ID); got != *p || got.CleanBelow != 5 {
				t.Errorf("restored %+v, want %+v", got, p)
			}
		}

		wantLog(t, c, client.Earliest(), "3:a=3 4:b")
		time.Sleep(45 * time.Second)
		wantLog(t, c, client.Earliest(), "3:a=3 4:b") // the last record stays
		put(t, c, "c=1")
		time.Sleep(45 * time.Second)
		wantLog(t, c, client.Earliest(), "3:a=3 5:c=1")
	})
}

// TestCompactedCompressed: a compressed batch keeps its bytes, but no kind of reader gets its removed records.
func TestCompactedCompressed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := memoryNode(t)
		createCompacted(t, c)
		long := strings.Repeat("x", 8<<10)
		put(t, c, "a=1", "b="+long, "a=2", "a=3")
		compact(t, n)
		if got := n.Log.Status()[0].Contents; got.Records != 2 || got.Bytes > 1<<10 {
			t.Errorf("the segment has %+v", got)
		}

		cert, want := n.PKI.Client("orders"), "1:b="+long+" 3:a=3"
		wantLog(t, c, client.Earliest(), want)
		wantLog(t, dialNode(t, client.Options{Servers: []string{n.Addr}, CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM,
			CAPEM: n.PKI.RootsPEM(), ServerName: "localhost", Dialer: n.Cluster.DialContext, DisableCompression: true}),
			client.Earliest(), want)
		spec := client.GroupSpec{Topics: []string{"orders"}}
		if _, err := c.Groups().Create(t.Context(), "billing", spec, client.Earliest()); err != nil {
			t.Fatal(err)
		}

		k := openConsumer(t, c, 10)
		if got := describe(&next(t, k).Message, &next(t, k).Message); got != want {
			t.Errorf("the group gets %.100s", got)
		}
	})
}

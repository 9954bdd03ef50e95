package cluster_test

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/brokertest"
)

var update = flag.Bool("update", false, "write the golden data of the latest cluster version again")

// goldenFolder holds what a cluster version wrote: data.tar.gz, the data folder of a node that was killed, and
// backup.wsnap. data.txt and backup.txt list what that node showed its clients at these two moments.
func goldenFolder(v format.ClusterVersion) string { return fmt.Sprint("../testdata/formats/v", v) }

// TestU02GoldenFolders: the data folder and the backup of every cluster version open, verify, and show the same
// records, groups and schedules as when they were written. Never write the data of a released version again.
func TestU02GoldenFolders(t *testing.T) {
	if *update {
		synctest.Test(t, func(t *testing.T) { makeGolden(t, goldenFolder(format.Latest)) })
	}
	for v := format.First; v <= format.Latest; v++ {
		golden := goldenFolder(v)
		synctest.Test(t, func(t *testing.T) { // its clock is that of the data, so nothing expires or comes due
			checkGolden(t, unpackGolden(t, golden), filepath.Join(golden, "data.txt"))
			dir := t.TempDir()
			if _, err := restore(t, filepath.Join(golden, "backup.wsnap"), dir); err != nil {
				t.Fatal(err)
			}
			checkGolden(t, dir, filepath.Join(golden, "backup.txt"))
		})
	}
}

// must returns a value, or panics.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func checkGolden(t *testing.T, dir, expected string) {
	err := storage.Verify(t.Context(), filepath.Join(dir, "storage"), nil, func(s storage.SegmentStatus) {
		if s.Error != "" {
			t.Errorf("segment %s: %s", s.Name, s.Error)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	g := startGolden(t, dir)
	if diff := cmp.Diff(string(must(os.ReadFile(expected))), string(g.describe())); diff != "" {
		t.Errorf("%s (-want +got):\n%s", expected, diff)
	}
	takesMore(t, g.store)
}

// goldenNode is a broker with a client.
type goldenNode struct {
	t     *testing.T
	store *node.Store
	c     *client.Client
}

func startGolden(t *testing.T, dir string) *goldenNode {
	n := brokertest.Start(t, brokertest.Options{Dir: dir, Memory: true, Change: func(o *node.Options) {
		o.Version = "golden"
		o.Storage = storage.Options{SegmentBytes: smallSegment, GuardBytes: storage.GuardMin(smallSegment)}
		o.Replica = cluster.Options{SegmentBytes: smallSegment, LogFileBytes: 1 << 20}
	}})
	g := &goldenNode{t: t, c: n.Cluster.Native("golden")}
	g.store, _, _ = n.Parts()
	t.Cleanup(func() {
		if err := g.c.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return g
}

// describe lists what a client can see. It names each field, so that a new one does not change the text.
func (g *goldenNode) describe() (b []byte) {
	ctx, view := g.t.Context(), g.store.Replica.View()
	b = fmt.Appendf(b, "policy %d %q\n", view.Policy().Version, view.Policy().Document)
	for _, r := range view.Revocations() {
		b = fmt.Appendf(b, "revoked %s by %s: %s\n", r.Value, r.By, r.Reason)
	}
	for info, err := range g.c.Topics().List(ctx, ">") {
		b = g.describeTopic(b, must(info, err))
	}
	for info, err := range g.c.Groups().List(ctx) {
		b = g.describeGroup(b, must(g.c.Groups().Get(ctx, must(info, err).Name)))
	}
	for s, err := range g.c.Schedules(ctx, client.SchedulesOptions{All: true}) {
		b = fmt.Appendf(b, "scheduled %d for %s at %d by %s\n", must(s, err).ID, s.Topic, s.Due.UnixMilli(), s.Publisher)
	}
	return b
}

func (g *goldenNode) describeTopic(b []byte, info client.TopicInfo) []byte {
	s := &info.TopicSpec
	b = fmt.Appendln(b, "topic", info.Name, info.Incarnation, info.CreatedBy, s.MaxAge, s.MaxBytes, s.MaxRecords,
		s.Compact, s.MinAge, s.TombstoneAge)
	for _, p := range info.Offsets {
		b = fmt.Appendf(b, " partition %d, id %d, from %d to %d\n", p.Partition, p.ID, p.Low, p.Next)
		sub := must(g.c.Subscribe(g.t.Context(), client.SubscribeOptions{Topics: []string{info.Name},
			Partition: &p.Partition, From: client.Earliest(), StopAtEnd: true}))
		for m, err := range sub.Messages(g.t.Context()) {
			b = fmt.Appendf(b, "  %d at %d by %s %x policy %d: %s\n", must(m, err).Offset, m.Time.UnixMilli(), m.Publisher,
				m.PublisherSPKI[:4], m.PolicyVersion, describeRecord(&m.Record))
			if o := m.Origin; o != nil {
				b = fmt.Appendln(b, "   from", o.Topic, o.Partition, o.Offset, o.Time.UnixMilli(), o.Publisher, o.Reason,
					o.Attempts)
			}
		}
		sub.Close()
	}
	return b
}

func (g *goldenNode) describeGroup(b []byte, info client.GroupInfo) []byte {
	s := &info.GroupSpec
	b = fmt.Appendln(b, "group", info.Name, info.Paused, s.Topics, s.AckWait, s.MaxDeliver, s.Backoff, s.MaxInFlight,
		s.DeadLetter, s.Order == client.OrderKey)
	for _, f := range s.Filters {
		b = fmt.Appendf(b, " filter %q=%q\n", f.Name, f.Value)
	}
	for _, p := range info.Positions {
		b = fmt.Appendf(b, " %s/%d: ack floor %d, %d pending, %d retries, %d parked\n", p.Topic, p.Partition, p.AckFloor,
			p.Pending, p.Retries, p.Parked)
	}
	for d, err := range g.c.Groups().PeekDeadRecords(g.t.Context(), info.Name) {
		b = fmt.Appendf(b, " dead %d, %s: %s\n", must(d, err).Offset, d.Reason, describeRecord(&d.Record))
	}
	return b
}

func describeRecord(r *client.Record) string {
	b := fmt.Appendf(nil, "key %s body %s ttl %v", describeBytes(r.Key), describeBytes(r.Body), r.TTL)
	if !r.EventTime.IsZero() {
		b = fmt.Appendf(b, " event %d", r.EventTime.UnixMilli())
	}
	for _, h := range r.Headers {
		b = fmt.Appendf(b, " %q=%s", h.Name, describeBytes(h.Value))
	}
	return string(b)
}

func describeBytes(b []byte) string {
	switch {
	case b == nil:
		return "nil"
	case len(b) > 40:
		return fmt.Sprintf("(%d bytes, CRC %08x)", len(b), crc32.ChecksumIEEE(b))
	}
	return strconv.QuoteToASCII(string(b))
}

// takesMore: the node knows the earlier producers, and takes new records.
func takesMore(t *testing.T, n *node.Store) {
	t.Helper()
	found, ok := n.Replica.View().Topic("golden.full")
	if !ok {
		t.Fatal("no topic golden.full")
	}
	p := found.Partitions[0]
	end := n.Log.NextOffset(p)
	r, _, err := n.Replica.ProposeAndWait(t.Context(), publish(p, 1, uint64(end)-1, smallBody(int(end)-1)))
	if err != nil || r.Status != state.StatusDuplicate || r.Offset != end-1 {
		t.Errorf("a repeat of the last record: %+v, %v", r, err)
	}
	r, _, err = n.Replica.ProposeAndWait(t.Context(), publish(p, 1, uint64(end), smallBody(int(end))))
	if err != nil || r.Status != state.StatusOK || r.Offset != end {
		t.Errorf("a new record: %+v, %v", r, err)
	}
}

// unpackGolden copies a golden folder.
func unpackGolden(t *testing.T, version string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	f, err := os.Open(filepath.Join(version, "data.tar.gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	r := tar.NewReader(z)
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(r)
		size, err2 := strconv.ParseInt(h.PAXRecords[sizeRecord], 10, 64)
		name := filepath.Join(dir, filepath.FromSlash(h.Name))
		if err := errors.Join(err, err2, os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, b, 0o600),
			os.Truncate(name, size)); err != nil {
			t.Fatal(err)
		}
	}
}

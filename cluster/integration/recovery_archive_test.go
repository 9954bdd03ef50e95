package integration

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// archivedHistory is the archive of a node that has stopped. The test writes it, so that it decides where the base is.
type archivedHistory struct {
	node   *brokertest.Node
	dir    string // of the bucket
	reader archive.Reader
	writer archive.Writer
	stolen *identity.Signer // of node n2; it is revoked at the end
	base   archive.Base
	logs   []string // one object for each entry

	chains     map[uint64]timeline.Chain // after each entry from the base on
	checkpoint []byte                    // the content of the base

	index   uint64 // an entry after the base and before the deletion of the topic
	digest  string // of the node's own checkpoint at index
	records [][]byte
}

func newHistory(t *testing.T) *archivedHistory {
	data, ctx := t.TempDir(), t.Context()
	n := brokertest.Start(t, brokertest.Options{Dir: data, AllPorts: true})
	h := &archivedHistory{node: n, dir: t.TempDir(), stolen: n.PKI.Source("n2").Signer()}
	key, public, err := archive.GenerateKey()
	check(t, errors.Join(err, os.WriteFile(filepath.Join(h.dir, "key"), key, 0o600)))
	h.reader = archive.Reader{Bucket: must(bucket.Open("file://" + h.dir)), Trust: n.Identity.SignerTrust(),
		Keys: must(archive.ReadKeys(filepath.Join(h.dir, "key")))}
	h.writer = archive.Writer{Cluster: n.Replica.View().ClusterID(), Node: n.ID, Signer: n.Identity.Signer(),
		Recipients: must(archive.ParseRecipients([]string{public}))}
	c := n.Cluster.Native("orders")
	publish := func() {
		h.records = append(h.records, []byte(rand.Text()))
		must(c.Publish(ctx, "orders", client.Record{Body: h.records[len(h.records)-1]}))
	}
	seal := func() { must(n.Replica.Snapshot(ctx, "test")).Close() }
	defer n.Log.PauseCompaction()() // the base keeps its three segments
	must(c.Topics().Create(ctx, "orders", client.TopicSpec{Partitions: 1}))
	must(c.Topics().Create(ctx, "payments", client.TopicSpec{Partitions: 1}))
	for range 3 {
		publish()
		seal()
	}
	h.putBase(t)

	publish()
	seal()
	_, err = c.Groups().Create(ctx, "billing", client.GroupSpec{Topics: []string{"orders"}}, client.Earliest())
	check(t, err)
	consumer := must(c.OpenConsumer(ctx, "billing", client.ConsumeOptions{Window: 1}))
	check(t, errors.Join(must(consumer.Next(ctx)).AckSync(ctx), consumer.Close()))
	p := kafkatest.Transactional{Client: kafkatest.Dial(t, n, "payments"), ID: "tx"}
	if codes := []int16{p.Init(), p.Produce("payments", "aborted"), p.End(false),
		p.Produce("payments", "open")}; slices.Max(codes) != 0 {
		t.Fatalf("transactions: %v", codes)
	}
	publish()
	seal()
	head, _ := n.Log.Head()
	sum := sha256.New()
	for chunk, err := range n.Log.Checkpoint() {
		sum.Write(must(chunk, err))
	}
	h.index, h.digest = head.Point.Index, fmt.Sprintf("%x", sum.Sum(nil))

	publish()
	check(t, c.Topics().Delete(ctx, "orders"))
	must(admin.New(c).Revocations().Add(ctx, admin.Revocation{Identity: thief}, admin.RevokeOptions{Force: true}))
	must(admin.New(c).Revocations().Add(ctx, admin.Revocation{SPKI: h.stolen.Key()}, admin.RevokeOptions{Force: true}))
	n.SetPolicy(t, brokertest.Policy+"# changed\n")
	must(c.Publish(ctx, "last", client.Record{}))
	n.Cluster.Stop(n.ID)
	h.putLog(t, filepath.Join(data, datadir.RaftFolder))
	return h
}

const thief = "spiffe://test.example/client/thief"

func (h *archivedHistory) put(t *testing.T, s *archive.Envelope) {
	check(t, h.reader.Bucket.Put(t.Context(), s.Name, s))
}

func (h *archivedHistory) putBase(t *testing.T) {
	pin := h.node.Log.Exporter.Pin()
	defer pin.Release()

	view, head := h.node.Replica.View(), snapshot.Head{Cluster: h.writer.Cluster, Node: h.writer.Node}
	ids, _ := pin.Segments()
	old := h.writer // segments outlive the root of their signer
	old.Signer = identitytest.New(t).Source(old.Node).Signer()
	for _, id := range ids {
		export := must(pin.ExportSegment(id, head))
		s := must(old.Segment(id, view.Applied(), export))
		h.put(t, s)
		export.Close()
		h.base.Segments = append(h.base.Segments, archive.Segment{ID: id, Name: s.Name, Sum: s.Sum()})
	}

	export := must(pin.ExportCheckpoint(head))
	defer export.Close()

	h.base.Index, h.base.From, h.base.TimeMs = export.Head().Index, view.Applied(), view.TimeMs()
	h.base.Fingerprint = archive.FingerprintOf(view.Applied(), view.Chain())
	h.chains = map[uint64]timeline.Chain{view.Applied(): view.Chain()}
	h.checkpoint = must(io.ReadAll(export))
	h.put(t, must(h.writer.Base(h.base, bytes.NewReader(h.checkpoint))))
}

func (h *archivedHistory) putLog(t *testing.T, dir string) {
	log := must(raftlog.OpenReadOnly(dir, nil, func() (storage.Head, bool) { return storage.Head{}, false }))
	defer log.Close()

	_, last, err := log.Bounds()
	check(t, err)
	for i := h.base.Index + 1; i <= last; i++ {
		var l raft.Log
		check(t, log.GetLog(i, &l))
		e := archive.Entry{Index: i, Term: l.Term, Type: uint8(l.Type), Data: l.Data}
		_, s, err := h.writer.Log([]archive.Entry{e}, state.EntryTimeMs(l.Data), h.chains[i-1])
		h.chains[i] = e.Extend(h.chains[i-1])
		h.put(t, must(s, err))
		h.logs = append(h.logs, s.Name)
	}
}

func (h *archivedHistory) at(t *testing.T, index uint64) recovery.ArchiveOptions {
	return recovery.ArchiveOptions{Catalog: must(h.reader.Catalogs(t.Context(), ""))[0], Index: index}
}

func (h *archivedHistory) restore(t *testing.T, index uint64, dir string) (*recovery.ArchiveReport, error) {
	return recovery.RestoreArchive(t.Context(), h.at(t, index), recovery.RestoreOptions{Dir: dir, NodeID: "n1"})
}

// serves starts a node on a restored folder, and checks that it has the first records and the later revocation.
func (h *archivedHistory) serves(t *testing.T, dir, cluster string, records int) {
	t.Helper()
	n := brokertest.Start(t, brokertest.Options{Dir: dir, PKI: h.node.PKI})
	if v := n.Replica.View(); v.ClusterID() != cluster || cluster == h.writer.Cluster || !v.IdentityRevoked(thief) {
		t.Errorf("cluster %s, want %s; revoked: %v", v.ClusterID(), cluster, v.Revocations())
	}

	v := n.Replica.View()
	if _, open, _ := v.TransactionCounts(); open > 0 || len(v.Ancestors()) != 1 ||
		v.Ancestors()[0].Cluster != h.writer.Cluster {
		t.Errorf("%d open transactions, and the ancestors %v", open, v.Ancestors())
	}

	c := n.Cluster.Native("orders")
	must(c.Publish(t.Context(), "orders", client.Record{Body: []byte("new")}))
	sub := must(c.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"orders"}, From: client.Earliest()}))
	for i, want := range append(slices.Clone(h.records[:records]), []byte("new")) {
		if got := must(sub.Next(t.Context())).Body; !bytes.Equal(got, want) {
			t.Fatalf("record %d is %q, want %q", i, got, want)
		}
	}
}

// downloads notes which segment objects are read.
type downloads struct {
	bucket.Bucket
	segments int
}

func (d *downloads) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if _, _, ok := archive.ParseSegment(name); ok {
		d.segments++
	}
	return d.Bucket.Get(ctx, name, offset, length)
}

// damaged is a bucket in which one object has other bytes.
type damaged struct {
	bucket.Bucket
	name string
}

func (d damaged) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if name == d.name {
		return io.NopCloser(strings.NewReader("not an object")), nil
	}
	return d.Bucket.Get(ctx, name, offset, length)
}

func TestRestoreFromTheArchive(t *testing.T) {
	suite.Need(t, suite.Full)
	h := newHistory(t)

	t.Run("the entry before a topic was deleted", func(t *testing.T) {
		c, dir := h.at(t, 0).Catalog, t.TempDir()
		changes := must(c.Changes(t.Context(), c.Periods[0], 0))
		i := slices.IndexFunc(changes, func(c archive.Change) bool { return c.Action == "delete a topic" })
		r := must(h.restore(t, changes[i].Index-1, dir))
		if r.LaterRevocations != 2 || r.RevocationsGap || len(r.PolicyChanges) != 1 {
			t.Errorf("%+v", r)
		}
		if d := r.Descendant; d.Epoch <= timeline.FirstEpoch || !slices.Equal(d.Aborted, []string{"tx"}) ||
			d.Ends[1] != (recovery.PartitionEnd{Topic: "payments", End: 3}) {
			t.Errorf("%+v", d)
		}
		h.serves(t, dir, r.Cluster, len(h.records))
	})

	t.Run("an interrupted restore goes on, to the state of the original", func(t *testing.T) {
		defer failpoint.Disarm()
		counted, dir := &downloads{Bucket: h.reader.Bucket}, t.TempDir()
		h.reader.Bucket = counted
		for _, stop := range []struct {
			point string
			n     int
		}{{"seal.rename", 2}, {"segment.rotate", 2}} {
			failpoint.Arm(stop.point, failpoint.Error, stop.n)
			_, err := h.restore(t, h.index, dir)
			if _, marked := os.Stat(filepath.Join(dir, datadir.RestoreFile)); err == nil || marked != nil {
				t.Fatalf("%s: %v, %v", stop.point, err, marked)
			}
			failpoint.Disarm()
		}
		r := must(h.restore(t, h.index, dir))
		if !r.Resumed || r.Digest != h.digest || counted.segments != 3+2 { // the first one is not read again
			t.Errorf("%+v after %d downloads of segments; want the digest %s", r, counted.segments, h.digest)
		}
		h.serves(t, dir, r.Cluster, len(h.records)-1)
	})

	t.Run("a restore to an earlier entry begins anew", func(t *testing.T) {
		defer failpoint.Disarm()
		dir := t.TempDir()
		failpoint.Arm("segment.rotate", failpoint.Error, 2)
		if _, err := h.restore(t, h.index, dir); err == nil {
			t.Fatal("the fault was not met")
		}
		failpoint.Disarm()
		h.serves(t, dir, must(h.restore(t, h.base.From, dir)).Cluster, 3)
	})

	t.Run("verify finds what a restore would", func(t *testing.T) {
		if r := must(recovery.VerifyArchive(t.Context(), h.at(t, h.index))); r.Digest != h.digest {
			t.Errorf("digest %s, want %s", r.Digest, h.digest)
		}
		path := func(name string) string { return filepath.Join(h.dir, name) }
		first, second := h.base.Segments[0].Name, h.base.Segments[1].Name
		for _, c := range []struct {
			name    string
			content []byte // nil = it is missing
			want    error
		}{
			{second, nil, bucket.ErrNotFound},
			{second, must(os.ReadFile(path(first))), archive.ErrCorrupt},
			{second, must(os.ReadFile(path(second)))[:1000], archive.ErrCorrupt},
			{h.logs[1], nil, archive.ErrNotRestorable},
			{h.logs[1], must(os.ReadFile(path(h.logs[0]))), archive.ErrCorrupt},
			{h.logs[len(h.logs)-1], []byte("it may have had a revocation"), archive.ErrCorrupt},
		} {
			original := must(os.ReadFile(path(c.name)))
			check(t, os.Remove(path(c.name)))
			if c.content != nil {
				check(t, os.WriteFile(path(c.name), c.content, 0o600))
			}
			_, verified := recovery.VerifyArchive(t.Context(), h.at(t, h.index))
			if _, err := h.restore(t, h.index, t.TempDir()); !errors.Is(err, c.want) || !errors.Is(verified, c.want) {
				t.Errorf("%s: restore: %v; verify: %v; want %v", c.name, err, verified, c.want)
			}
			if object, _ := errors.AsType[*archive.ObjectError](verified); c.name == second &&
				(object == nil || object.Name != h.base.Name(h.writer.Cluster)) {
				t.Errorf("the error does not say which base to ignore: %v", verified)
			}
			check(t, os.WriteFile(path(c.name), original, 0o600))
		}
	})

	t.Run("a revoked node cannot add to the archive", func(t *testing.T) {
		forger, last := h.writer, h.at(t, 0).Catalog.Newest
		forger.Node, forger.Signer = "n2", h.stolen
		log := func(first, last uint64) *archive.Envelope {
			var entries []archive.Entry
			for i := first; i <= last; i++ {
				entries = append(entries, archive.Entry{Index: i, Term: 1, Data: state.AppendCommand(
					state.AppendEntryHeader(nil, h.base.TimeMs), state.Encode(&certstate.Revoke{Remove: true,
						Entry: certstate.Revocation{Kind: protocol.RevokeSPKI, Value: h.stolen.Key()}}))})
			}
			_, s, err := forger.Log(entries, h.base.TimeMs, h.chains[first-1])
			return must(s, err)
		}
		base := h.base
		base.From++
		base.Fingerprint = archive.FingerprintOf(base.From, h.chains[base.From])
		for what, forged := range map[string]*archive.Envelope{
			"entries that take the revocation back": log(last+1, last+1),
			"entries that hide it":                  log(h.index, last+1),
			"a base":                                must(forger.Base(base, bytes.NewReader(h.checkpoint))),
		} {
			h.put(t, forged)
			o := h.at(t, must(h.at(t, 0).Catalog.Latest()))
			if l, ok := archive.ParseLog(forged.Name); ok { // even if the operator chooses the thief's history
				o.Catalog = must(o.Catalog.Choose(t.Context(), fmt.Sprintf("%x", l.After)))
			}
			o.TrustRevoked = []string{thief} // that is another revocation
			_, err := recovery.RestoreArchive(t.Context(), o, recovery.RestoreOptions{Dir: t.TempDir(), NodeID: "n1"})
			if !errors.Is(err, archive.ErrRevoked) || !strings.Contains(err.Error(), "--trust-revoked "+h.stolen.Key()) {
				t.Errorf("%s: %v", what, err)
			}
			o.TrustRevoked = []string{h.stolen.Key()}
			must(recovery.VerifyArchive(t.Context(), o))
			check(t, h.reader.Bucket.Delete(t.Context(), forged.Name))
		}
	})

	t.Run("entries that do not continue the base are refused", func(t *testing.T) {
		next := h.at(t, 0).Catalog.Newest + 1
		_, s, err := h.writer.Log([]archive.Entry{{Index: next, Data: state.AppendEntryHeader(nil, 1)}}, 1, 42)
		h.put(t, must(s, err))
		defer h.reader.Bucket.Delete(t.Context(), s.Name)
		o := h.at(t, next)
		l, _ := archive.ParseLog(s.Name)
		_, unchosen := recovery.VerifyArchive(t.Context(), o)
		o.Catalog = must(o.Catalog.Choose(t.Context(), fmt.Sprintf("%x", l.After)))
		if _, err := recovery.VerifyArchive(t.Context(), o); err == nil || !errors.Is(unchosen, archive.ErrHistories) {
			t.Errorf("got %v, and after the choice %v", unchosen, err)
		}
	})

	t.Run("a restore goes on without segments, and names what is lost", func(t *testing.T) {
		defer func() { h.reader.Ignore = nil }()
		for _, lost := range [][]int{{0}, {1}, {1, 2}} { // segment i has record i
			h.reader.Ignore = nil
			for _, i := range lost {
				h.reader.Ignore = append(h.reader.Ignore, h.base.Segments[i].Name)
			}
			want := []recovery.Range{{Topic: "orders", First: topic.Offset(lost[0]), Last: topic.Offset(slices.Max(lost))}}
			dir := t.TempDir()
			restored, verified := must(h.restore(t, h.index, dir)), must(recovery.VerifyArchive(t.Context(), h.at(t, h.index)))
			if !slices.Equal(restored.Lost, want) || !slices.Equal(verified.Lost, want) {
				t.Errorf("without %v: restore loses %v, and verify %v; want %v", lost, restored.Lost, verified.Lost, want)
			}
			n := brokertest.Start(t, brokertest.Options{Dir: dir, PKI: h.node.PKI})
			c := n.Cluster.Native("orders")
			_, err := c.Groups().Create(t.Context(), "new", client.GroupSpec{Topics: []string{"orders"}}, client.Earliest())
			check(t, err)
			consumer := must(c.OpenConsumer(t.Context(), "new", client.ConsumeOptions{Window: 1}))
			sub := must(c.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"orders"}, From: client.Earliest()}))
			for i, body := range h.records[:len(h.records)-1] {
				if slices.Contains(lost, i) {
					continue
				}
				m, d := must(sub.Next(t.Context())), must(consumer.Next(t.Context()))
				check(t, d.AckSync(t.Context()))
				if m.Offset != int64(i) || !bytes.Equal(m.Body, body) || d.Offset != m.Offset {
					t.Fatalf("without %v: got %q at %d, and the group %d; want record %d", lost, m.Body, m.Offset, d.Offset, i)
				}
			}
			check(t, consumer.Close())
		}
	})

	t.Run("a damaged object only shortens the list of policy changes", func(t *testing.T) {
		c := h.at(t, 0).Catalog
		for _, name := range h.logs {
			c.Bucket = damaged{c.Bucket, name}
		}
		if list, complete, err := c.PolicyChanges(t.Context(), h.base.From); err != nil || complete {
			t.Errorf("%v, complete: %v, %v", list, complete, err)
		}
	})

	t.Run("revocations are found behind a gap, which is reported", func(t *testing.T) {
		h.reader.Ignore = h.logs[1:2]
		o := h.at(t, h.base.From)
		_, err := o.Catalog.Latest()
		if r := must(recovery.VerifyArchive(t.Context(), o)); r.LaterRevocations != 2 || !r.RevocationsGap ||
			!strings.Contains(fmt.Sprint(err), "gap") {
			t.Errorf("%+v; the newest entry: %v", r, err)
		}
	})
}

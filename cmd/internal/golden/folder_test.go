package golden

import (
	"bytes"
	"encoding/json"
	"io"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
)

// readAt is when nodes start on golden data: just after it was written.
var readAt = time.Date(2000, 1, 1, 0, 10, 0, 0, time.UTC)

var threeNodes = []string{"n1", "n2", "n3"}

// site is a leader with a client.
type site struct {
	*brokertest.Node
	t *testing.T
	c *client.Client
}

// start starts a cluster, or with 0 nodes a node that is alone. change may be nil.
func start(t *testing.T, dir string, nodes int, change func(*node.Options)) *site {
	c := brokertest.StartCluster(t, siteOptions(t, dir, nodes, change))
	for id, n := range c.Nodes {
		if v := n.Replica.View().ClusterVersion(); v < format.FirstServed {
			t.Errorf("%s serves at cluster version %d", id, v)
		}
	}
	return &site{Node: c.AwaitLeader(), t: t, c: c.Native("golden")}
}

func siteOptions(t *testing.T, dir string, nodes int, change func(*node.Options)) brokertest.Options {
	const segment = storage.SegmentBytesMin
	return brokertest.Options{Nodes: nodes, Dir: dir, Memory: true, AllPorts: true,
		PKI: seededPKI(t), Audit: &audit.Options{Writer: io.Discard}, Change: func(o *node.Options) {
			o.Storage = storage.Options{SegmentBytes: segment, GuardBytes: storage.GuardMin(segment)}
			o.Replica = cluster.Options{SegmentBytes: segment, LogFileBytes: 1 << 20}
			if change != nil {
				change(o)
			}
		}}
}

func encrypted(o *node.Options) { o.Storage.Keys = dataKeys() }

var skipped = datadir.SkippedEntries{Version: 1,
	Entries: []datadir.SkippedEntry{{Index: 1 << 40, Term: 2, SHA256: "00", At: readAt, By: "golden"}}}

func writeAlone(t *testing.T, to string) {
	dir := t.TempDir()
	g := start(t, dir, 0, nil)
	save(dir, "skip.json", must(json.Marshal(skipped)))
	g.write(dir, to, "alone")
	listing, _ := g.Log.Exporter.Listing()
	save(to, "listing.bin", listing.Append(nil))
	save(to, "listing.bin.txt", describeListing(listing))
}

func writeCluster(t *testing.T, to string) {
	dir, objects := t.TempDir(), t.TempDir()
	g := start(t, dir, 3, func(o *node.Options) {
		encrypted(o)
		o.Replica.Archive = &cluster.ArchiveOptions{Bucket: must(bucket.Open("file://" + objects)), URL: "file:///golden",
			Recipients: archive.Recipients{archiveKey().Recipient()}, Keep: 1000 * time.Hour}
	})
	g.write(dir, to, "cluster")
	save(to, "archive.tar.gz", golden.Pack(t, objects))
	save(to, "archive.tar.gz.txt", g.describe())
}

// write stores one of everything twice: in sealed segments and a checkpoint, which the backup has, too, and then in the
// raft log alone.
func (s *site) write(dir, to, name string) {
	ctx := s.t.Context()
	must(s.c.Topics().Create(ctx, fullTopic, client.TopicSpec{}))
	s.fill("sealed")
	const segments = 12
	for i := range segments {
		s.do(s.numbered(i))
		check(s.Replica.Rotate(ctx))
	}
	time.Sleep(time.Minute) // for retention, merges and compaction
	s.checkFeatures()
	var backup bytes.Buffer
	must(admin.New(s.c).SaveSnapshot(ctx, &backup, admin.SnapshotOptions{AllowPlaintext: true}))
	save(to, name+".wsnap", backup.Bytes())
	save(to, name+".wsnap.txt", s.describe())

	s.fill("recent")
	s.do(s.numbered(segments))
	time.Sleep(time.Minute)
	save(to, name+".tar.gz.txt", s.describe())
	synctest.Wait()
	save(to, name+".tar.gz", golden.Pack(s.t, dir)) // as a kill leaves it: nothing is closed
}

func checkAlone(t *testing.T, file string) {
	dir := golden.Unpack(t, file)
	save(dir, datadir.LockFile, nil)
	d, err := datadir.LockReadOnly(dir)
	accept(t, err)
	got, err := d.SkippedEntries()
	check(d.Close())
	if err != nil || !slices.Equal(got.Entries, skipped.Entries) {
		t.Errorf("skip.json has %+v: %v", got, err)
	}
	checkFolder(t, dir, file)
}

// checkFolder starts a node alone on a folder that was made from a file.
func checkFolder(t *testing.T, dir, file string) {
	verifySegments(t, dir, nil)
	time.Sleep(time.Until(readAt))
	g := start(t, dir, 0, nil)
	same(t, file+".txt", g.describe())
	g.takesMore()
}

func checkCluster(t *testing.T, file string) {
	dir := golden.Unpack(t, file)
	for _, id := range threeNodes {
		verifySegments(t, filepath.Join(dir, id), dataKeys())
		save(filepath.Join(dir, id), "seal.key", sealKey(id))
	}

	before := auditLines(t, dir)
	time.Sleep(time.Until(readAt))
	g := start(t, dir, 3, encrypted)
	same(t, file+".txt", g.describe())
	g.takesMore()
	synctest.Wait()
	if after := auditLines(t, dir); before < 10 || after <= before {
		t.Errorf("the audit logs went from %d to %d lines", before, after)
	}
	if !bytes.Equal(read(filepath.Join(dir, "n1", "seal.key")), sealKey("n1")) {
		t.Error("n1 has replaced its seal.key")
	}
}

func verifySegments(t *testing.T, dir string, keys *keyring.Ring) {
	accept(t, storage.Verify(t.Context(), filepath.Join(dir, "storage"), keys, func(s storage.SegmentStatus) {
		if s.Error != "" {
			t.Errorf("segment %s: %s", s.Name, s.Error)
		}
	}))
}

// auditLines verifies the audit logs of a cluster.
func auditLines(t *testing.T, dir string) (n int) {
	for _, id := range threeNodes {
		r, err := audit.Verify(filepath.Join(dir, id, audit.ChangesDir), id, trust(t), nil)
		n += r.Lines
		if err != nil || len(r.Problems) > 0 {
			t.Errorf("the audit log of %s: %v, %v", id, r.Problems, err)
		}
	}
	return n
}

func trust(t *testing.T) identity.SignerTrust { return seededPKI(t).Source("n1").SignerTrust() }

func checkBackup(t *testing.T, file string) { restore(t, read(file), file) }

func checkEncryptedBackup(t *testing.T, file string) {
	object, err := archive.OpenSnapshot(bytes.NewReader(read(file)), new(trust(t)))
	accept(t, err)
	content, err := object.Decrypt(archive.Keys{archiveKey()})
	accept(t, err)
	plain, err := io.ReadAll(content)
	accept(t, err)
	restore(t, plain, file)
}

func restore(t *testing.T, backup []byte, file string) {
	dir := t.TempDir()
	time.Sleep(time.Until(readAt))
	_, err := recovery.Restore(t.Context(), recovery.RestoreOptions{File: bytes.NewReader(backup), Dir: dir, NodeID: "n1"})
	accept(t, err)
	checkFolder(t, dir, file)
}

func checkArchive(t *testing.T, file string) {
	r := archive.Reader{Bucket: must(bucket.Open("file://" + golden.Unpack(t, file))), Keys: archive.Keys{archiveKey()},
		Trust: trust(t)}
	time.Sleep(time.Until(readAt))
	catalogs, err := r.Catalogs(t.Context(), "")
	if err != nil || len(catalogs) != 1 || len(catalogs[0].Periods) != 1 {
		t.Fatalf("want one archive without a gap: %+v, %v", catalogs, err)
	}

	c, dir := catalogs[0], t.TempDir()
	_, err = recovery.VerifyArchive(t.Context(), recovery.ArchiveOptions{Catalog: c, Index: c.Periods[0].First})
	accept(t, err)
	_, err = recovery.RestoreArchive(t.Context(), recovery.ArchiveOptions{Catalog: c, Index: c.Newest},
		recovery.RestoreOptions{Dir: dir, NodeID: "n1"})
	accept(t, err)
	checkFolder(t, dir, file)
}

func checkListing(t *testing.T, file string) {
	listing, err := storage.ParseListing(read(file))
	accept(t, err)
	same(t, file+".txt", describeListing(listing))
}

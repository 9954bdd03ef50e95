package golden

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

const (
	tieredTopic = "tiered"
	tierObjects = 8 // with records
)

var (
	tieredSpec = client.TopicSpec{Partitions: 1, Tiered: true, LocalAge: time.Millisecond}
	tierReadAt = readAt.Add(time.Hour)
)

// startTiered starts a node alone, with the folder "bucket" of dir as its bucket.
func startTiered(t *testing.T, dir, data string) *site {
	return start(t, data, 0, func(o *node.Options) {
		o.Replica.RetainEvery = time.Second
		o.Replica.Archive = &cluster.ArchiveOptions{Bucket: bucketIn(dir), URL: "file:///golden", Keep: time.Minute,
			Recipients: archive.Recipients{archiveKey().Recipient()}}
	})
}

func bucketIn(dir string) bucket.Bucket { return must(bucket.Open("file://" + dir + "/bucket")) }

// await lets time pass until something is so.
func (s *site) await(what string, ok func() bool) {
	s.t.Helper()
	poll.Until(s.t, what, 250*time.Millisecond, 10*time.Minute, func() error {
		if !ok() {
			return fmt.Errorf("the tier has %+v", s.Replica.TierStatus())
		}
		return nil
	})
}

func (s *site) tieredPartition() topicstate.Partition {
	view := s.Replica.View()
	found, _ := view.Topic(tieredTopic)
	p, _ := view.Partition(found.Partitions[0])
	return p
}

// writeTier stores a node whose records are all in its bucket, and that bucket. A restored cluster has claimed it.
func writeTier(t *testing.T, to string) {
	ctx, dir := t.Context(), t.TempDir()
	g := startTiered(t, dir, filepath.Join(dir, "data"))
	old := g.Replica.View().ClusterID()
	objects := func(prefix string) int {
		return len(must(filepath.Glob(filepath.Join(dir, "bucket", prefix, "*"))))
	}
	must(g.c.Topics().Create(ctx, tieredTopic, tieredSpec))
	for i := range tierObjects {
		must(g.c.Publish(ctx, tieredTopic, client.Record{Body: smallBody(i)[80:]}))
		g.await("an offload", func() bool { p := g.tieredPartition(); return p.Local() == p.Next })
	}
	g.await("the end of earlier marks", func() bool {
		tiering := g.Replica.View().Tiering()
		return tiering.GCSnapshots[0].Index >= tiering.Changed
	})
	check(g.Replica.Rotate(ctx)) // for a checkpoint with the tier

	r := archive.Reader{Bucket: bucketIn(dir), Keys: archive.Keys{archiveKey()}, Trust: trust(t)}
	time.Sleep(5 * time.Second)
	c, restored := must(r.Catalogs(ctx, ""))[0], t.TempDir()
	must(recovery.RestoreArchive(ctx, recovery.ArchiveOptions{Catalog: c, Index: c.Newest},
		recovery.RestoreOptions{Dir: restored, NodeID: "n1"}))
	heir := startTiered(t, dir, restored)
	view := heir.Replica.View()
	heir.do(state.Encode(&state.AddFence{Fence: protocol.Fence{Old: old, New: view.ClusterID(), Epoch: 1}}))
	heir.await("the claim", func() bool { return objects(tier.SuccessorPrefix(old)) > 0 })

	save(to, "tier.tar.gz.txt", g.describe())
	synctest.Wait()
	for _, id := range []string{old, view.ClusterID()} { // archive.tar.gz has such objects
		check(os.RemoveAll(filepath.Join(dir, "bucket", id)))
	}
	save(to, "tier.tar.gz", golden.Pack(t, dir))
}

func checkTier(t *testing.T, file string) {
	dir := golden.Unpack(t, file)
	time.Sleep(time.Until(tierReadAt))
	g := startTiered(t, dir, filepath.Join(dir, "data"))
	tiering, p := g.Replica.View().Tiering(), g.tieredPartition()
	marked, err := g.Replica.Records().Store.ReadGCSnapshot(t.Context(), &tiering.GCSnapshots[0])
	if err != nil || len(marked) != 1 || p.Local() != tierObjects || !reflect.DeepEqual(marked[0].Tier, p.Tier) {
		t.Errorf("the mark has %+v, the state %+v: %v", marked, p, err)
	}

	// With fewer links in the state, those in the bucket are needed.
	p.Tier = p.Tier.Thinned(tierObjects / 2)
	found := map[tierstate.TierObject]bool{}
	if err := g.Replica.Records().Store.Objects(t.Context(), &p, found); err != nil || len(found) != tierObjects {
		t.Errorf("the links lead to %d objects: %v", len(found), err)
	}

	if spec := must(g.c.Topics().Get(t.Context(), tieredTopic)).TopicSpec; spec != tieredSpec {
		t.Errorf("the settings are %+v", spec)
	}
	same(t, file+".txt", g.describe())
	must(g.c.Publish(t.Context(), tieredTopic, client.Record{}))
	g.await("an offload", func() bool { return g.tieredPartition().Tier.End > tierObjects })
	g.await("the marker and the claim", func() bool {
		s := g.Replica.TierStatus()
		return s.Marker == tiering.ID && strings.Contains(s.Error, "has taken over")
	})
}

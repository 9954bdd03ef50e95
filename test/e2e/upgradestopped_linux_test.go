package e2e

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Lines of testdata/formats/RELEASES.
const (
	firstRelease   = "0.1.0"
	lastOfVersion2 = "0.3.0"
	frozenVersion3 = "main-5971154b"
)

// TestKilledClusterOfVersion3ComesBackWhole kills all nodes of the commit that froze cluster version 3 under load, and
// starts this source on their data.
//
// Catalogue: U-01.
func TestKilledClusterOfVersion3ComesBackWhole(t *testing.T) {
	suite.Need(t, suite.Full, "U-01")
	t.Parallel()
	s := newStoppedUpgrade(t, frozenVersion3)
	s.expect(cmdtest.ExitOK, "", s.old, "group", "create", "tail.jobs", "ranked", "--rank", "tail.jobs")
	before := s.describe(0)

	s.journal.some(500)
	var killing sync.WaitGroup
	for _, name := range threeNames {
		killing.Go(func() { s.Kill(name) })
	}
	killing.Wait()

	s.startAll(s.next, threeNames...)
	for _, name := range threeNames {
		if from := s.replayedFrom(name); from > s.beforeTail {
			t.Errorf("%s has replayed the Raft log after entry %d, want at most %d", name, from, s.beforeTail)
		}
	}

	s.wantWhole(before, 3)
}

// TestVersion3ReadsTheTierAfterARollback lets this source move records to the bucket before the upgrade is finalized.
// Its objects have smaller blocks than those of the commit that froze cluster version 3.
//
// Catalogue: U-01.
func TestVersion3ReadsTheTierAfterARollback(t *testing.T) {
	suite.Need(t, suite.Full, "U-01")
	t.Parallel()
	s := newStoppedUpgrade(t, frozenVersion3)
	s.journal.end()
	switchAll := func(program string) {
		for _, name := range threeNames {
			s.stop(name)
		}
		s.startAll(program, threeNames...)
	}

	switchAll(s.next)
	const name = "history"
	c := s.dialFrom("load0", 0)
	var want []string
	for range 500 {
		body := make([]byte, 4<<10)
		_, _ = rand.Read(body) // It never fails.
		s.check(c.Publish(t.Context(), name, client.Record{Body: body}))
		want = append(want, string(body))
	}
	s.tier(name)

	switchAll(s.old)
	all := client.SubscribeOptions{Topics: []string{name}, From: client.Earliest(), StopAtEnd: true}
	if got := clienttest.ReadAll(t, clienttest.Subscribe(t, s.dialFrom("load0", 0), all)); !slices.Equal(got, want) {
		t.Errorf("the %d records that were read differ from the %d that were published", len(got), len(want))
	}
}

// TestFirstReleaseUpgradesWithAllNodesStopped follows docs/operations/upgrade.md, after a mistaken attempt at a rolling
// upgrade. One node is down when the others start.
//
// Catalogue: U-01.
func TestFirstReleaseUpgradesWithAllNodesStopped(t *testing.T) {
	suite.Need(t, suite.Full, "U-01")
	t.Parallel()
	s := newStoppedUpgrade(t, firstRelease)
	before := s.describe(0)

	// The other nodes keep serving, and the upgraded node can go back.
	s.stop("n3")
	s.start(s.next, "n3")
	s.wantLog("n3", "stop all nodes and upgrade them together")
	s.journal.some(100)
	s.Kill("n3")
	s.startAll(s.old, "n3")

	for _, name := range threeNames {
		s.stop(name)
	}
	s.startAll(s.next, "n1", "n2")
	s.journal.some(100)

	s.expect(cmdtest.ExitNewer, "upgrade that node", s.old, "serve", "-c", "n3.yaml")
	s.startAll(s.next, "n3")
	s.wantWhole(before, 2)
}

// TestNodeWaitsForAnOldLeaderAtVersion1 upgrades one node of a cluster that runs 0.3.0, but was never finalized.
//
// Catalogue: U-01.
func TestNodeWaitsForAnOldLeaderAtVersion1(t *testing.T) {
	suite.Need(t, suite.Full, "U-01")
	t.Parallel()
	s := newStoppedUpgrade(t, firstRelease)
	before := s.describe(0)

	between := buildListed(t, lastOfVersion2)
	for _, name := range threeNames {
		s.stop(name)
	}
	s.startAll(between, "n1", "n2")

	const advice = "waxwing cluster finalize-upgrade 2"
	s.start(s.next, "n3")
	s.wantLog("n3", advice)
	out, err := s.command(t.Context(), s.next, "topic", "ls", "--server", s.client(2), "--timeout", "15s").CombinedOutput()
	if err == nil || !strings.Contains(string(out), advice) {
		t.Errorf("a client of the waiting node got %v, want an error with %q:\n%s", err, advice, out)
	}

	s.expect(cmdtest.ExitFailure, advice, s.next, "cluster", "status", "--check", "--server", s.client(0))

	s.expect(cmdtest.ExitOK, "", between, "cluster", "finalize-upgrade", "2", "-y")
	s.Await("n3")
	s.wantWhole(before, 2)
}

// stoppedUpgrade is a cluster with an archive that an old program has filled, and to which a client keeps publishing.
type stoppedUpgrade struct {
	*upgrade
	journal    *journal
	archive    string // its URL
	beforeTail uint64 // a Raft index after which no segment was sealed
}

func newStoppedUpgrade(t *testing.T, version string) *stoppedUpgrade {
	key, public, err := archive.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	s := &stoppedUpgrade{archive: "file://" + t.TempDir()}
	const segmentBytes = 16 << 20 // more than the journal publishes
	settings := map[string]string{"archive.url": s.archive, "archive.recipients": public,
		"storage.segment_bytes": fmt.Sprint(segmentBytes), "storage.guard_bytes": fmt.Sprint(storage.GuardMin(segmentBytes))}
	nodes := &threeNodes{newProcesses(t, processtest.Options{Nodes: 3, OldPolicy: true, Settings: settings})}
	s.upgrade = &upgrade{threeNodes: nodes, old: buildListed(t, version), next: newCommandLine(t).program}
	s.write("archive.key", key)
	s.startAll(s.old, threeNames...)

	// The archive's first base seals a segment, which must not happen later.
	c := s.dialFrom("load0", 0)
	s.eventually(func(ctx context.Context) error {
		status, err := admin.New(c).Cluster().Status(ctx)
		if a := status.Archive(); err == nil && (a == nil || a.Restorable == 0) {
			return errors.New("the archive has no base yet")
		}
		return err
	})

	// Saving a snapshot seals a segment, so only the Raft log has what follows.
	s.fill(c, "sealed")
	s.expect(cmdtest.ExitOK, "", s.old, "snapshot", "save", "backup")
	status, err := admin.New(c).Cluster().Status(t.Context())
	s.check(nil, err)
	for _, m := range status.Members {
		s.beforeTail = max(s.beforeTail, m.Applied)
	}
	s.fill(c, "tail")

	s.journal = beginJournal(t, s.dial("orders"), "")
	s.journal.some(100)
	return s
}

// buildListed builds the commit of a line in testdata/formats/RELEASES.
func buildListed(t *testing.T, version string) (program string) {
	for _, r := range golden.Releases(t) {
		if r.Version == version {
			return buildRelease(t, r.Commit)
		}
	}

	t.Fatalf("RELEASES has no line for %s", version)
	return ""
}

func (s *stoppedUpgrade) startAll(program string, names ...string) {
	s.t.Helper()
	for _, name := range names {
		s.start(program, name)
	}
	s.Await(names...)
}

func (s *stoppedUpgrade) wantLog(name, text string) {
	s.t.Helper()
	if log := s.Process(name).AwaitLog(text); !strings.Contains(log, text) {
		s.t.Fatalf("%s has ended without logging %q:\n%s", name, text, log)
	}
}

// replayedFrom returns the last Raft index that a node found in its segments when it started.
func (s *stoppedUpgrade) replayedFrom(name string) uint64 {
	s.t.Helper()
	log := s.Process(name).AwaitLog("log replayed")
	match := regexp.MustCompile(`"log replayed".*"behind":(\d+)`).FindStringSubmatch(log)
	if match == nil {
		s.t.Fatalf("%s has logged no replay:\n%s", name, log)
	}

	index, err := strconv.ParseUint(match[1], 10, 64)
	s.check(nil, err)
	return index
}

func (s *stoppedUpgrade) check(_ any, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// fill stores a queue with a dead, an acknowledged and a waiting record, a scheduled record, and a revocation.
func (s *stoppedUpgrade) fill(c *client.Client, prefix string) {
	ctx := s.t.Context()
	queue := prefix + ".jobs"
	s.check(c.Topics().Create(ctx, queue, client.TopicSpec{Queue: true}))
	s.check(c.Groups().Create(ctx, prefix, client.GroupSpec{Topics: []string{queue}, DeadLetter: prefix + ".dead",
		MaxDeliver: 7}, client.Earliest()))

	// This group never consumes, so the queue's records do not depend on when retention runs.
	s.check(c.Groups().Create(ctx, prefix+".idle", client.GroupSpec{Topics: []string{queue}}, client.Earliest()))
	for i := range 3 {
		s.check(c.Publish(ctx, queue, client.Record{Key: fmt.Append(nil, i), Body: fmt.Append(nil, prefix, i)}))
	}

	consumer, err := c.OpenConsumer(ctx, prefix, client.ConsumeOptions{})
	s.check(nil, err)
	rejected, err := consumer.Next(ctx)
	s.check(nil, err)
	s.check(nil, rejected.Term(ctx, "unwanted"))
	finished, err := consumer.Next(ctx)
	s.check(nil, err)
	s.check(nil, finished.AckSync(ctx))
	s.check(nil, consumer.Close())

	s.check(c.Schedule(ctx, queue, client.Record{Body: []byte("later")}, client.Delay(24*time.Hour)))
	s.expect(cmdtest.ExitOK, "", s.old, "revoke", "add", "--identity", "spiffe://"+siteTrustDomain+"/client/"+prefix, "-y")
}

// describe lists what fill has stored, and the policy, as one node reports them.
func (s *stoppedUpgrade) describe(node int) (lines []string) {
	ctx := s.t.Context()
	c := s.dialOnly("load0", node)
	add := func(values ...any) { lines = append(lines, fmt.Sprintln(values...)) }

	policy, err := admin.New(c).Policy().Get(ctx)
	s.check(nil, err)
	add("policy", policy.Version, policy.Document)
	for r, err := range admin.New(c).Revocations().List(ctx) {
		s.check(nil, err)
		add("revoked", r)
	}

	for _, name := range []string{"sealed.jobs", "sealed.dead", "tail.jobs", "tail.dead"} {
		info, err := c.Topics().Get(ctx, name)
		s.check(nil, err)
		add("topic", name, info.Incarnation, info.TopicSpec)

		sub, err := c.Subscribe(ctx, client.SubscribeOptions{Topics: []string{name}, From: client.Earliest(),
			StopAtEnd: true})
		s.check(nil, err)
		for m, err := range sub.Messages(ctx) {
			s.check(nil, err)
			add("record", m.Offset, m.Time.UnixMilli(), m.Publisher, string(m.Key), string(m.Body))
		}
		s.check(nil, sub.Close())
	}

	for listed, err := range c.Groups().List(ctx) {
		s.check(nil, err)
		info, err := c.Groups().Get(ctx, listed.Name)
		s.check(nil, err)
		add("group", info.Name, info.GroupSpec)
		for _, p := range info.Positions {
			add("position", p.Topic, p.AckFloor, p.Pending)
		}

		for d, err := range c.Groups().PeekDeadRecords(ctx, info.Name) {
			s.check(nil, err)
			add("dead", d.Offset, d.Reason, string(d.Body))
		}
	}

	for r, err := range c.Schedules(ctx, client.SchedulesOptions{All: true}) {
		s.check(nil, err)
		add("scheduled", r.ID, r.Topic, r.Due.UnixMilli())
	}
	return lines
}

// wantWhole ends the load, and requires the earlier state and every acknowledged record on each node.
func (s *stoppedUpgrade) wantWhole(before []string, clusterVersion int) {
	s.t.Helper()
	s.journal.some(100)
	s.verifyEach(s.journal, s.journal.end(), 0, 1, 2)

	for i, name := range threeNames {
		if diff := cmp.Diff(before, s.describe(i)); diff != "" {
			s.t.Errorf("the state on %s (-before +after):\n%s", name, diff)
		}
	}

	s.expect(cmdtest.ExitOK, fmt.Sprintf(`"cluster_version": %d`, clusterVersion), s.next, "cluster", "status",
		"--check", "-o", "json")
	s.expect(cmdtest.ExitOK, "", s.next, "archive", "verify", s.archive, decrypt)
}

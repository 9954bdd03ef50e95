package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/powercut"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// userNodes are nodes that run as an ordinary user, each on an ext4 that root can fill.
type userNodes struct {
	*smallDisks
	disks map[string]*powercut.Disk // by node
}

const userNodesTimeout = time.Minute

func newUserNodes(t *testing.T, nodes int) *userNodes {
	p := newProcesses(t, processtest.Options{Nodes: nodes, HTTPS: true, Binary: os.Getenv("WAXWING_BINARY"),
		Settings: map[string]string{"storage.retention_interval": "1s"}})
	return &userNodes{&smallDisks{brokerProcess: p}, map[string]*powercut.Disk{}}
}

// addDisk mounts the data directory of a node, or skips the test.
func (u *userNodes) addDisk(id, dir string) {
	d, err := powercut.NewUserDisk(u.path(dir+".image"), u.path(dir), 1<<30)
	if err != nil {
		u.t.Skipf("a small file system cannot be mounted here: %v", err)
	}

	u.disks[id] = d
	u.t.Cleanup(func() {
		u.Kill(id)
		clienttest.Check(u.t, d.Discard())
	})
}

func (u *userNodes) spawn(ids ...string) {
	for _, id := range ids {
		u.SpawnWith(id, launch.Options{Under: powercut.AsUser})
	}
}

// bounded returns the context for a step that must not hang.
func (u *userNodes) bounded() context.Context {
	ctx, cancel := context.WithTimeout(u.t.Context(), userNodesTimeout)
	u.t.Cleanup(cancel)
	return ctx
}

// restartFull stops a node and starts it again, each on a disk without a free block.
func (u *userNodes) restartFull(id string) {
	u.t.Helper()
	clienttest.Check(u.t, u.disks[id].Fill())
	if err := u.Process(id).Stop(u.bounded()); err != nil {
		u.t.Fatalf("stop %s on a full disk: %v", id, err)
	}

	clienttest.Check(u.t, u.disks[id].Fill())
	u.spawn(id)
}

// awaitReadiness waits until /readyz of a node passes or, if text is set, fails with that text.
func (u *userNodes) awaitReadiness(id, text string) {
	u.t.Helper()
	poll.Until(u.t, "/readyz of "+id, 200*time.Millisecond, userNodesTimeout, func() error {
		var screen strings.Builder
		code := u.runAsAdmin("healthcheck --page /readyz -c "+u.path(id+".yaml"), nil, &screen)
		if (code == 0) == (text == "") && strings.Contains(screen.String(), text) {
			return nil
		}
		return fmt.Errorf("exit code %d: %s", code, &screen)
	})
}

// count reads a whole topic.
func (u *userNodes) count(c *client.Client, topic string) (records int) {
	u.t.Helper()
	o := client.SubscribeOptions{Topics: []string{topic}, From: client.Earliest(), StopAtEnd: true}
	clienttest.Check(u.t, c.SubscribeFunc(u.bounded(), o, func(*client.Message) error { records++; return nil }))
	return records
}

// TestRootFillsTheDiskOfASingleNode: workers drain a queue, and dead letters use up the Raft log. The node keeps
// serving reads, stops and starts on the full disk, and resumes its writes once there is space.
//
// Catalogue: D-07.
func TestRootFillsTheDiskOfASingleNode(t *testing.T) {
	suite.Need(t, suite.Full, "D-07")
	const jobs, failures = 3600, 400
	u := newUserNodes(t, 1)
	u.addDisk("n1", "data-n1")
	u.spawn("n1")
	u.Await("n1")
	u.c = u.dial("admin")

	publish := func(topic string, spec client.TopicSpec, records, bytes int) {
		clienttest.Check(t, clienttest.ErrOf(u.c.Topics().Create(t.Context(), topic, spec)))
		group := client.GroupSpec{Topics: []string{topic}, DeadLetter: "dead", MaxDeliver: 1}
		clienttest.Check(t, clienttest.ErrOf(u.c.Groups().Create(t.Context(), topic, group, client.Earliest())))
		for batch := range slices.Chunk(make([]client.Record, records), 20) {
			var last *client.Future
			for range batch {
				last = u.c.PublishAsync(t.Context(), topic, client.Record{Body: make([]byte, bytes)})
			}
			clienttest.Check(t, clienttest.ErrOf(last.Wait(t.Context())))
		}
	}
	u.create("dead", 0)
	publish("failing", client.TopicSpec{}, failures, 24<<10)
	publish("jobs", client.TopicSpec{Queue: true}, jobs, 8<<10)

	// After a restart, reads come from the segments instead of memory.
	clienttest.Check(t, u.process().Stop(u.bounded()))
	u.spawn("n1")
	u.Await("n1")
	clienttest.Check(t, u.disks["n1"].Fill())

	work := func(group string, records int, result error) {
		t.Helper()
		ctx, cancel := context.WithCancel(u.bounded())
		defer cancel()

		handled := 0
		err := u.c.Consume(ctx, group, client.ConsumeOptions{}, func(context.Context, *client.Delivery) error {
			handled++
			if handled == records {
				cancel()
			}
			return result
		})
		if handled < records {
			t.Fatalf("group %s has handled %d of %d records: %v", group, handled, records, err)
		}
	}
	checkReads := func() {
		t.Helper()
		if got := u.count(u.c, "failing"); got != failures {
			t.Errorf("read %d records, want %d", got, failures)
		}
		clienttest.Check(t, clienttest.ErrOf(u.c.Groups().Get(u.bounded(), "jobs")))
		if code, text, err := u.page("admin", "/metrics"); code != 200 {
			t.Errorf("/metrics: %d, %v: %s", code, err, text)
		}
		u.awaitReadiness("n1", "")

		_, err := u.c.Publish(u.bounded(), "jobs", client.Record{})
		if !errors.Is(err, client.ErrFull) {
			t.Errorf("publish on a full disk: %v, want ErrFull", err)
		}
	}

	work("jobs", jobs, nil)
	checkReads()

	stopFailing := tick.Start(t.Context(), func(ctx context.Context) {
		// The worker's settlements are writes, so they may be refused.
		for range tick.NowAndEvery(ctx, time.Second) {
			_ = u.c.Consume(ctx, "failing", client.ConsumeOptions{Grace: -1},
				func(context.Context, *client.Delivery) error { return errors.New("bad job") })
		}
	})
	defer stopFailing()

	u.awaitMember("n1", "the Raft log to be full", func(m *admin.MemberInfo) bool {
		return strings.Contains(m.Stuck, "Raft log")
	})
	checkReads()
	u.restartFull("n1")
	clienttest.Check(t, u.AwaitReady(u.bounded(), "n1"))
	checkReads()
	_, err := admin.New(u.c).SaveSnapshot(u.bounded(), io.Discard, admin.SnapshotOptions{})
	if !errors.Is(err, client.ErrFull) {
		t.Errorf("a snapshot on a full disk: %v, want ErrFull", err)
	}

	clienttest.Check(t, u.disks["n1"].Free())
	poll.Until(t, "all dead letters", 200*time.Millisecond, 2*userNodesTimeout, func() error {
		if got := u.count(u.c, "dead"); got != failures {
			return fmt.Errorf("there are %d of %d", got, failures)
		}
		return nil
	})
	u.awaitCaughtUp("n1")
	u.flood(1, "failing")
}

func TestRecoveryOnAFullDiskFailsBeforeItsDecision(t *testing.T) {
	suite.Need(t, suite.Full)
	u := newUserNodes(t, 3)
	u.addDisk("n1", "data-n1")
	u.spawn(threeNames...)
	u.Await(threeNames...)
	u.Kill("n1")
	clienttest.Check(t, u.disks["n1"].Fill())

	self, err := os.Executable()
	clienttest.Check(t, err)
	args := slices.Concat(powercut.AsUser, []string{self, "cluster", "recover", "-c", u.path("n1.yaml"), "-y"})
	cmd := exec.CommandContext(u.bounded(), args[0], args[1:]...)
	cmd.Env = append(os.Environ(), cmdtest.AsProgram+"=1")
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "no space left") {
		t.Fatalf("got the error %v: %s", err, out)
	}

	clienttest.Check(t, u.disks["n1"].Free())
	u.spawn("n1")
	clienttest.Check(t, u.AwaitReady(u.bounded(), "n1"))
}

// TestRootFillsDisksInACluster: the disks of the leader and the standby fill, and the cluster goes on writing more than
// their Raft logs can take. They keep running and report that they are not ready. They stop and start on their full
// disks, as does a follower, and catch up once there is space.
//
// Catalogue: D-07.
func TestRootFillsDisksInACluster(t *testing.T) {
	suite.Need(t, suite.Nightly, "D-07")
	logtest.Expect(t)
	const standby, records = "n4", 600
	u := newUserNodes(t, 3)
	u.Add(standby, u.IDs...)
	all := append(slices.Clone(u.IDs), standby)
	for _, id := range all {
		u.addDisk(id, "data-"+id)
	}

	u.spawn(all...)
	u.Await(u.IDs...)
	leader := u.Leader()
	others := slices.DeleteFunc(slices.Clone(u.IDs), func(id string) bool { return id == leader })
	dialNode := func(id string) *client.Client {
		return u.dial("admin", func(o *client.Options) { o.Servers = []string{u.Address(id).Client} })
	}

	u.c = dialNode(others[0])
	clienttest.Check(t, admin.New(u.c).Cluster().JoinStandby(t.Context(), standby, u.Address(standby).Peer))
	u.Await(standby)
	u.create("orders", 0)
	u.awaitCaughtUp(all...)

	full := []string{leader, standby}
	for _, id := range full {
		clienttest.Check(t, u.disks[id].Fill())
	}
	u.awaitMember(others[0], "another leader", func(m *admin.MemberInfo) bool {
		return slices.Contains(others, m.Leader)
	})

	// A full follower takes entries only at a low rate.
	published := 0
	for range tick.Every(t.Context(), 20*time.Millisecond) {
		clienttest.Check(t, clienttest.ErrOf(u.c.Publish(u.bounded(), "orders", client.Record{Body: make([]byte, 16<<10)})))
		published++
		if published == records {
			break
		}
	}

	for _, id := range full {
		u.awaitMember(id, "the reason", func(m *admin.MemberInfo) bool { return m.Stuck != "" })
		u.awaitReadiness(id, "no space left")
		u.restartFull(id)
	}
	for _, id := range full {
		u.awaitReadiness(id, "no space left")
		clienttest.Check(t, u.disks[id].Free())
	}
	u.awaitCaughtUp(all...)

	follower := others[0]
	if follower == u.Leader() {
		follower = others[1]
	}
	u.restartFull(follower)
	clienttest.Check(t, u.AwaitReady(u.bounded(), follower))

	for _, id := range all {
		u.awaitReadiness(id, "")
		if got := u.count(dialNode(id), "orders"); got != records {
			t.Errorf("%s has %d records, want %d", id, got, records)
		}
	}
}

// TestFullFollowerUsesItsReserve: a follower without a free block stays current beyond the end of its Raft file, and
// keeps running when the reserve is full as well.
//
// Catalogue: D-07.
func TestFullFollowerUsesItsReserve(t *testing.T) {
	suite.Need(t, suite.Full, "D-07")
	logtest.Expect(t)
	u := newUserNodes(t, 3)
	for _, id := range u.IDs {
		u.addDisk(id, "data-"+id)
	}
	u.spawn(u.IDs...)
	u.Await(u.IDs...)

	leader := u.Leader()
	follower := u.IDs[(slices.Index(u.IDs, leader)+1)%len(u.IDs)]
	u.c = u.dial("admin", func(o *client.Options) { o.Servers = []string{u.Address(leader).Client} })
	reader := u.dial("admin", func(o *client.Options) { o.Servers = []string{u.Address(follower).Client} })
	u.create("orders", 0)
	u.flood(3, "orders") // most of the first file
	clienttest.Check(t, clienttest.ErrOf(reader.Topics().Get(u.bounded(), "orders")))
	clienttest.Check(t, u.disks[follower].Fill())

	// A full follower takes entries only at a low rate. The read waits until it has applied the record.
	poll.Until(t, "the reserve to be used", 20*time.Millisecond, userNodesTimeout, func() error {
		clienttest.Check(t, clienttest.ErrOf(u.c.Publish(u.bounded(), "orders", client.Record{Body: make([]byte, 8<<10)})))
		clienttest.Check(t, clienttest.ErrOf(reader.Topics().Get(u.bounded(), "orders")))
		if _, err := os.Stat(u.path("data-" + follower + "/raft/RESERVE")); err == nil {
			return errors.New("the file is still there")
		}
		return nil
	})

	u.flood(6, "orders")
	u.awaitReadiness(follower, "no space left")
	clienttest.Check(t, u.disks[follower].Free())
	u.awaitCaughtUp(follower)
	u.checkReadable(follower, "orders", 6)
}

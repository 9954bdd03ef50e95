package e2e

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestUpgradeFromReleaseLosesNothing moves three nodes and a standby from each commit in RELEASES to this source,
// one of them back and forth, and finalizes the upgrade if it can. Clients of both versions publish and read all the
// time. Then the records of the old program move to the bucket. Release 0.1.0 has no rolling upgrade; see
// TestFirstReleaseUpgradesWithAllNodesStopped.
//
// Catalogue: U-01.
func TestUpgradeFromReleaseLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "U-01")
	t.Parallel()

	releases := golden.Releases(t)
	if commit := os.Getenv(fromVariable); commit != "" {
		releases = []golden.Release{{Version: commit, Commit: commit}}
	}

	for _, r := range releases {
		if r.Commit != "" && r.Version != firstRelease {
			t.Run(r.Version, func(t *testing.T) { upgradeFrom(t, r.Commit) })
		}
	}
}

func upgradeFrom(t *testing.T, commit string) {
	bucket := t.TempDir()
	key, public, err := archive.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	u := newUpgrade(t, buildRelease(t, commit), newCommandLine(t).program,
		map[string]string{"archive.url": "file://" + bucket, "archive.recipients": public})
	u.write("archive.key", key)
	oldVersion := clusterVersionOf(t, u.old)
	u.Add("n4", threeNames...)
	u.start(u.old, "n4")
	u.expect(cmdtest.ExitOK, "", u.old, "cluster", "join", u.member("n4"), "--standby", "--wait")
	u.Await("n4")
	old := u.startOldClients()
	standby := func(program string) {
		u.stop("n4")
		u.work("n1")
		u.start(program, "n4")
		u.Await("n4")
	}

	u.pruneGroup()

	u.restart(u.next, "n1")
	ranked := []string{"group", "create", oldTopic, "ranked", "--rank", oldTopic}
	if oldVersion == 2 { // The leader has the old program, which knows no ranks.
		u.expect(cmdtest.ExitOK, "", u.next, "cluster", "transfer-leader", "n2")
		u.expect(cmdtest.ExitFailure, "waxwing cluster finalize-upgrade 3", u.next, ranked...)
	}
	midway := time.Now()
	standby(u.next) // it follows both programs
	u.restart(u.next, "n2")
	after := old.sent.Len()
	u.restart(u.old, "n1")
	u.expect(cmdtest.ExitOK, "", u.old, "snapshot", "verify", "backup", decrypt) // as a new client has saved it
	u.restart(u.next, "n3")
	standby(u.old)
	u.restart(u.next, "n1")
	standby(u.next)
	u.expect(cmdtest.ExitOK, "", u.old, "archive", "verify", "file://"+bucket, decrypt) // both programs have written it
	if oldVersion < int(format.Latest) {
		u.expect(cmdtest.ExitOK, "is not finalized", u.next, "cluster", "status", "--check")
		u.expect(cmdtest.ExitOK, "", u.next, "cluster", "finalize-upgrade", fmt.Sprint(format.Latest), "-y")
		u.work("n2")
		u.expect(cmdtest.ExitNewer, "a newer waxwing", u.old, "snapshot", "restore", "backup", decrypt,
			"--data-dir", "restored", "--node-id", "n1")
		if left, _ := os.ReadDir(u.path("restored")); len(left) > 0 {
			t.Errorf("the old program has begun to restore a new backup: %v", left)
		}
	}
	u.expect(cmdtest.ExitOK, "", u.next, ranked...)
	u.sameSegments(4)

	u.tier(recordedTopic, oldTopic)
	u.expect(cmdtest.ExitOK, "standby", u.old, "cluster", "status")
	u.expect(cmdtest.ExitOK, oldTopic, u.old, "topic", "ls")
	u.load.check()
	u.outlastBucket(bucket, midway, after)
	u.expect(cmdtest.ExitOK, old.end(), u.old, "sub", oldTopic, "--from", "earliest", "--stop-at-end", "-o", "raw",
		"--local", "--server", u.client(3))
}

const decrypt = "--decrypt-key=archive.key"

// pruneGroup lets the new command line prune a group, as a deployment job does that was updated before the nodes.
func (u *upgrade) pruneGroup() {
	u.expect(cmdtest.ExitOK, "", u.old, "group", "create", oldTopic, "undeclared")
	u.write("groups.yaml", []byte("groups: {}\n"))

	u.expect(cmdtest.ExitOK, "delete group", u.next, "apply", "-f", "groups.yaml", "--prune", "--match=undeclared", "-y")
	u.expect(cmdtest.ExitNotFound, "undeclared", u.old, "group", "show", "undeclared")
}

// tier makes topics tiered, and waits until most of the records that they have now are only in the bucket.
func (u *upgrade) tier(topics ...string) {
	for _, name := range topics {
		u.expect(cmdtest.ExitOK, "", u.next, "topic", "alter", name, "--tiered", "--local-age", "1s")
	}

	c := u.dialOnly("load0", 0)
	for _, name := range topics {
		var before uint64
		u.eventually(func(ctx context.Context) error {
			info, err := c.Topics().Get(ctx, name)
			if before = cmp.Or(before, info.Bytes+info.TieredBytes); err == nil && info.TieredBytes < before*9/10 {
				err = fmt.Errorf("%d of %d bytes of topic %s have moved", info.TieredBytes, before, name)
			}
			return err
		})
	}
}

// outlastBucket takes the tier away while old clients begin to read it, for longer than a request waits. One
// searches for a time, after which the lines from a position on were sent.
func (u *upgrade) outlastBucket(bucket string, since time.Time, position int) {
	folder, all := bucket+"/tier", u.oldClients.sent.String()
	u.expect(cmdtest.ExitOK, "", u.old, "group", "create", oldTopic, "readers", "--from", "earliest")
	if err := cmp.Or(os.Rename(folder, folder+".away"), os.WriteFile(folder, nil, 0o600)); err != nil {
		u.t.Fatal(err)
	}

	var readers sync.WaitGroup
	defer readers.Wait()

	read := func(node int, want string, args ...string) {
		readers.Go(func() {
			args = append([]string{"sub", "-o", "raw", "--stop-at-end", "--server", u.client(node)}, args...)
			out, err := u.command(u.t.Context(), u.old, args...).CombinedOutput()
			if err != nil || !strings.Contains(string(out), want) {
				u.t.Errorf("the old %v: %v\n%s", args, err, out)
			}
		})
	}

	read(0, all, oldTopic, "--from", "earliest")
	read(1, all[position:], oldTopic, "--from", since.Format(time.RFC3339Nano))
	read(2, all, "-g", "readers")
	u.Process("n1").AwaitLog("cannot be read from the bucket")
	tick.Pause(u.t.Context(), 2*tier.ReadTimeout)
	u.oldClients.send()()
	if err := cmp.Or(os.Remove(folder), os.Rename(folder+".away", folder)); err != nil {
		u.t.Error(err)
	}
}

// fromVariable names a commit to upgrade from, in place of those in testdata/formats/RELEASES.
const fromVariable = "WAXWING_UPGRADE_FROM"

// buildRelease builds a commit to upgrade from.
func buildRelease(t *testing.T, commit string) (program string) {
	root := golden.Root(t)
	hash, err := exec.CommandContext(t.Context(), "git", "-C", root, "rev-parse", "--verify", commit+"^{commit}").Output()
	if err != nil {
		end := t.Skipf
		if os.Getenv(fromVariable) != "" || os.Getenv("CI") != "" {
			end = t.Fatalf
		}
		end("U-01: git does not find the commit %s (%v); in a shallow clone, run: git fetch --unshallow", commit, err)
	}

	t.Logf("upgrading from %s", hash)
	return processtest.BuildCommit(t, commit)
}

// build compiles the program in a folder, with the GOFLAGS of the test.
func build(t *testing.T, dir, flag string) (program string) {
	program = t.TempDir() + "/waxwing"
	processtest.Go(t, []string{"CGO_ENABLED=0"}, "build", "-C", dir, flag, "-buildvcs=false", "-o", program, ".")
	return program
}

func clusterVersionOf(t *testing.T, program string) int {
	var about map[string]string
	out, err := exec.CommandContext(t.Context(), program, "version", "-o", "json").Output()
	err = cmp.Or(err, json.Unmarshal(out, &about))
	version, parseErr := strconv.Atoi(about["cluster_version_max"])
	if err = cmp.Or(err, parseErr); err != nil {
		t.Fatalf("the version is %s: %v", out, err)
	}
	return version
}

const oldTopic = "old"

// oldClients are one pub and one sub of the old program, which run through the whole upgrade.
type oldClients struct {
	t     *testing.T
	pub   *exec.Cmd
	lines io.WriteCloser
	sent  strings.Builder
	read  *bufio.Reader
}

// startOldClients makes them part of every restart.
func (u *upgrade) startOldClients() *oldClients {
	servers := strings.Join([]string{u.client(0), u.client(1), u.client(2)}, ",")
	u.expect(cmdtest.ExitOK, "", u.old, "topic", "create", oldTopic)
	pub := u.command(u.t.Context(), u.old, "pub", oldTopic, "--lines", "--server", servers)
	sub := u.command(u.t.Context(), u.old, "sub", oldTopic, "--from", "earliest", "-o", "raw", "--server", servers)
	pub.Stderr, sub.Stderr = os.Stderr, os.Stderr
	lines, inErr := pub.StdinPipe()
	read, outErr := sub.StdoutPipe()
	if err := cmp.Or(inErr, outErr, pub.Start(), sub.Start()); err != nil {
		u.t.Fatal(err)
	}

	u.t.Cleanup(func() { pub.Wait(); sub.Wait() })
	u.oldClients = &oldClients{t: u.t, pub: pub, lines: lines, read: bufio.NewReader(read)}
	return u.oldClients
}

// send gives pub ten lines, and returns a function that waits until sub has printed exactly those. c may be nil.
func (c *oldClients) send() (wait func()) {
	if c == nil {
		return func() {}
	}

	start := c.sent.Len()
	for range 10 {
		fmt.Fprintln(&c.sent, "line at", c.sent.Len())
	}

	want := c.sent.String()[start:]
	if _, err := io.WriteString(c.lines, want); err != nil {
		c.t.Fatalf("the old pub has ended: %v", err)
	}

	return func() {
		got := make([]byte, len(want))
		if _, err := io.ReadFull(c.read, got); err != nil || string(got) != want {
			c.t.Fatalf("the old sub prints %q, want %q: %v", got, want, err)
		}
	}
}

// end returns all lines, which were all acknowledged.
func (c *oldClients) end() string {
	if err := cmp.Or(c.lines.Close(), c.pub.Wait()); err != nil {
		c.t.Fatalf("the old pub: %v", err)
	}
	return c.sent.String()
}

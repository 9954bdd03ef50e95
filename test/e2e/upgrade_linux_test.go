package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestRollingUpgradeLosesNothing follows docs/operations/upgrade.md while clients of the old version publish and
// read: to the new program, back, to the new one again, and then the upgrade is finalized. The new program is this
// source with the tag nextformats. Segments are rotated at every step.
//
// Catalogue: U-01.
func TestRollingUpgradeLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "U-01")
	t.Parallel()
	u := newUpgrade(t, newCommandLine(t).program, build(t, "../../cmd/waxwing", "-tags=nextformats"), nil)
	before, after := format.Latest, format.Latest+1
	finalize := []string{"cluster", "finalize-upgrade", fmt.Sprint(after), "-y"}

	u.restart(u.next, "n1", "n2")
	u.expect(cmdtest.ExitFailure, "node n3 runs a program that knows only", u.next, finalize...)
	u.restart(u.next, "n3")
	u.expect(cmdtest.ExitOK, fmt.Sprintf("%d (ready for %d)", before, after), u.next, "cluster", "status", "--wide")
	u.expect(cmdtest.ExitOK, "", u.old, "snapshot", "verify", "backup") // a new program has written it
	u.restart(u.old, threeNames...)
	u.restart(u.next, threeNames...)
	if found := u.filesWithTheNewField(); len(found) > 0 {
		t.Errorf("new formats before the upgrade was finalized: %v", found)
	}

	u.expect(cmdtest.ExitOK, "", u.next, finalize...)
	u.expect(cmdtest.ExitFailure, "cannot go back", u.next, "cluster", "finalize-upgrade", fmt.Sprint(before), "-y")
	u.work("n3")
	u.Kill("n3")
	u.oldProgramIsRefused("n3")
	u.start(u.next, "n3")
	u.Await("n3")
	u.start(u.next, "n4") // on the folder with which the old program was refused
	u.expect(cmdtest.ExitOK, "", u.next, "cluster", "join", u.member("n4"))
	u.Await("n4")
	u.work("n4") // so it has applied the upgrade
	u.expect(cmdtest.ExitNewer, "data folder format version", u.old, "storage", "verify", "data-n4")
	u.work("n3")
	u.load.check()
	u.expect(cmdtest.ExitOK, "load", u.next, "sub", recordedTopic, "--from", "tail:1", "-n", "1") // a new client

	u.sameSegments(3)
	found := u.filesWithTheNewField()
	for _, name := range []string{"node.json", ".wal", ".vlog", ".sst", "SEALED", "MANIFEST", "backup"} {
		if !found[name] {
			t.Errorf("no file %s has the new field, only %v", name, found)
		}
	}
	for _, name := range threeNames {
		u.stop(name)
	}
	if log, _ := os.ReadFile(u.path("data-n1/audit.log")); !bytes.Contains(bytes.ToLower(log), []byte("finalize")) {
		t.Errorf("the audit log does not have the finalization:\n%s", log)
	}
	u.expect(cmdtest.ExitOK, "", u.next, "snapshot", "restore", "backup", "--data-dir", "restored", "--node-id", "n1")
	u.expect(cmdtest.ExitOK, "", u.next, "storage", "verify", "restored")
	u.expect(cmdtest.ExitNewer, "data folder format version", u.old, "storage", "verify", "restored")
}

// upgrade is a cluster under load, with two programs to run on.
type upgrade struct {
	*threeNodes
	old, next  string // the programs
	load       *recordedLoad
	oldClients *oldClients // may be nil
}

func newUpgrade(t *testing.T, old, next string, settings map[string]string) *upgrade {
	nodes := &threeNodes{newProcesses(t, processtest.Options{Nodes: 3, Settings: settings, OldPolicy: true})}
	u := &upgrade{threeNodes: nodes, old: old, next: next}
	for _, name := range threeNames {
		u.start(u.old, name)
	}
	u.Await(threeNames...)
	u.load = startRecordedLoad(u.threeNodes)
	u.work("n1")
	return u
}

func (u *upgrade) start(program, name string) {
	u.t.Helper()
	u.SpawnWith(name, launch.Options{Binary: program})
}

func (u *upgrade) stop(name string) {
	u.t.Helper()
	if err := u.Process(name).Stop(u.t.Context()); err != nil {
		u.t.Fatalf("%s ended with %v\n%s", name, err, u.Process(name).Log())
	}
}

// restart moves nodes to a program, one after the other. Each then leads, so that both programs lead the other one.
func (u *upgrade) restart(program string, names ...string) {
	u.t.Helper()
	for _, name := range names {
		wait := u.oldClients.send() // these are on their way while the node stops
		u.stop(name)
		wait()
		u.load.some()
		u.start(program, name)
		u.Await(name)
		u.expect(cmdtest.ExitOK, "can be stopped", u.next, "cluster", "status", "--ok-to-stop")
		u.expect(cmdtest.ExitOK, "", program, "cluster", "transfer-leader", name)
		u.work(name)
	}
}

// work waits for new records, and saves a backup through a node. That seals a segment.
func (u *upgrade) work(name string) {
	u.t.Helper()
	u.oldClients.send()()
	u.load.some()
	os.Remove(u.path("backup"))
	u.expect(cmdtest.ExitOK, "", u.next, "snapshot", "save", "backup", "--server", u.Process(name).Ready.Client)
}

// expect runs a command, by default through n1, and compares exit code and output.
func (u *upgrade) expect(code int, text, program string, args ...string) {
	u.t.Helper()
	u.eventually(func(ctx context.Context) error {
		cmd := u.command(ctx, program, args...)
		out, err := cmd.CombinedOutput()
		got := cmd.ProcessState.ExitCode()
		if got == code && strings.Contains(string(out), text) {
			return nil
		}

		err = fmt.Errorf("%v: %v, want exit code %d and %q:\n%s", args, err, code, text, out)
		if online := args[0] == "cluster" || args[0] == "sub" || args[1] == "save"; !online || got == cmdtest.ExitUsage {
			u.t.Fatal(err)
		}
		return err
	})
}

func (u *upgrade) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = u.Dir
	cmd.Env = append(os.Environ(), cmdtest.AsProgram+"=1", "WAXWING_CONFIG_DIR=config", "WAXWING_SERVER="+u.client(0),
		"WAXWING_CERT=load0.crt", "WAXWING_KEY=load0.key", "WAXWING_CA=roots.crt", "WAXWING_DISCOVERY=off")
	return cmd
}

// eventually repeats a step that an election or a lagging node can make fail.
func (u *upgrade) eventually(step func(context.Context) error) {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(u.t.Context(), poll.Timeout)
	defer cancel()

	poll.Until(u.t, "a step of the upgrade", 250*time.Millisecond, poll.Timeout, func() error {
		err := step(ctx)
		if err == nil {
			return nil
		}

		u.t.Log(err)
		for _, name := range threeNames {
			select {
			case <-u.Process(name).Done():
				u.t.Fatalf("%s has ended:\n%s", name, u.Process(name).Log())
			default:
			}
		}

		return err
	})
}

// oldProgramIsRefused tries the old program on everything new: the folder of a stopped node, a backup, a configuration
// and the cluster.
func (u *upgrade) oldProgramIsRefused(name string) {
	dir := "data-" + name
	before := u.checksums(dir)
	for _, args := range [][]string{{"serve", "-c", name + ".yaml"}, {"storage", "verify", dir},
		{"storage", "skip-entry", "--data-dir", dir, "--index", "1", "-y"}, {"cluster", "recover", "--data-dir", dir, "-y"},
		{"policy", "reset", "--data-dir", dir, "--node-id", name, "-f", "policy.yaml", "-y"}} {
		u.expect(cmdtest.ExitNewer, "data folder format version", u.old, args...)
	}
	if diff := cmp.Diff(before, u.checksums(dir)); diff != "" {
		u.t.Errorf("the old program has changed the folder: %s", diff)
	}

	u.expect(cmdtest.ExitNewer, "backup format version", u.old, "snapshot", "restore", "backup", "--data-dir", "restored",
		"--node-id", "n1")
	if _, err := os.Stat(u.path("restored")); err == nil {
		u.t.Error("the old program has begun to restore a new backup")
	}

	config, err := os.ReadFile(u.path(name + ".yaml"))
	if err != nil {
		u.t.Fatal(err)
	}
	u.write(name+".yaml", fmt.Appendf(config, "version: %d\n%s: true\n", format.Configuration.Newest()+1,
		format.TrialField))
	u.expect(cmdtest.ExitConfig, "configuration format version", u.old, "serve", "-c", name+".yaml")

	u.Add("n4", threeNames...)
	u.expect(cmdtest.ExitNewer, "the program of node n4 knows "+strconv.Itoa(int(format.Latest)), u.old, "serve", "-c",
		"n4.yaml")
}

// sameSegments waits until all nodes have the same segments. They never will if they switched at different records.
func (u *upgrade) sameSegments(nodes int) {
	u.expect(cmdtest.ExitOK, "", u.next, "snapshot", "save", "last-backup")
	var clients []*client.Client
	for i := range nodes {
		clients = append(clients, u.dialOnly("load0", i))
	}

	u.eventually(func(ctx context.Context) error {
		lists := map[string]bool{}
		for _, c := range clients {
			info, err := admin.New(c).Storage().Status(ctx)
			if err != nil {
				return err
			}

			var list strings.Builder
			for _, s := range info.Segments {
				if s.State == admin.SegmentSealed {
					fmt.Fprintf(&list, "%s %x\n", s.Name, s.Digest)
				}
			}
			lists[list.String()] = true
		}

		if len(lists) > 1 || lists[""] {
			return fmt.Errorf("the nodes have different segments: %v", lists)
		}
		return nil
	})
}

// filesWithTheNewField returns the names and extensions of such files, of n3 and the backup.
func (u *upgrade) filesWithTheNewField() map[string]bool {
	found := map[string]bool{}
	for _, root := range []string{"data-n3", "backup"} {
		u.eachFile(root, func(path string, b []byte) {
			if bytes.Contains(b, []byte(format.TrialField)) {
				found[filepath.Base(path)], found[filepath.Ext(path)] = true, true
			}
		})
	}
	return found
}

func (u *upgrade) checksums(dir string) map[string]uint32 {
	sums := map[string]uint32{}
	u.eachFile(dir, func(path string, b []byte) { sums[path] = crc32.ChecksumIEEE(b) })
	return sums
}

// eachFile reads the files below root. A running node may delete some meanwhile.
func (u *upgrade) eachFile(root string, visit func(path string, b []byte)) {
	err := filepath.WalkDir(u.path(root), func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			var b []byte
			b, err = readStart(path)
			visit(path, b)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	if err != nil {
		u.t.Fatal(err)
	}
}

// readStart reads the part of a file that the load can have filled. The rest is only reserved.
func readStart(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, int64(suite.Pick(0, 8<<20, 1<<30))))
}

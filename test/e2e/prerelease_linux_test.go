package e2e

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const prereleasePage = "docs/runbooks/prerelease-data.md"

// prereleaseOrders has a key, a header and a binary body, all of which a copy must keep.
const prereleaseOrders = `{"key":"a","body":"first","headers":{"kind":"new"}}
{"key":"a","body":"second"}
{"key":"b","body_base64":"/wD+"}
`

// prerelease is a development broker of a build before 0.1.0, with the topic "orders" and the group "billing".
type prerelease struct {
	*commandLine
	broker *launch.Process
}

func TestDataOfBuildsBeforeTheFirstRelease(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, build := range []struct {
		commit string
		opens  bool
	}{{"79c042bb", true}, {"cf071054", false}, {"6015fa23", false}} {
		t.Run(build.commit, func(t *testing.T) {
			old := buildRelease(t, build.commit)
			if build.opens {
				t.Run("directory", func(t *testing.T) { startPrerelease(t, old).opensInPlace() })
				t.Run("snapshot", func(t *testing.T) { startPrerelease(t, old).opensFromSnapshot() })
			} else {
				t.Run("copy", func(t *testing.T) { startPrerelease(t, old).isCopied() })
			}

			// The layout of a pause has changed since each of these builds, and no checkpoint shows that here.
			t.Run("only a Raft log", func(t *testing.T) {
				p := startPrerelease(t, old)
				p.sh("waxwing-old group pause billing")
				p.broker.Kill()
				p.isRefused()
			})
		})
	}
}

// startPrerelease leaves the group with one acknowledged record and two new ones.
func startPrerelease(t *testing.T, old string) *prerelease {
	p := &prerelease{commandLine: newPageCommands(t).commandLine}
	if err := os.Symlink(old, p.path("bin/waxwing-old")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(p.path("input.jsonl"), []byte(prereleaseOrders), 0o600); err != nil {
		t.Fatal(err)
	}

	p.startOld()
	p.sh(`waxwing-old topic create orders
		waxwing-old group create billing --topic orders
		waxwing-old pub orders --jsonl <input.jsonl
		waxwing-old sub -g billing -n 1`)
	return p
}

// startOld polls, because the oldest builds do not announce that they are ready.
func (p *prerelease) startOld() {
	p.broker = processtest.Spawn(p.t, launch.Options{Binary: p.path("bin/waxwing-old"), Env: p.env(), Dir: p.dir,
		Args: []string{"dev", "--dir", "old", "--listen", "127.0.0.1:0"}})
	poll.Until(p.t, "the old broker", 50*time.Millisecond, time.Minute, func() error {
		return p.command(p.path("bin/waxwing-old"), "topic", "ls").Run()
	})
}

func (p *prerelease) try(script string) (string, int) {
	return p.finish(p.command("bash", "-ec", "PATH=$PWD/bin:$PATH\n"+script))
}

func (p *prerelease) sh(script string) string {
	p.t.Helper()
	out, code := p.try(script)
	if code != 0 {
		p.t.Fatalf("%s\nexit code %d: %s", script, code, out)
	}
	return out
}

// opensInPlace has a checkpoint, and a record that is only in the Raft log.
func (p *prerelease) opensInPlace() {
	p.sh("waxwing-old snapshot save old.wsnap; waxwing-old pub orders last")
	want := p.contents("waxwing-old")
	p.broker.Kill()

	p.dev("--dir", "old")
	p.wantWhole(want)
}

// opensFromSnapshot has a state that only a checkpoint can carry over: a failed delivery, and a paused group.
func (p *prerelease) opensFromSnapshot() {
	p.sh(`waxwing-old sub -g billing -n 1 --exec false || true
		waxwing-old group pause billing
		waxwing-old pub orders later --delay 1h`)
	want := p.contents("waxwing-old")
	p.sh(strings.ReplaceAll(strings.Join(sectionOf(p.t, prereleasePage, "Try a snapshot"), "\n"), "node-1", "dev"))
	p.broker.Kill()

	p.sh("rm -r old/data; mv restored old/data")
	p.dev("--dir", "old")
	if scheduled := p.sh("waxwing schedule ls"); !strings.Contains(scheduled, "orders") {
		p.t.Errorf("the scheduled record is missing: %s", scheduled)
	}
	p.sh("waxwing group resume billing")
	p.wantWhole(want)
}

// wantWhole expects the same records, and that the group goes on after the record that it has acknowledged.
func (p *prerelease) wantWhole(want []string) {
	if got := p.contents("waxwing"); !slices.Equal(got, want) {
		p.t.Errorf("got the records %q, want %q", got, want)
	}

	got := p.sh("waxwing sub -g billing --stop-at-end -o jsonl")
	if strings.Contains(got, "first") || strings.Count(got, `"offset"`) != len(want)-1 {
		p.t.Errorf("the group got %s, want all records but the first", got)
	}
}

func (p *prerelease) isCopied() {
	out, code := p.try(strings.Join(sectionOf(p.t, prereleasePage, "Try a snapshot"), "\n"))
	p.wantRefusal("the restore", out, code)
	if _, err := os.Stat(p.path("restored")); err == nil {
		p.t.Error("the refused restore has created its directory")
	}

	want := p.contents("waxwing-old")
	p.broker.Kill()
	p.isRefused()

	p.startOld()
	for _, line := range sectionOf(p.t, prereleasePage, "Copy the records") {
		if strings.HasPrefix(line, "waxwing topic create") {
			p.broker.Kill()
			p.dev("--dir", "new")
		}
		p.sh(line)
	}

	if got := p.contents("waxwing"); !slices.Equal(got, want) || len(got) != 3 {
		p.t.Errorf("got the records %q, want %q", got, want)
	}
}

// isRefused runs the commands that open a stopped node's directory.
func (p *prerelease) isRefused() {
	before := p.checksums("old")
	for _, line := range []string{
		"waxwing dev --dir old --listen 127.0.0.1:0",
		"waxwing storage verify old/data",
		"waxwing storage skip-entry --data-dir old/data --index 3 -y",
		"waxwing policy reset -f old/policy.yaml --data-dir old/data --node-id dev -y",
	} {
		out, code := p.try("timeout 60 " + line)
		p.wantRefusal(line, out, code)
	}

	if after := p.checksums("old"); !maps.Equal(before, after) {
		p.t.Errorf("the refused directory was changed from\n%v\nto\n%v", before, after)
	}
}

func (p *prerelease) wantRefusal(what, out string, code int) {
	p.t.Helper()
	if code != cmdtest.ExitNewer || !strings.Contains(out, prereleasePage) || strings.Contains(out, "corrupt") {
		p.t.Errorf("%s: exit code %d: %s\nwant %d, and the runbook's name", what, code, out, cmdtest.ExitNewer)
	}
}

var recordContent = regexp.MustCompile(`"(key|body|body_base64)":"[^"]*"|"kind"|"new"`)

// contents returns the key, header and body of each record, sorted.
func (p *prerelease) contents(program string) (records []string) {
	for line := range strings.Lines(p.sh(program + " sub orders --from earliest --stop-at-end -o jsonl -q")) {
		fields := recordContent.FindAllString(line, -1)
		slices.Sort(fields)
		records = append(records, strings.Join(fields, " "))
	}
	slices.Sort(records)
	return records
}

// checksums returns the SHA-256 of each file below a directory.
func (p *prerelease) checksums(dir string) map[string]string {
	sums := map[string]string{}
	err := filepath.WalkDir(p.path(dir), func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		sums[path] = fmt.Sprintf("%x", sha256.Sum256(content))
		return err
	})
	if err != nil {
		p.t.Fatal(err)
	}
	return sums
}

package golden

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var update = flag.Bool("update", false, "write the golden set of the latest cluster version, unless it is released")

const (
	sumsFile    = "SHA256SUMS"
	setBytesMax = 768 << 10
)

// files has each file of a set. If a node is started from one, NAME.txt says what its clients saw.
var files = []struct {
	name  string
	check func(t *testing.T, file string)
	has   []format.Format
}{
	{"alone.tar.gz", checkAlone, []format.Format{format.DataFolder, format.Segment, format.Manifest, format.Batch}},
	{"cluster.tar.gz", checkCluster, []format.Format{format.DataFolder, format.AuditLog}},
	{"alone.wsnap", checkBackup, []format.Format{format.Backup}},
	{"cluster.wsnap", checkEncryptedBackup, []format.Format{format.Archive}},
	{"archive.tar.gz", checkArchive, []format.Format{format.Archive}},
	{"tier.tar.gz", checkTier, []format.Format{format.Tier, format.Checkpoint}},
	{"commands.log", checkCommands, []format.Format{format.Command, format.Checkpoint}},
	{"frames.log", checkFrames, []format.Format{format.Wire, format.PeerLink}},
	{"listing.bin", checkListing, []format.Format{format.PeerLink}},
	{"fence.json", checkFence, []format.Format{format.Wire}},
	{"policy-reset.json", checkPolicyReset, []format.Format{format.DataFolder}},
	{"revocation-reset.json", checkRevocationReset, []format.Format{format.DataFolder}},
	{"enrolment.token", checkToken, []format.Format{format.Token}},
	{"session-go.json", native.check, []format.Format{format.Wire}},
	{"session-plain.json", native.check, []format.Format{format.Wire}},
	{"session-https.json", https.check, []format.Format{format.Token}},
	{"session-kafka.json", kafka.check, nil},
	{"node.yaml", checkConfiguration, []format.Format{format.Configuration}},
	{"contexts.json", checkContexts, []format.Format{format.Configuration}},
}

// TestGoldenSetsKeepTheirMeaning: the sets of all cluster versions are complete and unchanged, and mean what they
// meant.
//
// Catalogue: U-02.
func TestGoldenSetsKeepTheirMeaning(t *testing.T) {
	suite.Need(t, suite.Check)
	latest := golden.Set(t, format.Latest)
	if *update {
		write(t, latest)
	}

	for _, f := range format.All {
		found := false
		for _, file := range files {
			found = found || slices.ContainsFunc(file.has, func(has format.Format) bool { return has.Name == f.Name })
		}
		if !found {
			t.Errorf("no golden file has the format %q", f.Name)
		}
	}

	for _, r := range golden.Releases(t) {
		text, err := os.ReadFile(filepath.Join(filepath.Dir(latest), r.Set, sumsFile))
		if got := fmt.Sprintf("%x", sha256.Sum256(text)); got != r.Sum {
			t.Errorf("set %s has changed since release %s: %s has the sum %s (%v)", r.Set, r.Version, sumsFile, got, err)
		}
	}

	for v := format.First; v <= format.Latest; v++ {
		set := golden.Set(t, v)
		same(t, filepath.Join(set, sumsFile), sums(set))
		for _, f := range files {
			file := filepath.Join(set, f.name)
			if _, err := os.Stat(file); err != nil && set != latest {
				continue // its format is younger than the set
			}
			t.Run(fmt.Sprintf("v%d/%s", v, f.name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { f.check(t, file) })
			})
		}
	}
}

func isReleased(t *testing.T, set string) bool {
	return slices.ContainsFunc(golden.Releases(t), func(r golden.Release) bool { return r.Set == filepath.Base(set) })
}

// write replaces a set, once all of the new one is there.
func write(t *testing.T, set string) {
	if isReleased(t, set) {
		t.Fatalf("%s is frozen, and cannot be written again; a change of a format needs a new cluster version", set)
	}

	dir := t.TempDir()
	for _, step := range []func(*testing.T, string){writeAlone, writeCluster, writeTier, writeCommands, writeFrames,
		writeSmallFiles} {
		synctest.Test(t, func(t *testing.T) { step(t, dir) })
	}

	native.write(t, filepath.Join(dir, "session-go.json"), recordGo)
	native.write(t, filepath.Join(dir, "session-plain.json"), recordPlain)
	https.write(t, filepath.Join(dir, "session-https.json"), recordHTTPS)
	kafka.write(t, filepath.Join(dir, "session-kafka.json"), recordKafka)
	save(dir, sumsFile, sums(dir))
	var size int64
	for _, e := range must(os.ReadDir(dir)) {
		size += must(e.Info()).Size()
	}

	if size > setBytesMax || t.Failed() {
		t.Fatalf("the set was not written; it has %d of at most %d bytes", size, setBytesMax)
	}

	check(os.RemoveAll(set))
	check(os.CopyFS(set, os.DirFS(dir)))
}

// sums lists the files of a set as sha256sum does.
func sums(set string) (text []byte) {
	for _, e := range must(os.ReadDir(set)) {
		if e.Name() != sumsFile {
			text = fmt.Appendf(text, "%x  %s\n", sha256.Sum256(read(filepath.Join(set, e.Name()))), e.Name())
		}
	}
	return text
}

// same compares the lines of a file with what this program makes of them.
func same(t *testing.T, file string, got []byte) {
	t.Helper()
	if diff := cmp.Diff(strings.Split(string(read(file)), "\n"), strings.Split(string(got), "\n")); diff != "" {
		t.Errorf("%s (-want +got):\n%s", file, diff)
	}
}

func read(file string) []byte { return must(os.ReadFile(file)) }

func save(dir, name string, b []byte) { check(os.WriteFile(filepath.Join(dir, name), b, 0o600)) }

// must returns a value, or panics. It is for steps that do not read a golden file.
func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// accept ends the test if this program refuses golden data.
func accept(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

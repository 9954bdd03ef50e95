package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestRootActsAsTheFoldersOwner runs commands as root on the folders of user 4711. Only root can read their input.
func TestRootActsAsTheFoldersOwner(t *testing.T) {
	suite.Need(t, suite.Full)
	if os.Geteuid() != 0 {
		t.Skip("only root can act as another user")
	}

	s, w := newBrokerProcess(t), newPageCommands(t)
	says := func(line, want string) {
		t.Helper()
		if out := w.step(line + " 2>&1"); !strings.Contains(out, want) {
			t.Errorf("%s: %q is not in\n%s", line, want, out)
		}
	}

	bucket := "file://" + w.path("bucket")
	recipient := regexp.MustCompile(`age1\w+`).FindString(w.step("waxwing archive keygen key"))
	s.Set(map[string]string{"archive.url": bucket, "archive.recipients": recipient})
	s.start()

	admin := s.dial("admin")
	deadline := time.Now().Add(2 * time.Minute)
	for now := range tick.NowAndEvery(t.Context(), 50*time.Millisecond) {
		info, err := clientadmin.New(admin).Cluster().Status(t.Context())
		if archive := info.Archive(); archive != nil && archive.Restorable >= info.Members[0].Applied {
			break
		}
		if now.After(deadline) {
			t.Fatalf("the archive does not catch up: %+v, %v", info.Archive(), err)
		}
	}

	if out, err := s.program("admin", nil, "snapshot", "save", w.path("backup")); err != nil {
		t.Fatal(err, out)
	}
	s.kill()

	// The user must be able to reach the folders, and t.TempDir is private.
	top := t.TempDir()
	w.step("chmod 755 " + top + " " + filepath.Dir(top))
	w.step("ln -s " + top + " top; cd top; install -d -m 700 -o 4711 -g 4711 empty home; mkdir -m 700 private")
	w.step("cp " + s.path("roots.crt") + " " + s.path("policy.yaml") + " .; chmod 600 roots.crt policy.yaml")

	into := " --decrypt-key key --ca roots.crt --node-id n1 --data-dir " + top
	resetPolicy := "waxwing -y policy reset -f policy.yaml --node-id n1 --data-dir " + top
	for _, line := range []string{
		"waxwing snapshot restore backup" + into + "/empty",
		"waxwing archive restore " + bucket + into + "/home/missing",
		"! WAXWING_TEST_FAULT=restore.log=crash-after waxwing snapshot restore backup" + into + "/home/killed",
		resetPolicy + "/empty",
		"waxwing revoke reset -y --since 1h --node-id n1 --data-dir " + top + "/empty",
		"waxwing storage verify top/empty",
	} {
		w.step(line)
		if foreign := w.step("find top/empty top/home ! -uid 4711 -o ! -gid 4711"); foreign != "" {
			t.Fatalf("%s has left files of root:\n%s", line, foreign)
		}
	}
	w.step("test -d top/home/killed/raft")
	says("cat top/empty/audit.log", `"user":"root"`)

	// Nothing says who will use this folder.
	says("waxwing snapshot restore backup"+into+"/unknown", "chown -R waxwing: "+top+"/unknown")

	// The user's links must not lend the user the rights of root.
	w.step("cd top; ln -s ../private home/link; touch private/file; ln -sf ../private/file empty/LOCK")
	w.step("chown -h 4711 top/home/link top/empty/LOCK")
	says("! waxwing snapshot restore backup"+into+"/home/link", "does not follow a symlink")
	says("! "+resetPolicy+"/empty", "LOCK: permission denied")
	says("! waxwing cluster recover -y --data-dir "+top+"/empty", "LOCK: permission denied")
	says("! waxwing storage skip-entry -y --index 1 --data-dir "+top+"/empty", "LOCK: permission denied")

	w.step("chown 4711 top/unknown; install -d -o 4711 top/private/data")
	says("! "+resetPolicy+"/unknown", "first give all of it")
	says("! waxwing snapshot restore backup"+into+"/private/data", "cannot access one of its parent directories")
}

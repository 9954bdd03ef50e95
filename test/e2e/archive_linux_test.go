package e2e

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestInterruptedRestoreIsEncrypted turns the archive on, loses the node, and undoes a topic rm.
// The restore is killed twice, and gets the key for its folder only the second time, from a configuration.
func TestInterruptedRestoreIsEncrypted(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s, w := newBrokerProcess(t), newPageCommands(t)
	url := "file://" + s.path("bucket")
	source := url + " --decrypt-key archive.key"
	find := func(pattern, out string) string {
		t.Helper()
		m := regexp.MustCompile(pattern).FindStringSubmatch(out)
		if m == nil {
			t.Fatalf("%s is not in\n%s", pattern, out)
		}
		return m[len(m)-1]
	}
	start := func(settings map[string]string) {
		s.Set(settings)
		s.start()
		w.broker = s.process()
	}
	archived := func() { // everything so far
		c, end := s.dial("admin"), time.Now().Add(2*time.Minute)
		for range tick.NowAndEvery(t.Context(), 50*time.Millisecond) {
			info, err := clientadmin.New(c).Cluster().Status(t.Context())
			if err == nil && info.Archive() != nil && info.Archive().Restorable >= info.Members[0].Applied {
				return
			} else if time.Now().After(end) {
				t.Fatalf("the archive stays behind: %+v, %v", info, err)
			}
		}
	}

	start(nil)
	admin, first := s.ClientFiles("admin"), []byte(rand.Text()+rand.Text())
	hidden := secrets{"record": append(make([]byte, 100), first[:32]...)}
	w.step(fmt.Sprintf("waxwing context add c -s localhost:1 --cert %s --key %s --ca %s", admin.Cert, admin.Key, admin.CA))
	if _, err := s.dial("orders").Publish(t.Context(), "orders", client.Record{Body: first}); err != nil {
		t.Fatal(err)
	}
	s.kill()
	recipient := find(`age1\w+`, w.step("waxwing archive keygen archive.key"))
	start(map[string]string{"archive.url": url, "archive.recipients": recipient})
	archived()
	w.step("waxwing pub orders second && waxwing snapshot save backup.wsnap")
	w.step("! grep -q orders backup.wsnap && waxwing snapshot verify backup.wsnap --decrypt-key archive.key")
	w.step("waxwing group create orders pruned && waxwing group create unrelated --topic 'other.>'")
	w.write("none.yaml", "{topics: {}, groups: {}}")
	w.step("waxwing apply -f none.yaml --prune -y")
	w.step("waxwing revoke add --identity spiffe://" + siteTrustDomain + "/client/thief; test $? = 1") // It is unknown.
	archived()
	s.kill()

	w.step("waxwing archive verify " + source)
	index := find(`(?m)^(\d+)\t.*delete a topic\torders`, w.step("waxwing archive ls "+source))
	find(`(?s)delete a topic\torders.*prune a group\tpruned.*prune a group\tunrelated`,
		w.step("waxwing archive ls "+source))
	w.step("waxwing archive keygen other.key && ! waxwing archive ls " + url + " --decrypt-key other.key")
	restore := "waxwing archive restore " + source + " --data-dir restored --node-id n1 --before " + index
	w.write("keys", newDataKey())
	const killed, encrypted = "! " + failpoint.EnvVar + "=segment.rotate=crash-before ", " --encryption-key-file keys"
	w.step(killed + restore)
	if len(hidden.in(t, w.path("restored"))) == 0 {
		t.Fatal("the test does not find the record in a folder that is not encrypted")
	}
	s.Set(map[string]string{"encryption.key_file": w.path("keys")})
	w.step(killed + restore + " -c " + s.path("n1.yaml"))
	out := w.step(restore + encrypted + " -o json")
	find(`"resumed": *true`, out)
	find(find(`"state_digest": *"(\w+)"`, out), w.step("waxwing archive verify "+source+" --before "+index))
	if len(hidden.in(t, w.path("restored"))) > 0 {
		t.Error("the record can be read in the encrypted folder")
	}

	w.step("find " + s.path("bucket") + " -type f -path '*/log/*' -exec truncate -s 100 {} +")
	find(`incomplete: could not read \d+ of the objects for entries`, w.step("waxwing archive ls "+source+" 2>&1"))

	start(map[string]string{"node.data_dir": w.path("restored"), "encryption.key_file": w.path("keys")})
	if out := w.step("waxwing sub orders --from earliest --stop-at-end"); !bytes.Contains([]byte(out), first) ||
		!strings.Contains(out, "second") {
		t.Errorf("the restored topic has\n%s", out)
	}
	if _, err := processtest.TryDial(t, s.options("thief", 0)); !strings.Contains(fmt.Sprint(err), "revoked") {
		t.Errorf("the thief connects: %v", err)
	}
}

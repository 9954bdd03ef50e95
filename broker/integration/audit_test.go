package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// auditLine has the audit fields that the tests check.
type auditLine struct {
	Event, Of, Identity, Serial, Key, Remote, Request, Verb, Resource, Decision, Rule, Outcome, Code, Reason string

	Policy   uint64
	Count    int
	Received uint64 `json:"received_bytes"`
}

// reads are the requests of admins that change nothing.
var reads = map[protocol.Kind]bool{protocol.KindPolicyGet: true, protocol.KindRevokeList: true,
	protocol.KindCertList: true, protocol.KindPolicyCheck: true, protocol.KindTopicPreview: true,
	protocol.KindSnapshotRead: true, protocol.KindSnapshotClose: true, protocol.KindTokenList: true}

// startAudited starts a node whose audit log can be read once it has ended.
func startAudited(t *testing.T, policy string) (*brokertest.Node, func() []auditLine) {
	t.Helper()
	var out bytes.Buffer
	n := brokertest.Start(t, brokertest.Options{Policy: policy, Audit: &audit.Options{Writer: &out}})
	return n, func() (lines []auditLine) {
		n.Close()
		for text := range strings.Lines(out.String()) {
			var l auditLine
			if err := json.Unmarshal([]byte(text), &l); err != nil {
				t.Fatalf("%v: %s", err, text)
			}
			lines = append(lines, l)
		}
		return lines
	}
}

// TestAuditLogHasEachDecisionOnce compares the audit log with what was sent: each administrative request that went
// through, each denial, each connection and its end has one line, with who, what and the rule; nothing else has any.
//
// Catalogue: A-12.
func TestAuditLogHasEachDecisionOnce(t *testing.T) {
	suite.Need(t, suite.Check)
	document := brokertest.PolicyFor("admin", "import", "mine")
	n, end := startAudited(t, document)
	admin := n.Dial(t, "admin")
	if m := admin.Request(&protocol.TopicCreate{Name: "mine"}); brokertest.Code(m) != 0 {
		t.Fatalf("%#v", m)
	}

	want := map[string]int{"change admin TOPIC_CREATE": 1, "connect admin": 1, "disconnect admin": 1}
	add := func(key string) { want[key]++ }
	refused := map[string]bool{}
	for k, verb := range requestKinds() {
		stranger := n.Dial(t, "stranger")
		if _, ok := free[k]; !ok {
			if m := stranger.Request(requestOf(t, k, "mine")); brokertest.Code(m) != protocol.CodeDenied {
				t.Errorf("%v: %#v", k, m)
			}
			add("denied stranger")
		}

		stranger.Close()
		add("connect stranger")
		add("disconnect stranger")
		if answer, ok := free[k]; ok && answer == 0 {
			continue
		}

		request := requestOf(t, k, "mine")
		switch r := request.(type) {
		case *protocol.TopicCreate: // or it would be routine
			r.Name = "created"
		case *protocol.TopicDelete:
			r.Name = "deleted"
		case *protocol.Respond: // or it would have to answer its own request
			r.Pattern = "elsewhere"
		case *protocol.PolicyApply: // the same again
			r.Document = []byte(document)
		}

		refused["change admin "+k.String()] = brokertest.Code(admin.Request(request)) != 0
		if slices.Contains([]string{"manage", "admin", "backup", "issue"}, verb) && !reads[k] ||
			k == protocol.KindScheduleCancel || k == protocol.KindFence ||
			k == protocol.KindImportBegin || k == protocol.KindImportEnd {
			add("change admin " + k.String())
		}
	}

	got := map[string]int{}
	for _, l := range end() {
		name := l.Identity[strings.LastIndex(l.Identity, "/")+1:]
		if l.Event == "repeated" {
			got[l.Of+" "+name] += l.Count
			continue
		}
		if l.Event == audit.Read || l.Event == audit.Write || l.Request == "policy.file" { // other tests have these
			continue
		}

		got[strings.TrimSpace(fmt.Sprintf("%s %s %s", l.Event, name, l.Request))]++
		if l.Serial == "" || l.Key == "" || l.Remote == "" {
			t.Errorf("who or from where is missing: %+v", l)
		}

		switch l.Event {
		case "change":
			unnamed := l.Resource == "" && l.Outcome == "ok"
			needsRule := l.Request != "SCHEDULE_CANCEL" && l.Request != "FENCE"
			if unnamed || l.Outcome == "" || l.Policy == 0 || l.Rule == "" && needsRule {
				t.Errorf("%+v", l)
			}
		case "denied":
			if l.Decision != "deny" || l.Verb == "" || l.Policy == 0 || l.Reason == "" {
				t.Errorf("%+v", l)
			}
		case "disconnect":
			if l.Reason == "" || l.Received == 0 && l.Code == "" && name != "stranger" {
				t.Errorf("%+v", l)
			}
		}
	}

	for _, key := range slices.Sorted(maps.Keys(want)) {
		if got[key] == 0 && got["change admin"] > 0 && refused[key] { // After many refusals, the log only counts them.
			got["change admin"]--
			got[key]++
		}
		if got[key] != want[key] {
			t.Errorf("%s: %d lines, want %d", key, got[key], want[key])
		}
		delete(got, key)
	}

	maps.DeleteFunc(got, func(_ string, lines int) bool { return lines == 0 })
	if len(got) > 0 {
		t.Errorf("too many: %v", got)
	}
}

// An operator must be able to delete topics and revoke clients while the disk refuses the audit log.
func TestChangeTakesEffectWhileItsAuditLineWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		n := brokertest.Start(t, brokertest.Options{Memory: true, Dir: dir, Audit: &audit.Options{Writer: io.Discard}})
		admin := n.Dial(t, "admin")
		changes := filepath.Join(dir, audit.ChangesDir)
		move := func(from, to string) {
			synctest.Wait()
			if err := os.Rename(from, to); err != nil {
				t.Fatal(err)
			}
		}
		isLogged := func() bool {
			time.Sleep(2 * time.Second) // The log retries every second.
			synctest.Wait()
			files, _ := filepath.Glob(changes + "*/*") // under either name of the folder
			return slices.ContainsFunc(files, func(name string) bool {
				text, err := os.ReadFile(name)
				if err != nil {
					t.Fatal(err)
				}
				return bytes.Contains(text, []byte("orders"))
			})
		}

		move(changes, changes+".away")
		mustSucceed(t, admin, &protocol.TopicCreate{Name: "orders"})
		if isLogged() {
			t.Fatal("the change is logged although the folder is away, so the test proves nothing")
		}

		move(changes+".away", changes)
		if !isLogged() {
			t.Error("the change is not logged after the folder has returned")
		}
	})
}

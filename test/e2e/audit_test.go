package e2e

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestAuditFile: by default a broker writes an audit log into its data folder. It covers all ports, and offline changes
// to the folder.
func TestAuditFile(t *testing.T) {
	suite.Need(t, suite.Check)
	s := newBrokerProcess(t)
	s.write("policy.yaml", []byte(observerPolicy))
	s.issue(ca.Request{Name: "orders"})
	s.start()
	if code, text, err := s.page("orders", "/metrics"); err != nil || code != 403 {
		t.Fatalf("%d, %v: %s", code, err, text)
	}
	s.refusesStrangers(s.process().Ready.Peer, "waxwing-peer/1", s.certificate("orders"))
	s.dial("orders").Close(t.Context())
	if err := s.process().Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	reset := strings.Fields("policy reset --node-id n1 -y --data-dir " + s.path("data") + " -f " + s.path(
		"policy.yaml"))
	if words, err := s.program("orders", nil, reset...); err != nil {
		t.Fatalf("%v: %s", err, words)
	}
	text, err := os.ReadFile(s.path("data/audit.log"))
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]int{}
	for line := range strings.Lines(string(text)) {
		var l struct{ Event, Port, Node, Request string }
		if err := json.Unmarshal([]byte(line), &l); err != nil || l.Node != "n1" {
			t.Fatalf("%v: %s", err, line)
		}
		got[strings.TrimSpace(l.Port+" "+l.Event+" "+l.Request)]++
	}
	for _, want := range []string{"https denied", "https connect", "https disconnect", "peer refused", "client connect",
		"client disconnect", "offline change policy reset"} {
		if got[want] != 1 {
			t.Errorf("%s: %d lines; all: %v", want, got[want], got)
		}
	}

	s.start() // it signs for the offline command
	if err := s.process().Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"data", "--ca", "roots.crt"}, {"data/audit"}, {"-c", "n1.yaml"}} {
		if words, err := s.program("orders", nil, append([]string{"audit", "verify"}, args...)...); err != nil {
			t.Errorf("audit verify %v: %v: %s", args, err, words)
		}
	}
	files, _ := filepath.Glob(s.path("data/audit/changes-*"))
	text, _ = os.ReadFile(files[0])
	if hash := fmt.Sprintf("sha256 %x", sha256.Sum256([]byte(observerPolicy))); !strings.Contains(string(text), hash) {
		t.Errorf("the log of changes lacks the policy's %s:\n%s", hash, text)
	}
	os.WriteFile(files[0], []byte(strings.Replace(string(text), "policy.file", "policy.fake", 1)), 0o600)
	if words, err := s.program("orders", nil, "audit", "verify", "data"); err == nil ||
		!strings.Contains(words, ".log:2: the line was changed") {
		t.Errorf("audit verify of a changed line: %v: %s", err, words)
	}
}

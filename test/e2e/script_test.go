package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestScripts runs the scripts in testdata/script. They have these additional commands: "broker [POLICY]" starts a
// broker process and sets the environment for it; "broker-on DIR" starts it on another data folder; "certificate NAME"
// issues a certificate; "as NAME" uses it; "kill-broker"; "code" checks an exit code; "mode" checks permissions.
func TestScripts(t *testing.T) {
	suite.StartsProcess(t)
	files, err := filepath.Glob(filepath.Join("testdata", "script", suite.Pick("pub_sub", "*", "*")+".txtar"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}

	testscript.Run(t, testscript.Params{
		Files: files,
		Setup: func(e *testscript.Env) error {
			e.Setenv("WAXWING_CONFIG_DIR", filepath.Join(e.WorkDir, "config"))
			e.Setenv("TMPDIR", e.WorkDir)
			e.Setenv("WAXWING_TIMEOUT", cmdtest.SlowMachine["WAXWING_TIMEOUT"])
			e.Setenv("GORACE", os.Getenv("GORACE"))
			e.Values[brokerKey{}] = newBrokerProcess(t)
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"broker":      scriptBroker,
			"certificate": scriptCertificate,
			"as":          scriptAs,
			"kill-broker": func(ts *testscript.TestScript, _ bool, _ []string) { brokerOf(ts).kill() },
			"broker-on":   scriptBrokerOn,
			"code":        scriptCode,
			"capture":     scriptCapture,
			"mode":        scriptMode,
		},
	})
}

// brokerKey finds the broker of a script.
type brokerKey struct{}

func brokerOf(ts *testscript.TestScript) *brokerProcess {
	return ts.Value(brokerKey{}).(*brokerProcess)
}

// scriptBroker starts the script's broker and issues "me".
func scriptBroker(ts *testscript.TestScript, _ bool, list []string) {
	s := brokerOf(ts)
	if len(list) == 1 {
		text, err := os.ReadFile(ts.MkAbs(list[0]))
		ts.Check(err)
		s.write("policy.yaml", text)
	}
	s.start(strings.Fields(ts.Getenv("BROKER_ENV"))...)
	brokerRuns(ts, s)
	scriptCertificate(ts, false, []string{"me"})
	scriptAs(ts, false, []string{"me"})
}

// brokerRuns sets the environment for the broker.
func brokerRuns(ts *testscript.TestScript, s *brokerProcess) {
	r := s.process().Ready
	ts.Setenv("WAXWING_SERVER", r.Client)
	ts.Setenv("PEER", r.Peer)
	ts.Setenv("HTTPS", r.HTTPS)
	ts.Setenv("SITE", s.Dir)
}

// scriptBrokerOn starts the script's broker on another data folder: broker-on DIR.
func scriptBrokerOn(ts *testscript.TestScript, neg bool, list []string) {
	if neg || len(list) != 1 {
		ts.Fatalf("usage: broker-on DIR")
	}
	s := brokerOf(ts)
	s.start("WAXWING_NODE_DATA_DIR=" + ts.MkAbs(list[0]))
	brokerRuns(ts, s)
}

func scriptCertificate(ts *testscript.TestScript, _ bool, list []string) {
	brokerOf(ts).issue(ca.Request{Name: list[0]})
}

func scriptAs(ts *testscript.TestScript, _ bool, list []string) {
	s := brokerOf(ts)
	ts.Setenv("WAXWING_CERT", s.path(list[0]+".crt"))
	ts.Setenv("WAXWING_KEY", s.path(list[0]+".key"))
	ts.Setenv("WAXWING_CA", s.path("roots.crt"))
}

// scriptCode runs the program and compares its exit code: code N waxwing ...
func scriptCode(ts *testscript.TestScript, neg bool, list []string) {
	if neg || len(list) < 2 {
		ts.Fatalf("usage: code N ARG...")
	}
	err := ts.Exec(list[1], list[2:]...)
	got := "0"
	if err != nil {
		got = exitOf(err)
	}
	if got != list[0] {
		ts.Fatalf("exit code %s, want %s", got, list[0])
	}
}

// scriptCapture sets a variable to the first group of a pattern: capture NAME FILE PATTERN.
func scriptCapture(ts *testscript.TestScript, neg bool, list []string) {
	if neg || len(list) != 3 {
		ts.Fatalf("usage: capture NAME FILE PATTERN")
	}
	found := regexp.MustCompile(list[2]).FindStringSubmatch(ts.ReadFile(list[1]))
	if len(found) < 2 {
		ts.Fatalf("no match for %q in %s", list[2], list[1])
	}
	ts.Setenv(list[0], found[1])
}

// scriptMode compares a file's permissions: mode 0600 FILE.
func scriptMode(ts *testscript.TestScript, neg bool, list []string) {
	if neg || len(list) != 2 {
		ts.Fatalf("usage: mode PERMISSIONS FILE")
	}
	info, err := os.Stat(ts.MkAbs(list[1]))
	ts.Check(err)
	if got := fmt.Sprintf("%#o", info.Mode().Perm()); got != list[0] {
		ts.Fatalf("%s has mode %s, want %s", list[1], got, list[0])
	}
}

// exitOf returns the exit code of a failed program.
func exitOf(err error) string {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return strconv.Itoa(exit.ExitCode())
	}
	return err.Error()
}

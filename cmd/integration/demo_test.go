package integration

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/dev"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// runDemo runs the demo with injected faults in a temporary folder, which must be empty afterwards.
func runDemo(t *testing.T, faults dev.Faults) (string, error) {
	t.Helper()
	suite.StartsProcess(t)
	for key, value := range cmdtest.SlowMachine {
		t.Setenv(key, value)
	}
	t.Setenv(cmdtest.AsProgram, "1") // the children are this test binary
	t.Setenv("TMPDIR", t.TempDir())

	var out bytes.Buffer
	a := &cli.App{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &out, Env: os.Getenv, Exit: func(int) {}}
	err := dev.RunDemo(t.Context(), a, faults)
	left, globErr := filepath.Glob(filepath.Join(os.TempDir(), "waxwing-demo-*"))
	if globErr != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, globErr)
	}
	return out.String(), err
}

func TestDemo(t *testing.T) {
	out, err := runDemo(t, nil)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, s := range dev.Steps {
		if !strings.Contains(out, s.Title) {
			t.Errorf("step %s was not shown", s.Name)
		}
	}
}

// TestDemoSeesFaults injects a fault into each step. The demo must fail in exactly that step.
func TestDemoSeesFaults(t *testing.T) {
	suite.Need(t, suite.Full)
	replace := func(d *dev.Demo, request ca.Request) {
		if err := d.Issue(request); err != nil {
			t.Error(err)
		}
	}

	faults := map[string]func(*dev.Demo){
		"certificates": func(d *dev.Demo) {
			replace(d, ca.Request{Name: "billing",
				ID: "spiffe://demo.waxwing.local/client/other"})
		},
		"start": func(d *dev.Demo) { os.Remove(d.File("policy.yaml")) },
		"handshake": func(d *dev.Demo) {
			replace(d, ca.Request{Name: "orders",
				ID: "spiffe://demo.waxwing.local/client/other"})
		},
		"publish":  func(d *dev.Demo) { d.Orders.LastOffset-- },
		"read":     func(d *dev.Demo) { d.Billing.Checksum = "of other bytes" },
		"intruder": func(d *dev.Demo) { d.Intruder = "orders" },
		"stranger": func(d *dev.Demo) {
			replace(d, ca.Request{Name: "orders"})
			moveStranger(d, t)
		},
		"resume": func(d *dev.Demo) { d.NoResume = true },
		"kill":   func(d *dev.Demo) { os.RemoveAll(d.File("demo-1")) },
	}
	if len(faults) != len(dev.Steps) {
		t.Fatalf("%d faults for %d steps", len(faults), len(dev.Steps))
	}

	for _, s := range dev.Steps {
		t.Run(s.Name, func(t *testing.T) {
			out, err := runDemo(t, dev.Faults{s.Name: faults[s.Name]})
			if err == nil {
				t.Fatalf("the demo did not notice:\n%s", out)
			}
			if !strings.Contains(err.Error(), "("+s.Name+")") {
				t.Errorf("failed elsewhere: %v", err)
			}
		})
	}
}

// moveStranger gives the stranger a certificate from the broker's CA.
func moveStranger(d *dev.Demo, t *testing.T) {
	for _, ext := range []string{".crt", ".key"} {
		text, err := os.ReadFile(d.File("orders" + ext))
		if err == nil {
			err = os.WriteFile(d.Stranger.File("orders"+ext), text, 0o600)
		}
		if err != nil {
			t.Error(err)
		}
	}
}

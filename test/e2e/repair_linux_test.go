package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestDamagedNodeRepairsItself stops one of three nodes, damages its sealed segments and starts it again. It repairs
// them from the other nodes and logs that, `storage status` shows them as sealed, and it returns every record.
//
// Catalogue: D-03.
func TestDamagedNodeRepairsItself(t *testing.T) {
	suite.Need(t, suite.Full, "D-03")
	logtest.Expect(t)
	s := newThreeNodes(t)
	s.Start(threeNames...)
	s.issue(ca.Request{Name: "ops"})
	c, records := s.dial("orders"), int64(0)

	for round := range 3 { // a rotation in each round
		var inFlight []*client.Future
		for range 1200 {
			inFlight = append(inFlight, c.PublishAsync(t.Context(), journalTopic,
				client.Record{Body: journalBody(records)}))
			records++
		}

		for _, f := range inFlight {
			if _, err := f.Wait(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		s.awaitSealed("n1", round+1)
	}

	node := threeNames[(slices.Index(threeNames, s.Leader())+1)%3]
	sealed := s.awaitSealed(node, 3)
	if err := s.Process(node).Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := s.Process(node).Wait(); err != nil {
		t.Fatalf("%s did not end well: %v", node, err)
	}

	flipByte(t, filepath.Join(sealed[0].Dir, "000001.vlog"), 100_000)
	flipByte(t, filepath.Join(sealed[1].Dir, "SEALED"), 30)
	s.Start(node)
	if _, err := s.run(node, "storage", "scrub", "--wait", "--timeout", "1m"); err != nil {
		t.Logf("scrub: %v", err) // exit code 1: it found damage
	}

	after := s.awaitSealed(node, 3)
	if after[0].Dir == sealed[0].Dir || after[0].Digest != sealed[0].Digest || after[1].Digest != sealed[1].Digest {
		t.Errorf("segments after the repair: %+v, before: %+v", after[:2], sealed[:2])
	}

	s.readsFrom(node, records)
	if log := s.Process(node).Log(); strings.Count(log, "segments repaired") != 2 || !strings.Contains(log,
		"cannot be read and is left out") || !strings.Contains(log, "a segment is corrupt") {
		t.Errorf("the log does not say what happened:\n%s", log)
	}
}

// awaitSealed waits until all segments of a node but the newest are sealed, and at least this many.
func (n *threeNodes) awaitSealed(node string, most int) (sealed []admin.SegmentInfo) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	defer cancel()

	for ctx.Err() == nil {
		out, err := n.run(node, "storage", "status", "-o", "json")
		if err != nil {
			n.t.Fatal(err)
		}

		var status struct {
			Node     string
			Segments []admin.SegmentInfo
		}

		if err := json.Unmarshal(out, &status); err != nil || status.Node != node {
			n.t.Fatalf("%s of %s: %v", out, node, err)
		}

		sealed = nil
		bad := 0
		for _, seg := range status.Segments {
			switch seg.State {
			case admin.SegmentSealed:
				sealed = append(sealed, seg)
			case admin.SegmentActive:
			default:
				bad++
			}
		}

		if bad == 0 && len(sealed) >= most {
			return sealed
		}
	}

	n.t.Fatalf("%s: not every segment is sealed", node)
	return nil
}

// run runs waxwing on a node.
func (n *threeNodes) run(node string, list ...string) ([]byte, error) {
	n.t.Helper()
	cmd := exec.CommandContext(n.t.Context(), os.Args[0], list...)
	cmd.Env = append(os.Environ(), cmdtest.AsProgram+"=1", "WAXWING_CONFIG_DIR="+n.path("config"),
		"WAXWING_CERT="+n.path("ops.crt"), "WAXWING_KEY="+n.path("ops.key"), "WAXWING_CA="+n.path("roots.crt"),
		"WAXWING_SERVER="+n.Process(node).Ready.Client)
	var out, words bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &words
	if err := cmd.Run(); err != nil {
		return out.Bytes(), errors.Join(err, errors.New(words.String()))
	}
	return out.Bytes(), nil
}

// readsFrom checks that one node returns every record.
func (n *threeNodes) readsFrom(node string, records int64) {
	n.t.Helper()
	c, err := client.Dial(n.t.Context(), client.Options{CertFile: n.path("orders.crt"), KeyFile: n.path("orders.key"),
		CAFile: n.path("roots.crt"), Servers: []string{n.Process(node).Ready.Client}, DisableDiscovery: true})
	if err != nil {
		n.t.Fatal(err)
	}
	defer c.Close(context.Background())
	if got := c.Welcome().Node; got != node {
		n.t.Fatalf("the client is on %s", got)
	}
	(&journal{t: n.t, c: c}).verify(n.brokerProcess, records)
}

// flipByte flips a bit of a file.
func flipByte(t *testing.T, name string, at int64) {
	t.Helper()
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}

	var b [1]byte
	_, err = f.ReadAt(b[:], at)
	b[0] ^= 4
	if err == nil {
		_, err = f.WriteAt(b[:], at)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

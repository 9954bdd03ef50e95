package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// members are the member processes of a consumer group.
type members struct {
	*threeNodes
	count int
}

// start starts a member that prefers one node. Its output goes to a file, which survives a kill.
func (m *members) start(node int) *exec.Cmd {
	m.t.Helper()
	m.count++
	out, err := os.Create(m.path(fmt.Sprintf("member-%d.jsonl", m.count)))
	if err != nil {
		m.t.Fatal(err)
	}
	defer out.Close()

	var servers strings.Builder
	for i := range threeNames {
		servers.WriteString(m.client((node+i)%len(threeNames)) + ",")
	}

	cmd := exec.CommandContext(m.t.Context(), os.Args[0], "sub", "-g", "billing", "-o", "jsonl")
	cmd.Env = append(os.Environ(), cmdtest.AsProgram+"=1", "WAXWING_CONFIG_DIR="+m.path("config"),
		"WAXWING_SERVER="+servers.String()[:len(servers.String())-1],
		"WAXWING_CERT="+m.path("member.crt"), "WAXWING_KEY="+m.path("member.key"), "WAXWING_CA="+m.path("roots.crt"),
		"WAXWING_TIMEOUT=60s")

	cmd.Stdout, cmd.Stderr = out, m.Log
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	return cmd
}

// printed collects the output of all members. An incomplete line was not acknowledged.
func (m *members) printed(seen *history.GroupRecorder) {
	m.t.Helper()
	files, err := filepath.Glob(m.path("member-*.jsonl"))
	if err != nil {
		m.t.Fatal(err)
	}

	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			m.t.Fatal(err)
		}

		lines := bytes.Split(text, []byte("\n"))
		for _, line := range lines[:len(lines)-1] {
			var r recordjson.Record
			if err := json.Unmarshal(line, &r); err != nil {
				m.t.Fatalf("%s: %v: %s", file, err, line)
			}
			seen.Note(file, history.Delivered, r.Offset, 1)
			seen.Begin(file, history.Acked)(history.Unknown, r.Offset, 1)
		}

		m.t.Logf("%s: %d records", filepath.Base(file), len(lines)-1)
	}
}

// TestGroupHandlesEveryRecordThroughKills kills the leader and members, and pauses one for longer than the ack wait,
// while records are published. Every record is handled by some member, and the ack floor only rises.
//
// Catalogue: G-01.
func TestGroupHandlesEveryRecordThroughKills(t *testing.T) {
	suite.Need(t, suite.Full, "G-01")
	m := &members{threeNodes: newThreeNodes(t)}
	m.Start(threeNames...)
	m.issue(ca.Request{Name: "member"})
	admin := m.dial("admin")
	if _, err := admin.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.Groups().Create(t.Context(), "billing", client.GroupSpec{Topics: []string{"orders"},
		AckWait: 1e9}, client.Earliest()); err != nil {
		t.Fatal(err)
	}

	seen := history.NewGroupRecorder()
	published := int64(0)
	publish := func(n int) {
		t.Helper()
		futures := make([]*client.Future, n)
		for i := range futures {
			futures[i] = admin.PublishAsync(t.Context(), "orders", client.Record{Body: fmt.Append(nil, published)})
			published++
		}

		for _, f := range futures {
			if _, err := f.Wait(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}

	settled := func(want int64) {
		t.Helper()
		for floor := int64(0); floor < want; {
			end := seen.Begin("", history.Floored)
			g, err := admin.Groups().Get(t.Context(), "billing")
			if err != nil {
				if t.Context().Err() != nil {
					t.Fatal(err)
				}
				continue // there is an election
			}

			floor = g.Positions[0].AckFloor
			end(history.OK, floor, 0)
		}
	}

	var running []*exec.Cmd
	for i := range threeNames {
		running = append(running, m.start(i))
	}

	publish(200)
	settled(100)
	for round := range suite.Pick(0, 1, 20) {
		publish(1000)
		leader := m.Leader()
		m.Kill(leader)
		publish(1000)
		victim := running[round%len(running)]
		victim.Process.Kill()
		victim.Wait()
		m.Spawn(leader)
		running[round%len(running)] = m.start(round)
		zombie := running[(round+1)%len(running)]
		publish(100)
		if err := zombie.Process.Signal(syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}

		settled(published) // including the records of the paused member
		if err := zombie.Process.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		m.Await(leader)
	}

	publish(1000)
	settled(published)
	for _, cmd := range running {
		cmd.Process.Signal(syscall.SIGTERM)
		cmd.Wait()
	}

	m.printed(seen)
	for _, f := range history.CheckGroup("orders/0", published, 1e9, seen.Events()) {
		t.Error(f)
	}
}

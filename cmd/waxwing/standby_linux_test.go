package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// standbyPage follows the section of docs/operations/backup.md about the standby.
type standbyPage struct {
	*threeNodes
	blocks []codeBlock // that are still to be run
	offset int64       // for the page's 4711
}

// next runs the next block of commands, and returns the output of each.
func (s *standbyPage) next() (outputs []string) {
	s.t.Helper()
	names := []string{"n4.yaml", s.path("n4.yaml"), " orders ", " " + journalTopic + " ", "4711", fmt.Sprint(s.offset)}
	for _, id := range append(threeNames, "n4") {
		names = append(names, id+".example.org:7420", s.Address(id).Client, id+".example.org:7421", s.Address(id).Peer)
	}

	for _, line := range s.blocks[0].script() {
		command, _, _ := strings.Cut(line, "#")
		out := ""
		switch words := strings.Fields(strings.NewReplacer(names...).Replace(command)); {
		case words[1] == "cluster" && words[2] != "recover":
			out = s.repeat(words[1:])
		case words[1] == "cluster":
			s.awaitOffer()
			out = s.must(words[1:]...)
			s.Await("n4")
		case words[0] == "waxwing":
			if s.Process("n4").Ready.Client == "" {
				s.Await("n4")
			}
			out = s.must(words[1:]...)
		default:
			s.Spawn(words[2])
		}

		outputs = append(outputs, out)
	}

	s.blocks = s.blocks[1:]
	return outputs
}

// awaitOffer waits until n4 has noticed that it has no leader.
func (s *standbyPage) awaitOffer() {
	s.t.Helper()
	poll.Until(s.t, "n4 to offer its folder", 50*time.Millisecond, 2*time.Minute, func() error {
		if _, err := os.Stat(s.path("data-n4/FAILOVER")); err != nil {
			return fmt.Errorf("%w\n%s", err, s.Process("n4").Log())
		}
		return nil
	})
}

// repeat runs a command until it succeeds, and shows neither a learner nor a node that was too slow to answer.
func (s *standbyPage) repeat(command []string) (out string) {
	s.t.Helper()
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); {
		var code int
		if out, code = s.waxwing(command...); code == cli.ExitOK && !strings.Contains(out, "learner") &&
			!strings.Contains(out, "no answer") {
			return out
		}
	}
	s.t.Fatalf("%v does not succeed within two minutes: %s", command, out)
	return ""
}

// TestStandbyPage adds a standby, loses the first site with records that the standby lacks, and fails over. The old
// site comes back, and is fenced. Then the cluster moves back, and a publisher loses nothing meanwhile.
func TestStandbyPage(t *testing.T) {
	lane.Slow(t)
	t.Parallel()
	const shared, missed = 1500, 3
	page, err := os.ReadFile("../../docs/operations/backup.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## A standby")
	section, _, _ = strings.Cut(section, "\n## ")
	s := &standbyPage{threeNodes: &threeNodes{newProcesses(t, processtest.Options{Nodes: 3, HTTPS: true})},
		blocks: slices.DeleteFunc(codeBlocks(section), func(b codeBlock) bool { return b.commands() == nil })}
	s.Start(threeNames...)
	orders := s.dial("orders")
	s.publishEverywhere(orders, shared)
	s.Add("n4", threeNames...)
	if out := s.next(); !strings.Contains(out[2], "n4\tstandby\t") || s.count(out[3]) != shared {
		t.Fatalf("the standby has %d records, and the status is\n%s", s.count(out[3]), out[2])
	}
	s.must("healthcheck", "-c", s.path("n4.yaml"), "--page", "/readyz")

	s.Kill("n4") // as if its link had failed before the site
	for n := range int64(missed) {
		if _, err := orders.Publish(t.Context(), journalTopic, client.Record{Body: journalBody(shared + n)}); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range threeNames {
		s.Kill(id)
	}
	s.Spawn("n4")
	s.awaitOffer()
	s.must("cluster", "recover", "-c", s.path("n4.yaml"), "--dry-run") // it starts again, and still has no leader
	s.Process("n4").AwaitLog("stops for waxwing cluster recover")
	s.offset = shared
	if out := s.next(); !strings.Contains(out[0], fmt.Sprintf("offsets 0 to %d", shared-1)) {
		t.Fatalf("recover printed\n%s", out[0])
	}
	j := beginJournal(t, s.dial("orders", func(o *client.Options) { o.Servers = []string{s.client(3)} }), "after")
	j.some(300)

	s.Start(threeNames...)
	for range tick.NowAndEvery(t.Context(), 100*time.Millisecond) {
		if info, err := j.c.Cluster().Status(t.Context()); err == nil && len(info.Unfenced) == 0 {
			break
		}
	}
	if out := s.next(); !strings.Contains(out[0], "it belongs to another cluster") || s.count(out[1]) != missed {
		t.Fatalf("the old site has %d more records, and the status is\n%s", s.count(out[1]), out[0])
	}
	j.some(300)

	fenced, cancel := context.WithTimeout(t.Context(), time.Minute) // a follower learns it later than the leader
	defer cancel()
	for range tick.NowAndEvery(fenced, 100*time.Millisecond) {
		if _, err = s.tryDial("orders"); err != nil && strings.Contains(err.Error(), "is fenced") {
			break
		}
	}
	if fenced.Err() != nil {
		t.Fatalf("a client reaches the old site, or gets another error: %v", err)
	}

	for _, id := range threeNames {
		s.Kill(id)
		if err := os.RemoveAll(s.path("data-" + id)); err != nil {
			t.Fatal(err)
		}
		s.Add(id, slices.DeleteFunc(append(threeNames, "n4"), func(other string) bool { return other == id })...)
	}
	stop := tick.Start(t.Context(), func(ctx context.Context) {
		for tick.Pause(ctx, 2*time.Millisecond) { // the journal publishes as fast as its acknowledgements are taken
			select {
			case <-j.acked:
			default:
			}
		}
	})
	s.next()
	stop()
	j.some(300)
	s.status("the first site votes", func(c *client.ClusterInfo) bool {
		return voters(c) == 3 && role(c, "n4") == "standby"
	})
	j.verify(s.brokerProcess, j.end())
	if got := len(s.records()); got != shared || len(s.blocks) > 0 {
		t.Errorf("the first site has %d of %d records; %d blocks of the page were not run", got, shared, len(s.blocks))
	}
}

// count returns the number of records that sub has printed.
func (s *standbyPage) count(out string) int { return strings.Count(out, "client/orders") }

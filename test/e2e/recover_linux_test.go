package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// recoverySteps returns the commands that look at n1, recover it, and add two nodes.
func (n *threeNodes) recoverySteps() [][]string {
	return [][]string{
		{"cluster", "recover", "-c", n.path("n1.yaml"), "--dry-run"},
		{"cluster", "recover", "-c", n.path("n1.yaml")},
		{"cluster", "join", n.member("n4")},
		{"cluster", "join", n.member("n5")},
	}
}

// recover runs a recovery of n1's folder.
func (n *threeNodes) recover(command []string, more ...string) *cmdtest.SurvivorJSON {
	n.t.Helper()
	out := n.must(slices.Concat(command, []string{"-o", "json"}, more)...)
	var j cmdtest.SurvivorJSON
	if err := json.Unmarshal([]byte(out), &j); err != nil {
		n.t.Fatalf("%v: %s", err, out)
	}
	return &j
}

// Limits on how far a sender is ahead of the reader of its outcomes.
const (
	senderFlight = 64
	senderAhead  = 2*senderFlight + 1
)

// sender publishes numbered records without pause, whatever happens to the nodes.
type sender struct {
	futures chan *client.Future
	stop    chan struct{}
}

// newSender starts at a record number.
func newSender(c *client.Client, from int64) *sender {
	s := &sender{futures: make(chan *client.Future, senderFlight), stop: make(chan struct{})}
	go func() {
		defer close(s.futures)
		for n := from; ; n++ {
			f := c.PublishAsync(context.Background(), journalTopic, client.Record{Body: journalBody(n)})
			select {
			case s.futures <- f:
			case <-s.stop:
				return
			}

			if n%senderFlight != 0 {
				continue
			}

			select {
			case <-f.Done():
			case <-s.stop:
				return
			}
		}
	}()

	return s
}

// acked reads the next outcomes, which must all be acknowledgements in order, and returns the following number.
func (s *sender) acked(t *testing.T, from int64, count int) int64 {
	t.Helper()
	for range count {
		ack, err := (<-s.futures).Wait(t.Context())
		if err != nil || ack.Offset != from {
			t.Fatalf("record %d: %+v, %v", from, ack, err)
		}
		from++
	}
	return from
}

// finish stops publishing and returns the outcome of the remaining records: the numbers by offset of those acknowledged
// since a time, and the first number after the earlier ones. All others must have ended as unknown.
func (s *sender) finish(t *testing.T, number int64, since time.Time) (told map[int64]int64, before int64) {
	t.Helper()
	told, before = map[int64]int64{}, number
	close(s.stop)
	for f := range s.futures {
		ack, err := f.Wait(t.Context())
		_, unknown := errors.AsType[*client.UnknownOutcomeError](err)
		switch {
		case err == nil && ack.Time.Before(since) && ack.Offset == number && !ack.Duplicate:
			before = number + 1
		case err == nil:
			told[ack.Offset] = number
		case !unknown:
			t.Errorf("record %d: %v", number, err)
		}

		number++
	}

	return told, before
}

// TestSurvivorRecoversFromALostMajority loses the majority of three nodes permanently under load, and recovers the
// third. The survivor's records are intact, include everything that all three had acknowledged, and end where the
// command said. Clients that live through it are told about every loss. The cluster then grows with new nodes, survives
// the loss of one, and refuses an old node that starts again.
//
// Catalogue: B-04.
func TestSurvivorRecoversFromALostMajority(t *testing.T) {
	suite.Need(t, suite.Full, "B-04")
	for round := range suite.Pick(0, 1, 5) {
		t.Run(fmt.Sprint(round), func(t *testing.T) { loseTheMajority(t, suite.Pick(0, 1_500, 20_000)) })
	}
}

func loseTheMajority(t *testing.T, some int) {
	s := newThreeNodes(t)
	book := &logBuffer{wrote: make(chan struct{}, 1)}
	s.Log = book
	s.Start(threeNames...)
	reader, err := s.dial("reader").Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{journalTopic},
		From: client.Earliest()})
	if err != nil {
		t.Fatal(err)
	}

	// All three nodes have the first records. n1 is killed under load; the others continue and are killed later.
	orders := s.dial("orders")
	byAll := s.publishEverywhere(orders, some)
	load := newSender(orders, byAll)
	acked := load.acked(t, byAll, some)
	s.Kill("n1")
	most := acked + senderAhead
	acked = load.acked(t, acked, some+senderAhead)
	s.Kill("n2")
	s.Kill("n3")
	if err := errors.Join(os.Rename(s.path("data-n2"), s.path("aside")), os.RemoveAll(s.path("data-n3"))); err != nil {
		t.Fatal(err)
	}

	lost := time.Now()
	steps := s.recoverySteps()
	look := s.recover(steps[0])
	end := next(look, journalTopic)
	if look.State != "lost" || look.Recovered != nil || !slices.Equal(look.Removed, []string{"n2", "n3"}) ||
		end < byAll || end > most {
		t.Fatalf("found %+v; %d were acknowledged by all, %d at all, %d sent when n1 was killed", look, byAll, acked,
			most)
	}
	s.recoverOnce(steps, look)
	s.Start("n1")
	if c := s.status("n1 leads", func(c *admin.ClusterInfo) bool { return c.Leader == "n1" }); len(c.Members) != 1 ||
		len(c.Removed) != 2 || c.ID == look.Cluster {
		t.Errorf("%+v", c)
	}

	told, acked := load.finish(t, acked, lost)
	next := acked + senderAhead
	ack, err := orders.Publish(t.Context(), journalTopic, client.Record{Body: journalBody(next)})
	if err != nil || ack.Offset < end {
		t.Errorf("the client that lived through it publishes: %+v, %v", ack, err)
	}
	told[ack.Offset] = next
	log := s.records()
	for i := range end {
		if int64(len(log)) <= i || !bytes.Equal(log[i], journalBody(i)) {
			t.Fatalf("record %d of %d is not there, or another one; n1 had %d", i, len(log), end)
		}
	}
	for offset, number := range told {
		if offset >= int64(len(log)) || !bytes.Equal(log[offset], journalBody(number)) {
			t.Errorf("record %d was acknowledged at offset %d, where it is not", number, offset)
		}
	}
	readAnew(t, reader, log)
	t.Logf("%d records acknowledged by all, %d in all; n1 had %d, so %d are lost; the log has %d", byAll, acked, end,
		acked-end, len(log))
	s.grow(steps, book)
}

// publishEverywhere publishes records and waits until every node has applied them.
func (n *threeNodes) publishEverywhere(c *client.Client, count int) int64 {
	n.t.Helper()
	var futures []*client.Future
	for i := range int64(count) {
		futures = append(futures, c.PublishAsync(n.t.Context(), journalTopic, client.Record{Body: journalBody(i)}))
	}

	for i, f := range futures {
		if ack, err := f.Wait(n.t.Context()); err != nil || ack.Offset != int64(i) {
			n.t.Fatalf("record %d: %+v, %v", i, ack, err)
		}
	}

	n.status("all have everything", func(c *admin.ClusterInfo) bool {
		return len(c.Members) == 3 && !slices.ContainsFunc(c.Members, func(m admin.MemberInfo) bool {
			return m.Error != "" || m.Lag > 0
		})
	})
	return int64(count)
}

// recoverOnce recovers the folder of n1, and checks likely mistakes on the way.
func (n *threeNodes) recoverOnce(steps [][]string, look *cmdtest.SurvivorJSON) {
	t := n.t
	t.Helper()
	if out, code := n.waxwing(steps[1]...); code != cmdtest.ExitUsage {
		t.Errorf("without a yes: exit code %d: %s", code, out)
	}

	n.refusesDamage(steps[1])
	if again := n.recover(steps[0]); again.Cluster != look.Cluster || again.Log != look.Log || again.State != "lost" {
		t.Errorf("a look changed something: %+v, %+v", look, again)
	}

	t.Setenv("WAXWING_TEST_FAULT", "seal.rename=crash-before")
	if out, code := n.waxwing(append(steps[1], "-y")...); code != -1 {
		t.Fatalf("it was to be killed: exit code %d: %s", code, out)
	}

	t.Setenv("WAXWING_TEST_FAULT", "")
	n.Spawn("n1")
	if code := exitCodeOf(n.Process("n1").Wait()); code != cmdtest.ExitFailure {
		t.Errorf("a node on a recovery that had not ended ended with %d", code)
	}

	unfinished := n.recover(steps[0])
	if unfinished.State != "unfinished" || unfinished.Cluster == look.Cluster || unfinished.Records != look.Records {
		t.Errorf("cut off: %+v", unfinished)
	}

	done := n.recover(steps[1], "-y")
	if done.Recovered == nil || done.Recovered.Cluster != unfinished.Cluster ||
		done.Recovered.Term <= look.Log.LastTerm || done.Recovered.Index <= look.Log.Last {
		t.Fatalf("recovered %+v of %+v", done, look)
	}
	if again := n.recover(steps[1]); again.State != "alone" || again.Cluster != done.Recovered.Cluster ||
		again.Recovered != nil || !slices.Equal(again.Removed, look.Removed) {
		t.Errorf("recovered again: %+v", again)
	}
}

// grow adds two new nodes, starts an old one again and kills a new one, under load.
func (n *threeNodes) grow(steps [][]string, book *logBuffer) {
	n.t.Helper()
	j := beginJournal(n.t, n.dial("orders"), journalTopic+".after")
	some := func() { j.some(300) }
	for i, name := range []string{"n4", "n5"} {
		n.Add(name, "n1")
		n.Spawn(name)
		n.must(steps[2+i]...)
		n.Await(name)
	}

	before := n.status("both vote", func(c *admin.ClusterInfo) bool { return voters(c) == 3 })
	if err := os.Rename(n.path("aside"), n.path("data-n2")); err != nil {
		n.t.Fatal(err)
	}

	n.Spawn("n2")
	book.await(n.t, "peer link refused (")
	some()
	after := n.status("nothing has changed", func(c *admin.ClusterInfo) bool { return voters(c) == 3 })
	if after.Leader != before.Leader || after.Members[0].Term != before.Members[0].Term || role(after, "n2") != "" {
		n.t.Errorf("with n2: %+v, before: %+v", after, before)
	}
	if out, code := n.waxwing("cluster", "join", n.member("n2")); code != cmdtest.ExitFailure {
		n.t.Errorf("n2 may join again: exit code %d: %s", code, out)
	}

	n.Kill("n4")
	some()
	j.verify(n.brokerProcess, j.end())
}

// records reads the whole topic of the journal.
func (n *threeNodes) records() (list [][]byte) {
	n.t.Helper()
	sub, err := n.dial("reader").Subscribe(n.t.Context(), client.SubscribeOptions{Topics: []string{journalTopic},
		From: client.Earliest(), StopAtEnd: true})
	if err != nil {
		n.t.Fatal(err)
	}

	for m, err := range sub.Messages(n.t.Context()) {
		if err != nil {
			n.t.Fatal(err)
		}
		if m.Offset != int64(len(list)) {
			n.t.Fatalf("record %d behind %d", m.Offset, len(list))
		}
		list = append(list, bytes.Clone(m.Body))
	}

	return list
}

// refusesDamage: a recovery refuses a folder with one damaged byte in a sealed segment.
func (n *threeNodes) refusesDamage(step []string) {
	n.t.Helper()
	files, err := filepath.Glob(n.path("data-n1/storage/segments/*/SEALED"))
	if err != nil || len(files) == 0 {
		n.t.Fatalf("n1 has sealed nothing: %v", err)
	}

	files, err = filepath.Glob(filepath.Join(filepath.Dir(files[0]), "*.vlog"))
	if err != nil || len(files) == 0 {
		n.t.Fatalf("its segment has no values: %v", err)
	}

	good, err := os.ReadFile(files[0])
	if err != nil {
		n.t.Fatal(err)
	}

	bad := bytes.Clone(good)
	bad[len(bad)/2] ^= 1
	n.write(strings.TrimPrefix(files[0], n.Dir), bad)
	if out, code := n.waxwing(slices.Concat(step, []string{"-y"})...); code != cmdtest.ExitFailure {
		n.t.Errorf("a damaged segment: exit code %d: %s", code, out)
	}
	n.write(strings.TrimPrefix(files[0], n.Dir), good)
}

// readAnew continues a subscription that lived through the recovery: it receives an event and then starts at the first
// record of the new cluster.
func readAnew(t *testing.T, sub *client.Subscription, log [][]byte) {
	t.Helper()
	next, told := int64(0), false
	for !told || next < int64(len(log)) {
		m, err := sub.Next(t.Context())
		switch {
		case errors.Is(err, client.ErrRecreated) && !told:
			next, told = 0, true
			continue
		case err != nil:
			t.Fatal(err)
		case m.Offset != next:
			t.Fatalf("record %d instead of %d; told of the recovery: %v", m.Offset, next, told)
		case told && !bytes.Equal(m.Body, log[next]):
			t.Fatalf("record %d is another one", next)
		}

		next++
	}
}

func voters(c *admin.ClusterInfo) (n int) {
	for _, m := range c.Members {
		if m.Voter && m.Error == "" {
			n++
		}
	}
	return n
}

// next returns the next offset of a topic with one partition.
func next(j *cmdtest.SurvivorJSON, topic string) int64 {
	for _, p := range j.Partitions {
		if p.Topic == topic {
			return p.Next
		}
	}
	return -1
}

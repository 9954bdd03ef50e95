package e2e

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestPubChecksItsTargetBeforeItReads(t *testing.T) {
	suite.Need(t, suite.Check)
	p, _ := startWithJobs(t, 0)

	for _, command := range []string{"typo --jsonl", "typo --lines", "typo", "typo --atomic", "typo --lines --delay 1h",
		"jobs --lines --partition 5"} {
		input := strings.NewReader("{}\n{}\n")
		var screen strings.Builder
		code := p.runAsAdmin("pub --no-create "+command, input, &screen)
		if code != cmdtest.ExitNotFound || int64(input.Len()) != input.Size() {
			t.Errorf("%s: exit code %d with %d bytes unread:\n%s", command, code, input.Len(), &screen)
		}
	}
}

func TestPubStopsWhenEveryRecordFails(t *testing.T) {
	suite.Need(t, suite.Check)
	p, _ := startWithJobs(t, 0)
	s := newAdminShell(t, p)
	s.expect(t, 0, "waxwing topic create table --compact && waxwing topic create doomed")

	// The input stays open, so only the error can end the command.
	f := s.startInTerminal(t, "waxwing pub doomed --lines --no-create -o json")
	f.press("1\n")
	f.awaitText(`"offset":0`)
	s.expect(t, 0, "waxwing topic rm doomed -y")
	f.press("2\n")
	if code := f.exitCode(); code == cmdtest.ExitOK {
		t.Errorf("got exit code 0; the terminal shows %q", f.shown())
	}

	said := s.expect(t, cmdtest.ExitFailure, "seq 100000 | waxwing pub table --lines")
	if !strings.Contains(said, "not sent: line") {
		t.Errorf("pub has read all records, although none has a key:\n%s", said)
	}
}

// The guide's command is killed again and again, and every job must still arrive with its key and headers.
func TestMovingABacklogSurvivesKills(t *testing.T) {
	suite.Need(t, suite.Check)
	const jobs = 24
	move := blockWith(t, "docs/reference/cli.md", "--exec-input").script()[0]

	p, c := startWithJobs(t, 0)
	s := newAdminShell(t, p)
	s.expect(t, 0, "waxwing topic create orders.old --queue && waxwing group create orders.old orders.movers && "+
		"waxwing topic create orders.new")

	want := map[string]bool{}
	for i := range jobs {
		id := fmt.Append(nil, i)
		r := client.Record{Key: id, Headers: client.Headers{{Name: "id", Value: id}}, Body: []byte{0xff, byte(i), '\n'}}
		clienttest.Check(t, clienttest.ErrOf(c.Publish(t.Context(), "orders.old", r)))
		want[fmt.Sprintf("%q %q %q", r.Key, r.Headers, r.Body)] = true
	}

	arrivals, err := c.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"orders.new"}})
	clienttest.Check(t, err)
	defer arrivals.Close()

	for range 3 {
		f := s.startInTerminal(t, move)
		for range jobs / 6 {
			clienttest.Check(t, clienttest.ErrOf(arrivals.Next(t.Context())))
		}
		clienttest.Check(t, f.cmd.Process.Kill())
		f.exitCode()
	}
	s.expect(t, 0, move)

	moved, err := c.Subscribe(t.Context(),
		client.SubscribeOptions{Topics: []string{"orders.new"}, From: client.Earliest(), StopAtEnd: true})
	clienttest.Check(t, err)
	defer moved.Close()
	for m, err := range moved.Messages(t.Context()) {
		clienttest.Check(t, err)
		delete(want, fmt.Sprintf("%q %q %q", m.Key, m.Headers, m.Body))
	}
	if len(want) > 0 {
		t.Errorf("these jobs are lost: %v", want)
	}
}

// openPipe returns a pipe that is closed with the test.
func openPipe(t *testing.T) (r, w *os.File) {
	r, w, err := os.Pipe()
	clienttest.Check(t, err)
	t.Cleanup(func() {
		r.Close()
		w.Close()
	})
	return r, w
}

// The wait gets shorter after each run that has a record, and longer after each that has none. So it stays close to
// the moment at which the record arrives.
func TestARecordAtTheEndOfTheWaitIsAcknowledgedOrNotPrinted(t *testing.T) {
	suite.Need(t, suite.Check)
	const runs = 300
	p, c := startWithJobs(t, runs)

	wait := 5 * time.Millisecond
	printed := int64(0)
	for range runs {
		r, w := openPipe(t)
		output := make(chan []byte)
		go func() {
			text, _ := io.ReadAll(r) // A failure shows as a missing record.
			output <- text
		}()

		code := p.runAsAdmin(fmt.Sprintf("sub -g workers -n 1 -o jsonl --wait %v", wait), nil, w)
		w.Close()
		text := <-output
		r.Close()

		arrived := bytes.Contains(text, []byte(`"offset"`))
		if arrived != (code == cmdtest.ExitOK) {
			t.Fatalf("exit code %d after %s", code, text)
		}
		if arrived {
			printed++
			wait -= wait / 20
		} else {
			wait += wait / 20
		}
	}

	info, err := c.Groups().Get(t.Context(), "workers")
	if err != nil || printed == 0 || info.Positions[0].AckFloor != printed {
		t.Errorf("%d records were printed, but the group is at %+v: %v", printed, info.Positions, err)
	}
}

// A newer record is in the pipe, unread, when the group reaches the end that --stop-at-end waits for.
func TestStopAtEndAcknowledgesWhatItHasPrinted(t *testing.T) {
	suite.Need(t, suite.Check)
	p, c := startWithJobs(t, 1)
	r, w := openPipe(t)
	awaitOutput := func() {
		poll.Until(t, "a record in the pipe", time.Millisecond, time.Minute, poll.True(func() bool {
			unread, err := unix.IoctlGetInt(int(r.Fd()), unix.TIOCINQ)
			return err == nil && unread > 0
		}))
	}

	code := make(chan int, 1)
	go func() {
		code <- p.runAsAdmin("sub -g workers --stop-at-end -o raw", nil, w)
		w.Close()
	}()

	awaitOutput()
	clienttest.Check(t, clienttest.ErrOf(c.Publish(t.Context(), "jobs", client.Record{Body: []byte("newer")})))
	clienttest.Check(t, clienttest.ErrOf(r.Read(make([]byte, 1))))

	// The reader is slow: it takes longer than sub needs to notice the end.
	select {
	case early := <-code:
		code <- early
	case <-time.After(2 * time.Second):
	}
	rest, err := io.ReadAll(r)
	clienttest.Check(t, err)

	info, err := c.Groups().Get(t.Context(), "workers")
	clienttest.Check(t, err)
	if <-code != cmdtest.ExitOK || info.Positions[0].AckFloor != 1+int64(bytes.Count(rest, []byte("\n"))) {
		t.Errorf("%q was printed, and the group is at %+v", rest, info.Positions)
	}
}

func TestHugeInputIsRefusedUnderAMemoryCap(t *testing.T) {
	suite.Need(t, suite.Check)
	p, _ := startWithJobs(t, 0)
	s := newAdminShell(t, p)
	s.expect(t, 0, "truncate -s 8G huge private && chmod 644 huge && chmod 600 private")

	for command, want := range map[string]string{
		"waxwing whoami --key huge":                     "huge",
		"waxwing whoami --key private":                  "at most",
		"waxwing whoami --key /dev/zero --key-mode any": "at most",
		"waxwing whoami --cert /dev/zero":               "at most",
		"WAXWING_CA=/dev/zero waxwing whoami":           "at most",
		"waxwing cert inspect huge":                     "at most",
		"waxwing cert renew huge --key private":         "at most",
		"yes {} | waxwing pub jobs --atomic":            "65535 records",
		"waxwing pub jobs --jsonl -f huge":              "line 1 is longer",
		"waxwing pub jobs --lines -f huge":              "line 1 is longer",
		"waxwing pub jobs -f huge":                      "the body is larger",
		`(printf '{"headers":['; yes {}, | head -n 12000000 | tr -d '\n') | waxwing pub jobs --jsonl`: "headers",
	} {
		said := s.expect(t, cmdtest.ExitUsage, "ulimit -d 500000; "+command)
		if !strings.Contains(said, want) || len(said) > 1000 {
			t.Errorf("%s: want a short refusal with %q, got:\n%.500s", command, want, said)
		}
	}
}

// A reader that searches the whole line again after each read needs more than the limit of processor time.
func TestALongLineIsReadInLinearTime(t *testing.T) {
	suite.Need(t, suite.Check)
	p, _ := startWithJobs(t, 0)
	s := newAdminShell(t, p)
	s.write("array", "["+strings.Repeat("{},", 15_000_000)+"{}]")

	said := s.expect(t, cmdtest.ExitUsage, "ulimit -t 5; waxwing pub jobs --jsonl -f array")
	if !strings.Contains(said, "this is a JSON array") {
		t.Errorf("the refusal does not name the array: %.500s", said)
	}
}

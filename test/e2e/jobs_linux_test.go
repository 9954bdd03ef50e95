package e2e

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// runAsAdmin runs a command in this process, and returns its exit code.
func (p *brokerProcess) runAsAdmin(command string, input io.Reader, screen io.Writer) int {
	files := p.ClientFiles("admin")
	env := map[string]string{"WAXWING_CONFIG_DIR": p.t.TempDir(), "WAXWING_SERVER": p.process().Ready.Client,
		"WAXWING_CERT": files.Cert, "WAXWING_KEY": files.Key, "WAXWING_CA": files.CA, "WAXWING_TIMEOUT": "2m"}

	a := &cmdtest.App{Stdin: input, Stdout: screen, Stderr: screen, Env: func(key string) string { return env[key] }}
	return cmdtest.Run(p.t.Context(), a, strings.Fields(command))
}

// startWithJobs starts a broker whose topic jobs has records for the group workers.
func startWithJobs(t *testing.T, count int) (*brokerProcess, *client.Client) {
	p := newBrokerProcess(t)
	p.start()
	c := p.dial("admin")

	clienttest.Check(t, clienttest.ErrOf(c.Topics().Create(t.Context(), "jobs", client.TopicSpec{})))
	spec := client.GroupSpec{Topics: []string{"jobs"}, DeadLetter: "dead", MaxDeliver: 1, AckWait: time.Hour}
	clienttest.Check(t, clienttest.ErrOf(c.Groups().Create(t.Context(), "workers", spec, client.Earliest())))

	set := c.NewPublishSet()
	for range count {
		set.Add(t.Context(), "jobs", client.Record{})
	}
	clienttest.Check(t, set.Wait(t.Context()))
	return p, c
}

func TestShorterRetentionAsksFirst(t *testing.T) {
	suite.Need(t, suite.Check)
	p, _ := startWithJobs(t, 100)
	p.write("short.yaml", []byte("topics: {jobs: {max_records: 30}}"))
	keyboard, terminal := openTerminal(t)
	apply := "apply -f " + p.path("short.yaml")

	for _, c := range []struct {
		command string
		input   io.Reader
		code    int
		says    string
	}{
		{"topic alter jobs --max-age 6m", terminal, cmdtest.ExitFailure, "All 100 are gone after 6 minutes"},
		{"topic alter jobs --max-age 1s", terminal, cmdtest.ExitFailure, "up to 100 of 100"},
		{"topic alter jobs --max-bytes 10", terminal, cmdtest.ExitFailure, "up to 100 of 100"},
		{"topic alter jobs --queue", terminal, cmdtest.ExitFailure, "A queue deletes"},
		{"topic alter jobs --compact", terminal, cmdtest.ExitFailure, "Group workers has not finished: up to 100 pending"},
		{apply, terminal, cmdtest.ExitFailure, "up to 70 of 100"},
		{"topic alter jobs --max-age 1d", strings.NewReader(""), cmdtest.ExitOK, "up to 0 of 100"},
		{"topic alter jobs --max-age 2d", terminal, cmdtest.ExitOK, "max_age"},
		{apply, strings.NewReader(""), cmdtest.ExitUsage, "up to 70 of 100"},
		{apply + " -y", strings.NewReader(""), cmdtest.ExitOK, "up to 70 of 100"},
	} {
		screen := &watchedScreen{onQuestion: func() { fmt.Fprintln(keyboard, "n") }}
		code := p.runAsAdmin(c.command, c.input, screen)
		if code != c.code || !strings.Contains(screen.text, c.says) {
			t.Errorf("%s: got exit code %d, want %d and %q:\n%s", c.command, code, c.code, c.says, screen.text)
		}
	}
}

// The jobs fail again, so the replay also ends only if it leaves their new dead letters alone.
func TestReplayGoesOnAsWorkersMakeRoom(t *testing.T) {
	suite.Need(t, suite.Check)
	const jobs = 12_000
	p, c := startWithJobs(t, jobs)

	worker, err := c.OpenConsumer(t.Context(), "workers", client.ConsumeOptions{})
	clienttest.Check(t, err)
	defer worker.Close()

	failAll := func() {
		for left := jobs; left > 0; {
			got, err := worker.Fetch(t.Context(), 500, 2*time.Minute)
			if err != nil || len(got) == 0 {
				t.Fatalf("%d jobs have not come: %v", left, err)
			}

			for _, job := range got {
				job.Nack()
			}
			left -= len(got)
		}
		clienttest.Check(t, worker.Flush(t.Context()))
	}
	failAll()

	output, screen := io.Pipe()
	go func() {
		fmt.Fprintln(screen, "exit code", p.runAsAdmin("dlq replay workers", strings.NewReader(""), screen))
		screen.Close()
	}()

	lines := bufio.NewReader(output)
	if line, _ := lines.ReadString('\n'); !strings.Contains(line, "replayed 10000 of 12000; waiting") {
		t.Fatalf("the replay begins with %q, want it to wait at the limit", line)
	}

	rest := make(chan []byte, 1)
	go func() {
		text, _ := io.ReadAll(lines)
		rest <- text
	}()
	failAll()

	if text := string(<-rest); !strings.HasSuffix(text, "replayed\t12000\nexit code 0\n") {
		t.Errorf("the replay ends with:\n%s", text)
	}
}

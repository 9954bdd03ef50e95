package e2e

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const operatorPolicy = `bindings:
  - identity: "spiffe://site.example/client/{name}"
    allow: [{verbs: [observe]}]
  - identity: spiffe://site.example/client/me
    allow:
      - {verbs: [admin, observe, backup]}
      - {verbs: [issue], identities: ["spiffe://site.example/client/*"]}
      - {verbs: [publish, subscribe, consume, manage, import], topics: [">"], groups: [">"]}
`

// commandRunner runs command lines in this process, against a broker in another one.
type commandRunner struct {
	broker *brokerProcess
	names  int
}

// newCommandRunner starts a broker that issues certificates. env has further settings for it.
func newCommandRunner(t *testing.T, env ...string) *commandRunner {
	// Some commands change the umask of their process.
	umask := syscall.Umask(0o022)
	t.Cleanup(func() { syscall.Umask(umask) })

	s := newBrokerProcess(t)
	s.write("policy.yaml", []byte(operatorPolicy))
	s.issue(ca.Request{Name: "me"})

	err := s.Authority.ExportFile(s.path("issuer.pem"), s.path("passphrase"))
	if err != nil {
		t.Fatal(err)
	}

	// The advertised address leads nowhere, so that no client finds a way around a relay.
	s.start(append(env, "WAXWING_ADVERTISE_CLIENT=localhost:1", "WAXWING_ISSUER_FILE="+s.path("issuer.pem"),
		"WAXWING_ISSUER_PASSPHRASE_FILE="+s.path("passphrase"))...)

	return &commandRunner{broker: s}
}

// writerFunc makes a function an io.Writer.
type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// run runs a command line, and returns its exit code and its standard error.
func (r *commandRunner) run(ctx context.Context, line, input string, stdout io.Writer) (int, string) {
	s := r.broker
	env := map[string]string{"WAXWING_SERVER": s.process().Ready.Client, "WAXWING_CERT": s.path("me.crt"),
		"WAXWING_KEY": s.path("me.key"), "WAXWING_CA": s.path("roots.crt"), "WAXWING_CONFIG_DIR": s.path("config"),
		"WAXWING_TIMEOUT": cmdtest.SlowMachine["WAXWING_TIMEOUT"]}

	var mu sync.Mutex
	var said strings.Builder
	stderr := writerFunc(func(p []byte) (int, error) {
		mu.Lock()
		defer mu.Unlock()
		return said.Write(p)
	})

	a := &cmdtest.App{Stdin: strings.NewReader(input), Stdout: stdout, Stderr: stderr,
		Env: func(key string) string { return env[key] }}
	code := cmdtest.Run(ctx, a, strings.Fields(line+" -y"))

	mu.Lock()
	defer mu.Unlock()
	return code, said.String()
}

// tooManyCertificates is a limit that has no setting, and that a fast machine reaches.
const tooManyCertificates = "certificate requests a second"

// must runs a command line that must succeed, and returns its output.
func (r *commandRunner) must(t *testing.T, line string) string {
	t.Helper()

	var out strings.Builder
	code, said := r.run(t.Context(), line, "", &out)
	for strings.Contains(said, tooManyCertificates) && tick.Pause(t.Context(), time.Second) {
		code, said = r.run(t.Context(), line, "", &out)
	}
	if code != cmdtest.ExitOK {
		t.Fatalf("%s: exit code %d: %s%s", line, code, &out, said)
	}
	return out.String()
}

// try runs a case through a relay. It fails the test if the command reports a success that did not happen.
func (r *commandRunner) try(ctx context.Context, t *testing.T, c commandCase, relay *cutRelay) (steps int) {
	r.names++
	name := fmt.Sprintf("name%05d", r.names)
	values := map[string]string{"N": name, "F": r.broker.path(name), "SITE": r.broker.Dir}
	expand := func(text string) string {
		return os.Expand(text, func(key string) string { return values[key] })
	}

	for line := range strings.FieldsFuncSeq(c.setup, func(r rune) bool { return r == ';' }) {
		for row := range strings.Lines(r.must(t, expand(line))) {
			values["ID"], _, _ = strings.Cut(strings.TrimSpace(row), "\t")
		}
	}

	port := r.broker.process().Ready.Client
	if strings.Contains(c.line, "$HTTPS") {
		port = r.broker.process().Ready.HTTPS
	}
	address, stop := relay.start(t, port)
	values["HTTPS"] = address

	line := expand(c.line) + " -s " + address
	if relay.staysDown {
		// The command may fail here, so a slow machine does no harm.
		line += " --timeout 200ms"

		// A subscriber waits for its broker until the user gives up.
		if slices.Contains([]string{"sub", "bench"}, strings.Fields(line)[0]) || strings.Contains(line, "peek") {
			var giveUp context.CancelFunc
			ctx, giveUp = context.WithTimeout(ctx, time.Second)
			defer giveUp()
		}
	}

	var out strings.Builder
	code, said := r.run(ctx, line, expand(c.input), &out)
	steps = stop()

	if code != cmdtest.ExitOK && c.cleanup != "" {
		r.run(t.Context(), expand(c.cleanup), "", io.Discard)
	}

	evidence := out.String()
	if evidence == "" {
		evidence = said
	}
	what := fmt.Sprintf("%s, cut after step %d: exit code %d", line, relay.cutAfter, code)

	switch {
	case code != cmdtest.ExitOK && c.mayRefuse != "" && strings.Contains(said, c.mayRefuse):
	case relay.cutAfter == 0 && (steps == 0 || code != cmdtest.ExitOK && !c.impossible):
		t.Fatalf("%s after %d steps, although nothing was cut: %s%s", what, steps, &out, said)
	case code != cmdtest.ExitOK && evidence == "":
		t.Errorf("%s, and it does not say why", what)
	case code != cmdtest.ExitOK:
	case c.impossible:
		t.Errorf("%s, although it cannot be done: %s", what, said)
	default:
		if c.check != "" {
			evidence = r.must(t, expand(c.check))
		}

		matches := func(pattern string) bool { return regexp.MustCompile(expand(pattern)).MatchString(evidence) }
		if !matches(c.shows) || c.lacks != "" && matches(c.lacks) {
			t.Errorf("%s, but it is not done: want %q and not %q in %.900q", what, c.shows, c.lacks, evidence)
		}
	}
	return steps
}

// TestZeroMeansDone cuts the connection of each command after each step. Then the broker can be reached again, or it
// stays away, or the user interrupts the command.
func TestZeroMeansDone(t *testing.T) {
	suite.Need(t, suite.Check)
	r := newCommandRunner(t)

	echo := func(_ context.Context, q *client.Call) (client.Record, error) { return q.Record, nil }
	responder, err := r.broker.dial("me").Respond(t.Context(), "echo", client.RespondOptions{}, echo)
	if err != nil {
		t.Fatal(err)
	}
	defer responder.Close()

	for _, c := range commandCases {
		t.Run(c.line, func(t *testing.T) {
			if !strings.HasPrefix(c.line, "revoke add") {
				suite.Need(t, suite.Full)
			}

			steps := r.try(t.Context(), t, c, &cutRelay{})
			if strings.HasPrefix(c.line, "bench") && suite.Current() < suite.Nightly {
				// A benchmark has hundreds of steps. These are the ones of its first handshake.
				steps = 4
			}

			for step := 1; step <= steps; step++ {
				r.try(t.Context(), t, c, &cutRelay{cutAfter: step})

				// This waits for a timeout, so before the nightly suite only the commands that change something get it.
				if c.check != "" || suite.Current() == suite.Nightly {
					r.try(t.Context(), t, c, &cutRelay{cutAfter: step, staysDown: true})
				}

				ctx, interrupt := context.WithCancel(t.Context())
				r.try(ctx, t, c, &cutRelay{cutAfter: step, onCut: interrupt})
				interrupt()
			}
		})
	}
}

// TestEveryCommandHasACase keeps a new command from being forgotten in TestZeroMeansDone.
func TestEveryCommandHasACase(t *testing.T) {
	tree := cmdtest.Commands()

	lines := slices.Clone(commandsWithoutCase)
	for _, c := range commandCases {
		lines = append(lines, c.line)
	}

	covered := map[*cobra.Command]bool{}
	for _, line := range lines {
		command, _, err := tree.Find(strings.Fields(line))
		if err != nil || command.HasSubCommands() {
			t.Errorf("%q is no command", line)
		}
		covered[command] = true
	}

	var visit func(*cobra.Command)
	visit = func(command *cobra.Command) {
		if command.Hidden {
			return
		}
		if !command.HasSubCommands() && !covered[command] {
			t.Errorf("%s is neither in commandCases nor in commandsWithoutCase", command.CommandPath())
		}
		for _, sub := range command.Commands() {
			visit(sub)
		}
	}
	visit(tree)
}

// TestFailedOutput gives commands a pipe without a reader, and then a full disk.
func TestFailedOutput(t *testing.T) {
	suite.Need(t, suite.Check)
	r := newCommandRunner(t)
	for line := range strings.SplitSeq(withDeadRecord+"; group create $N other", ";") {
		r.must(t, strings.ReplaceAll(line, "$N", "t"))
	}

	reader, closedPipe, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	reader.Close()
	defer closedPipe.Close()

	fullDisk := writerFunc(func([]byte) (int, error) { return 0, syscall.ENOSPC })

	for line, want := range map[string]int{
		"--help":                cmdtest.ExitOK,
		"topic":                 cmdtest.ExitOK,
		"completion bash":       cmdtest.ExitOK,
		"topic ls":              cmdtest.ExitOK,
		"sub t --from earliest": cmdtest.ExitOK,
		"sub -g other":          cmdtest.ExitOK,
		"dlq peek t":            cmdtest.ExitOK,
		"top -n 1000":           cmdtest.ExitOK,

		"snapshot save -":              cmdtest.ExitFailure,
		"token create --identity lost": cmdtest.ExitFailure,
		"pub t x --delay 1h -o json":   cmdtest.ExitFailure,

		"policy explain --action admin --identity spiffe://site.example/client/nobody": cmdtest.ExitDenied,
	} {
		code, said := r.run(t.Context(), line, "", closedPipe)
		if code != want || strings.Contains(said, "standard output") != (want == cmdtest.ExitFailure) {
			t.Errorf("%s, closed pipe: exit code %d, want %d; it said %q", line, code, want, said)
		}

		code, said = r.run(t.Context(), line, "", fullDisk)
		if code != cmdtest.ExitFailure || !strings.Contains(said, "no space left") {
			t.Errorf("%s, full disk: exit code %d, want 1; it said %q", line, code, said)
		}
	}
}

// TestExecWithoutAReader checks that a closed output costs no record a delivery, however the command fails of it.
func TestExecWithoutAReader(t *testing.T) {
	suite.Need(t, suite.Check)
	r := newCommandRunner(t)
	r.must(t, "topic create t")
	r.must(t, "pub t x -n 5")

	reader, closedPipe, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	reader.Close()
	defer closedPipe.Close()

	for group, command := range map[string]string{"signal": "cat", "code": "cat||false --concurrency 3"} {
		r.must(t, "group create t "+group+" --from earliest --max-deliver 1")
		sub := "sub --stop-at-end -g " + group

		code, said := r.run(t.Context(), sub+" --exec "+command, "", closedPipe)
		left := r.must(t, sub+" --exec cat")
		if code != cmdtest.ExitOK || left != "xxxxx" {
			t.Errorf("%s: exit code %d and %q left, want 0 and all five records; it said %q", command, code, left, said)
		}
	}
}

// TestNothingIsIgnoredSilently gives commands flags and input that they cannot follow.
func TestNothingIsIgnoredSilently(t *testing.T) {
	suite.Need(t, suite.Check)
	r := newCommandRunner(t)
	r.must(t, "topic create t")
	r.must(t, "group create t g")

	for _, c := range []struct {
		line, input string
		code        int
		says        string
	}{
		{"dlq purge g --offset -2", "", cmdtest.ExitUsage, "negative"},
		{"dlq purge g -n -1", "", cmdtest.ExitUsage, "negative"},
		{"dlq purge g --offset -1", "", cmdtest.ExitUsage, "selects no record"},
		{"dlq purge g -n 0", "", cmdtest.ExitUsage, "selects no record"},
		{"dlq purge g --topic=", "", cmdtest.ExitUsage, "--topic is empty"},
		{"dlq replay g --partition -1", "", cmdtest.ExitUsage, "selects no record"},
		{"dlq ls g --offset -1 -n 0", "", cmdtest.ExitOK, ""},
		{"pub t x --expect-offset -1", "", cmdtest.ExitUsage, "negative"},
		{"pub t x --expect-offset -2", "", cmdtest.ExitUsage, "negative"},
		{"sub -g g --ack manual -q", "ack t/0@99\n", cmdtest.ExitFailure, "no open record"},
		{"topic ls -o jsonl", "", cmdtest.ExitOK, "-o jsonl has no effect"},
		{"bench pub --dir elsewhere" + briefly, "", cmdtest.ExitOK, "--dir has no effect"},
	} {
		code, said := r.run(t.Context(), c.line, c.input, io.Discard)
		if code != c.code || !strings.Contains(said, c.says) {
			t.Errorf("%s: exit code %d and %q, want %d and %q", c.line, code, said, c.code, c.says)
		}
	}
}

// TestWaitNeedsABroker checks that sub --wait does not take a dead broker for the end of the records.
func TestWaitNeedsABroker(t *testing.T) {
	suite.Need(t, suite.Full)
	r := newCommandRunner(t)
	r.must(t, "topic create t")
	r.must(t, "pub t x")

	killBroker := writerFunc(func(p []byte) (int, error) {
		r.broker.kill()
		return len(p), nil
	})
	code, said := r.run(t.Context(), "sub t --from earliest --wait 2s --timeout 5s", "", killBroker)
	if code == cmdtest.ExitOK {
		t.Errorf("exit code 0; it said %q", said)
	}
}

// TestBenchNamesTargetAndLimits measures a broker whose limits are low.
func TestBenchNamesTargetAndLimits(t *testing.T) {
	suite.Need(t, suite.Full)

	for _, c := range []struct{ setting, line, limit string }{
		{"CONNECTS_PER_SECOND=5", "bench handshake --conns 2 --msgs 10 --warmup 0s", "connects_per_second"},
		{"CONNECTS_PER_SECOND=5", "bench connections --conns 20 -o csv", "connects_per_second"},
		{"HANDSHAKES_PER_SECOND=5", "bench handshake --conns 2 --msgs 10 --warmup 0s", "handshakes_per_second"},
		{"CONNECTIONS_PER_IDENTITY=5", "bench connections --conns 20", "connections_per_identity"},
	} {
		r := newCommandRunner(t, "WAXWING_LIMITS_"+c.setting)

		var out strings.Builder
		code, said := r.run(t.Context(), c.line, "", &out)
		if code != cmdtest.ExitOK || !strings.Contains(out.String(), "limits."+c.limit) {
			t.Errorf("%s: exit code %d, want 0 and a row capped by %s:\n%s%s", c.line, code, c.limit, &out, said)
		}
		if !strings.HasPrefix(said, "target: "+r.broker.process().Ready.Client) {
			t.Errorf("%s does not name its target first: %s", c.line, said)
		}
	}
}

// TestBrokerNamesIgnoredSettings reloads a setting that needs a restart.
func TestBrokerNamesIgnoredSettings(t *testing.T) {
	s := newBrokerProcess(t)
	s.start()

	text, err := os.ReadFile(s.path("n1.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	s.write("n1.yaml", append(text, "\nlimits.topics: 7\nissuer.hosts: []\n"...))

	err = s.process().Signal(syscall.SIGHUP)
	if err != nil {
		t.Fatal(err)
	}
	s.process().AwaitLog("reload")

	log := s.process().Log()
	want := regexp.MustCompile(`restart.*settings\W+limits.topics\W*\n`)
	if !want.MatchString(log) {
		t.Errorf("the log does not match %q:\n%s", want, log)
	}
}

// TestBenchNamesQuota publishes more than the policy allows in a second.
func TestBenchNamesQuota(t *testing.T) {
	suite.Need(t, suite.Full)
	r := newCommandRunner(t)

	const quota = "quotas: [{identity: spiffe://site.example/client/me, publish: 64KiB/s}]"
	r.broker.write("quota.yaml", []byte(operatorPolicy+quota))
	r.must(t, "policy apply -f "+r.broker.path("quota.yaml"))

	for _, scenario := range []string{"pub --window 1", "handshake --reuse conn"} {
		out := r.must(t, "bench "+scenario+" --conns 1 --size 128KiB"+briefly)
		if !strings.Contains(out, "capped by the policy's publish quota") {
			t.Errorf("bench %s does not name the quota:\n%s", scenario, out)
		}
	}
}

// TestBenchGoesOnAfterAFailedScenario takes away the right that only consumer groups need.
func TestBenchGoesOnAfterAFailedScenario(t *testing.T) {
	suite.Need(t, suite.Full, "bench")
	r := newCommandRunner(t)

	policy := strings.NewReplacer("consume, ", "", `, groups: [">"]`, "").Replace(operatorPolicy)
	r.broker.write("less.yaml", []byte(policy))
	r.must(t, "policy apply -f "+r.broker.path("less.yaml"))

	file := r.broker.path("report.html")
	line := "bench all --only group,connections --conns 1 --runs 1 --report " + file + briefly
	code, said := r.run(t.Context(), line, "", io.Discard)
	if code == cmdtest.ExitOK {
		t.Errorf("got exit code 0, want a failure: %s", said)
	}

	page, err := os.ReadFile(file)
	if err != nil || !regexp.MustCompile(`(?s)group \(1 member\).*Failed: .*consume.*1 client connected`).Match(page) {
		t.Errorf("want the reason of the failure, and the next scenario; got %v: %s\n%s", err, said, page)
	}
}

// TestBenchNamesUnusedContext checks that a benchmark of its own brokers says how to choose the configured ones.
func TestBenchNamesUnusedContext(t *testing.T) {
	suite.Need(t, suite.Full)
	d := newCommandLine(t)
	d.dev()

	out, err := d.command(d.program, strings.Fields("bench handshake --conns 1"+briefly)...).CombinedOutput()
	if err != nil || !regexp.MustCompile(`^target: dev3.*\n.*--against dev\n`).Match(out) {
		t.Errorf("want the target and the way to the context first; got %v:\n%s", err, out)
	}
}

package programs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestJavaWorkerRetriesAndLeavesDeadLetters(t *testing.T) {
	suite.Need(t, suite.Full)
	need(t, apachekafka.Need())

	install := exec.CommandContext(t.Context(), "mvn", "-B", "-q", "-f", "../../../client/java", "install", "-DskipTests")
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", install, err, out)
	}

	e := startExample(t, "Java", "pom.xml src")
	e.checkWorker(`waxwing pub jobs '{"id": "later"}'`)
}

func TestDotnetServiceRetriesAndLeavesDeadLetters(t *testing.T) {
	suite.Need(t, suite.Nightly)
	if _, err := exec.LookPath("dotnet"); err != nil {
		t.Skip("it needs the .NET 10 SDK, which `make kafka-programs` installs with micromamba")
	}
	t.Setenv("UseSharedCompilation", "false") // Otherwise the compiler would outlive the test.

	e := startExample(t, ".NET", "Service.csproj Program.cs Broker.cs")
	e.checkWorker("echo later | dotnet run --no-build publish jobs")
}

// checkWorker waits for the outcomes of the page's four jobs. Then it kills a node, and publishes the job "later".
func (e *example) checkWorker(publishLater string) {
	e.await("cat output", "order-1 done in attempt 1", "flaky done in attempt 2")
	e.await("waxwing dlq ls workers -o json", "this is not an order", "the bank does not answer")
	e.await("waxwing sub jobs.dead --from earliest --stop-at-end -o raw", "invalid", "broken")

	e.cluster.Kill(e.cluster.IDs[0]) // The worker begins with this node.
	e.await(publishLater)
	e.await("cat output", "later done")
}

// TestRustServicePublishesAndConsumes is nightly, because it compiles librdkafka for minutes.
func TestRustServicePublishesAndConsumes(t *testing.T) {
	suite.Need(t, suite.Nightly)
	_, err := exec.LookPath("cargo")
	need(t, err)

	e := startExample(t, "Rust", "Cargo.toml Cargo.lock src")
	e.await("cat output", "1\n2\n3\n")

	e.cluster.Kill(e.cluster.Leader())
	e.await("waxwing pub orders later")
	e.await("cat output", "later")
	e.await("waxwing group show shipping -o json | tr -d ' '", `"pending":0`)
}

// example is a copy of a folder of examples, with three nodes.
type example struct {
	t       *testing.T
	cluster *processtest.Cluster
	dir     string
	env     []string
}

// startExample runs the commands of a language in examples/README.md. The last one goes on running, and prints to the
// file "output".
func startExample(t *testing.T, language, sources string) *example {
	authority, err := ca.New("example.org")
	if err != nil {
		t.Fatal(err)
	}

	binary := processtest.Build(t)
	cluster := processtest.Start(t, processtest.Options{Nodes: 3, Kafka: true, HTTPS: true, Binary: binary,
		Authority: authority, Policy: policy.Dev("example.org")})

	var servers, urls []string
	for _, id := range cluster.IDs {
		servers = append(servers, cluster.Address(id).Client)
		urls = append(urls, "https://"+cluster.Address(id).HTTPS)
	}

	examples, err := filepath.Abs("../../../examples")
	if err != nil {
		t.Fatal(err)
	}

	files := cluster.ClientFiles("me")
	e := &example{t: t, cluster: cluster, dir: t.TempDir()}
	e.env = append(os.Environ(), "PATH="+e.dir+":"+os.Getenv("PATH"), "WAXWING_CONFIG_DIR="+e.dir, "WAXWING_TIMEOUT=2m",
		"WAXWING_CA="+files.CA, "WAXWING_CERT="+files.Cert, "WAXWING_KEY="+files.Key,
		"WAXWING_SERVER="+strings.Join(servers, ","), "WAXWING_API="+strings.Join(urls, ","),
		"KAFKA_BROKERS="+strings.Join(cluster.KafkaAddresses(), ","))

	page, err := os.ReadFile(filepath.Join(examples, "README.md"))
	heading := regexp.QuoteMeta(language)
	found := regexp.MustCompile("(?s)## " + heading + "\n.*?```sh\n(.*?)([^\n]*)\n```").FindSubmatch(page)
	if found == nil {
		t.Fatalf("examples/README.md has no commands for %s: %v", language, err)
	}

	folder := strings.ReplaceAll(strings.ToLower(language), ".", "dot")
	prepare := fmt.Sprintf("ln -s %q waxwing\ntar c -C %q %s | tar x\n%s", binary,
		filepath.Join(examples, folder), sources, found[1])
	if out, err := e.shell(prepare).Output(); err != nil {
		t.Fatalf("%s: %v\n%s", prepare, err, out)
	}

	program := e.shell("exec >output\n" + string(found[2]))
	if err := program.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { program.Wait() })
	return e
}

// shell prepares a script whose processes all end with the test.
func (e *example) shell(script string) *exec.Cmd {
	c := exec.CommandContext(e.t.Context(), "sh", "-ec", script)
	c.Dir = e.dir
	c.Env = e.env
	c.Stderr = e.t.Output()
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
	return c
}

// await repeats a script until it succeeds and prints all wanted texts.
func (e *example) await(script string, wanted ...string) {
	e.t.Helper()
	poll.Until(e.t, script, 200*time.Millisecond, poll.Timeout, func() error {
		out, err := e.shell(script).Output()
		for _, want := range wanted {
			if !strings.Contains(string(out), want) {
				return fmt.Errorf("got %q, want %q in it", out, want)
			}
		}
		return err
	})
}

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// guideStarts has the states from which the guides must work.
var guideStarts = map[string]func(*testing.T) *pageCommands{"tutorial": afterTutorial, "dev": afterDev}

// afterDev returns a shell in which `waxwing dev` has been started.
func afterDev(t *testing.T) *pageCommands {
	t.Helper()
	w := newPageCommands(t)
	w.broker, _ = w.dev()
	return w
}

// TestDevPages runs the commands of guides, each on a new broker.
func TestDevPages(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, page := range []string{"compacted-topics", "work-queues", "records", "tls", "policy"} {
		for name, start := range guideStarts {
			if page == "policy" && name == "dev" {
				continue // Its policy names the tutorial's admin, and would lock out the one of `waxwing dev`.
			}
			t.Run(page+"/"+name, func(t *testing.T) { start(t).runCommands("docs/guides/" + page + ".md") })
		}
	}
}

// runCommands runs a page's commands. Its first YAML example is the file policy.yaml.
func (c *pageCommands) runCommands(page string) {
	blocks := blocksOf(c.t, page)
	if i := slices.IndexFunc(blocks, func(b codeBlock) bool { return b.language == "yaml" }); i >= 0 {
		c.write("policy.yaml", blocks[i].text)
	}

	var commands []string
	for _, block := range blocks {
		commands = append(commands, block.script()...)
	}
	if len(commands) == 0 {
		c.t.Errorf("%s has no commands", page)
	}

	for _, line := range commands {
		c.step(line)
	}
}

// pageCommands runs the commands of a page.
type pageCommands struct {
	*commandLine
	broker   *launch.Process
	exported []string // NAME=VALUE of the variables that a page has set
}

func newPageCommands(t *testing.T) *pageCommands {
	w := &pageCommands{commandLine: newCommandLine(t)}
	if err := os.Mkdir(w.path("bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(w.program, w.path("bin/waxwing")); err != nil {
		t.Fatal(err)
	}
	return w
}

// command prepares a command that sees the page's variables.
func (c *pageCommands) command(name string, list ...string) *exec.Cmd {
	cmd := c.commandLine.command(name, list...)
	cmd.Env = append(cmd.Env, c.exported...)
	return cmd
}

func (c *pageCommands) write(name, text string) {
	c.t.Helper()
	if err := os.WriteFile(c.path(name), []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// step runs one line and returns its output.
func (c *pageCommands) step(line string) string {
	c.t.Helper()
	switch {
	case strings.HasPrefix(line, "waxwing serve "):
		c.serve()
		return ""
	case strings.HasPrefix(line, "waxwing schedule cancel "): // each cluster has other ids
		line = "waxwing schedule cancel " + regexp.MustCompile(`(?m)^\d+`).FindString(c.step("waxwing schedule ls"))
	case strings.HasPrefix(line, "waxwing policy reset "), // on a stopped node
		strings.HasPrefix(line, "waxwing storage verify /"):
		if err := c.broker.Stop(c.t.Context()); err != nil {
			c.t.Errorf("stop: %v", err)
		}
		defer c.serve()
	}

	var variables []string
	if c.broker != nil {
		variables = []string{"WAXWING_SERVER=" + c.broker.Ready.Client} // the port is another one after each start
	}

	out := c.shell(c.filled(line), expected(line), variables...)
	if strings.Contains(line, "> waxwing.yaml") {
		c.fillIn()
	}
	return out
}

// shell runs a script with the program on the PATH, checks its exit code, and returns its output.
func (c *pageCommands) shell(script string, want int, variables ...string) string {
	c.t.Helper()
	cmd := c.command("sh", "-c", script)
	cmd.Env = append(cmd.Env, "PATH="+c.path("bin")+string(filepath.ListSeparator)+os.Getenv("PATH"))
	cmd.Env = append(cmd.Env, variables...)

	out, code := c.finish(cmd)
	if code != want {
		c.t.Errorf("%s\nexit code %d, want %d: %s", script, code, want, out)
	}
	return out
}

// filled replaces the page's placeholders with real values.
func (c *pageCommands) filled(line string) string {
	server := ""
	if c.broker != nil {
		server = c.broker.Ready.Client
	}

	line = strings.NewReplacer("localhost:7420", server, "tail -f ", "cat ", " [--expect VERSION] [--force]", "",
		"DATA", "data", "/var/lib/waxwing", "data",
		"HASH", strings.Repeat("ab", 32), "55c3ef43...", "55c3ef43",
		"'CN=...,O=Waxwing'", `"$(waxwing cert inspect orders/orders.crt | sed -n 's/^issuer.//p')"`).Replace(line)
	if strings.Contains(line, "policy reset") {
		command, comment, _ := strings.Cut(line, "#")
		line = command + " -y #" + comment // nobody is there to answer
	}
	return line
}

// expected is the exit code that the page states.
func expected(line string) int {
	if strings.HasPrefix(line, "waxwing pub payments") || strings.HasPrefix(line, "waxwing policy explain") ||
		strings.HasSuffix(line, "# exit code 4") {
		return cmdtest.ExitDenied
	}
	if strings.Contains(line, " --expect-offset ") || strings.HasSuffix(line, "# exit code 1") {
		return cmdtest.ExitFailure
	}
	return cmdtest.ExitOK
}

// fillIn fills in the file names of the example configuration, as the page says.
func (c *pageCommands) fillIn() {
	c.t.Helper()
	text, err := os.ReadFile(c.path("waxwing.yaml"))
	if err != nil {
		c.t.Fatal(err)
	}
	c.write("waxwing.yaml", strings.NewReplacer("/var/lib/waxwing", "data", "/etc/waxwing/node-1", "node-1/node-1",
		"/etc/waxwing/roots.crt", "node-1/roots.crt",
		"# file: /etc/waxwing/policy.yaml", "file: policy.yaml").Replace(string(text)))
}

// serve starts the broker that waxwing.yaml configures.
func (c *pageCommands) serve() {
	c.t.Helper()
	c.serveWith("waxwing.yaml")
}

// serveWith starts a configured broker, on free ports.
func (c *pageCommands) serveWith(config string) {
	c.t.Helper()
	p := processtest.Launch(c.t, launch.Options{Args: []string{"serve", "-c", config, "--listen-client",
		"127.0.0.1:0", "--listen-peer", "", "--listen-https", "127.0.0.1:0"}, Env: c.env(), Dir: c.dir})
	p.Ready.Client = strings.Replace(p.Ready.Client, "127.0.0.1", "localhost", 1) // as the pages dial it
	c.broker = p
}

// TestReadmeCommands runs the snapshot commands and the short benchmarks after the tutorial.
func TestReadmeCommands(t *testing.T) {
	suite.Need(t, suite.Full)
	w := afterTutorial(t)

	for _, page := range []string{"docs/operations/backup.md", "BENCHMARKS.md"} {
		for _, block := range blocksOf(t, page) {
			for _, line := range block.commands() { // those with a prompt have other tests
				if !block.excused && regexp.MustCompile(`^(echo .*)?waxwing `).MatchString(line) {
					w.step(line)
				}
			}
			if page == "BENCHMARKS.md" {
				break // the others take minutes
			}
		}
	}
}

// TestReadmeWorker compiles the Go worker of the README in a module of its own, and runs it. The libraries test the
// other two.
func TestReadmeWorker(t *testing.T) {
	suite.Need(t, suite.Full, "the Go compiler")
	w := newPageCommands(t)
	w.write("main.go", `package main
		import ("context"; "fmt"; "os"; "os/signal"; "syscall"; "github.com/waxwing-mq/waxwing/client")
		func main() { if err := work(context.Background()); err != nil { panic(err) } }
		func work(ctx context.Context) error {`+blockWith(t, "README.md", "c.Consume(").text+"}")

	clone, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	useClone := strings.ReplaceAll(blockWith(t, "README.md", "go mod edit").text, "PATH/TO/CLONE", `"$0"`)

	build := exec.CommandContext(t.Context(), "sh", "-ec", "go mod init worker\n"+useClone+"\ngo build", clone)
	build.Dir = w.dir
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	w.broker, _ = w.dev()
	for _, line := range blockWith(t, "README.md", "waxwing group create").script() {
		w.step(line)
	}

	check := w.startService(w.command(w.path("worker")), "billing 3 apples for spiffe://dev.waxwing.local/client/me\n")
	check()
}

package e2e

import (
	"bufio"
	"cmp"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// connectingPage has the program in which the examples of the other guides run.
const connectingPage = "docs/guides/connecting.md"

// guidesProgram is one program for all Go examples of the guides. Its argument is the text of the example to run.
const guidesProgram = `package main

import ("context"; "fmt"; "os"; "os/signal"; "strings"; "syscall"; "time"; "github.com/waxwing-mq/waxwing/client")

func main() {
	if err := examples[os.Args[1]](context.Background()); err != nil {
		panic(err)
	}
}

var examples = map[string]func(context.Context) error{
%s}
`

// guidesWithGo returns the guides that have examples for the Go client.
func guidesWithGo(t *testing.T) (pages []string) {
	t.Helper()
	files, err := filepath.Glob("../../docs/guides/*.md")
	for _, file := range files {
		page := "docs/guides/" + filepath.Base(file)
		if page == connectingPage || page == "docs/guides/kafka.md" { // the frame of the examples; other libraries
			continue
		}
		if slices.ContainsFunc(blocksOf(t, page), func(b codeBlock) bool { return b.language == "go" }) {
			pages = append(pages, page)
		}
	}

	if len(pages) < 6 {
		t.Fatalf("guides with Go: %v, %v; want at least 6", pages, err)
	}
	return pages
}

// TestGuides follows each guide on a new broker, after the tutorial and on `waxwing dev`: its commands, and its Go
// examples. CONTRIBUTING.md has the rules for such pages. The libraries for Python and TypeScript have a similar test.
func TestGuides(t *testing.T) {
	suite.Need(t, suite.Full, "the Go compiler")
	pages := guidesWithGo(t)
	program := buildExamples(t, pages)

	for _, page := range pages {
		for name, start := range guideStarts {
			t.Run(filepath.Base(page)+"/"+name, func(t *testing.T) { start(t).followGuide(page, program) })
		}
	}
}

// buildExamples puts each example into the frame that connectingPage shows, and compiles them together.
func buildExamples(t *testing.T, pages []string) (program string) {
	const placeholder = "return nil // your code"
	frame := blockWith(t, connectingPage, placeholder).text

	var examples strings.Builder
	for _, page := range pages {
		for _, block := range blocksOf(t, page) {
			if block.language == "go" {
				body := strings.Replace(frame, placeholder, block.text+"return nil", 1)
				fmt.Fprintf(&examples, "%q: func(ctx context.Context) error {\n%s},\n", block.text, body)
			}
		}
	}

	w := newPageCommands(t)
	w.write("main.go", fmt.Sprintf(guidesProgram, &examples))
	build := exec.CommandContext(t.Context(), "go", "build", "-o", w.path("examples"), w.path("main.go"))
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the examples: %v: %s", err, out)
	}
	return w.path("examples")
}

func (c *pageCommands) followGuide(page, program string) {
	blocks := blocksOf(c.t, page)
	me := regexp.MustCompile(`spiffe://\S+`).FindString(c.step("waxwing whoami"))
	var checks []func()

	for i, block := range blocks {
		for _, line := range block.script() {
			if strings.HasPrefix(line, "waxwing req ") { // the responder may still be connecting
				line = "for i in $(seq 600); do " + line + " && exit; sleep 0.1; done; exit 1"
			}
			c.step(line)
		}
		if block.language != "go" {
			continue
		}

		distance := slices.IndexFunc(blocks[i:], func(b codeBlock) bool { return b.language == "text" })
		if distance < 0 {
			c.t.Fatalf("no block of text shows the output of\n%s", block.text)
		}
		want := strings.ReplaceAll(blocks[i+distance].text, tutorialAdmin, me)

		example := c.command(program, block.text)
		if strings.Contains(block.text, ".Consume(") || strings.Contains(block.text, ".Respond(") {
			checks = append(checks, c.startService(example, want))
		} else if got, code := c.finish(example); got != want || code != 0 {
			c.t.Errorf("%s\nexits with %d and prints\n%s\nbut the page shows\n%s", block.text, code, got, want)
		}
	}

	if c.t.Failed() {
		return // a service might wait for its input for ever
	}
	for _, check := range checks {
		check()
	}
}

// startService starts an example that runs until SIGTERM. check waits for the first lines of its output, and stops it.
func (c *pageCommands) startService(service *exec.Cmd, want string) (check func()) {
	service.Stderr = c.t.Output()
	pipe, err := service.StdoutPipe()
	if err = cmp.Or(err, service.Start()); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { service.Wait() })

	return func() {
		out := bufio.NewReader(pipe)
		for line := range strings.Lines(want) {
			if got, err := out.ReadString('\n'); got != line {
				c.t.Fatalf("the service printed %q (%v), but the page shows %q", got, err, line)
			}
		}

		if err := cmp.Or(service.Process.Signal(syscall.SIGTERM), service.Wait()); err != nil {
			c.t.Errorf("after SIGTERM the service has ended with %v, want 0", err)
		}
	}
}

package costs

import (
	"bytes"
	"os"
	"os/exec"
	"strconv"
	"time"
)

// cliFrontEnd has the features that take one command. A command for each item would measure the start of the program.
func cliFrontEnd(s *site, binary string) frontEnd {
	var used time.Duration
	options := s.clientOptions()

	// run returns the number of lines that a command has written to a file.
	run := func(input []byte, args ...string) int {
		output, err := os.Create(s.File("output"))
		s.must(err)
		defer output.Close()

		var log bytes.Buffer
		cmd := exec.CommandContext(s.b.Context(), binary, args...)
		cmd.Env = options.Environment()
		cmd.Stdin = bytes.NewReader(input)
		cmd.Stdout = output
		cmd.Stderr = &log
		if err := cmd.Run(); err != nil {
			s.b.Fatalf("%v: %v\n%s", cmd, err, &log)
		}
		used += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()

		text, err := os.ReadFile(output.Name())
		s.must(err)
		return bytes.Count(text, []byte("\n"))
	}

	publish := func(flags ...string) operation {
		return func(_ *site, name string, items int) {
			run(bytes.Join(bodies[:items], []byte("\n")), append([]string{"pub", name, "--lines"}, flags...)...)
		}
	}
	read := func(pattern string, items int) {
		s.want("records", run(nil, "sub", pattern, "--from", "earliest", "--stop-at-end", "-o", "jsonl"), items)
	}
	consume := func(_ *site, name string, items int) {
		s.want("jobs", run(nil, "sub", "-g", name, "-n", strconv.Itoa(items), "-o", "jsonl"), items)
	}
	list := func(items int, args ...string) { s.want("rows", run(nil, args...), items) }

	return frontEnd{name: "cli", cpuTime: func() time.Duration { return used }, operations: map[string]operation{
		"publish":               publish(),
		"schedule":              publish("--delay", "1h"),
		"list-scheduled":        func(_ *site, _ string, items int) { list(items, "schedule", "ls") },
		"read":                  func(_ *site, name string, items int) { read(name, items) },
		"read-pattern":          func(_ *site, name string, items int) { read(name+".*", items) },
		"consume":               consume,
		"consume-small-batches": consume,
		"list-dead":             func(_ *site, name string, items int) { list(items, "dlq", "ls", name) },
		"replay-dead":           func(_ *site, name string, _ int) { run(nil, "dlq", "replay", name, "-y") },
		"list-topics":           func(_ *site, name string, items int) { list(items, "topic", "ls", name+".*") },
	}}
}

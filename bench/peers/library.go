package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"text/tabwriter"
	"time"
)

// library is a client in another language. With -languages, a program in the folder libraries uses it for these jobs,
// on three fresh nodes that fsync every record, and connected to the one that leads:
//
//   - pipelined: after a warm-up with an eighth as many, publish -records without waiting for each.
//   - one at a time: publish -slow records.
//   - group: one member reads and acknowledges all of these, until the broker reports that none is left. The program
//     fails unless each came once and unchanged.
//   - fast batch: publish -records in one fast batch of NATS, if the library has that.
//
// Celery counts as a language, and its brokers as libraries. Each of its jobs has -slow tasks that do almost nothing,
// and fails unless each ran once. A worker has a concurrency of 4, and Celery's defaults otherwise:
//
//   - send and work: 4 processes send while a prefork worker runs the tasks.
//   - send: one process sends, and waits for the confirmation of each task.
//   - work: a worker runs tasks that are waiting, with the prefork or the thread pool, with or without acks_late.
type library struct {
	language, name string
	start          func(context.Context, *settings, *servers) (system, error)
	need           string // a shell command that fails on a machine that cannot run it
	advice         string // the advice to print if that command fails
}

const (
	hasPython = `"${PYTHON:-python3}" -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))'`
	hasNode   = `command -v npm && node -e 'process.exit(+(parseInt(process.versions.node) < 26))'`
	getPython = "install Python 3.15 or later with venv, and name it in PYTHON if it is not python3"
	hasJava   = `command -v mvn && javac --release 25 --version`
	getJava   = "install Java 25 or later, and Maven"
	getNode   = "install Node 26 or later, and npm"
	hasRabbit = "command -v rabbitmq-server && command -v rabbitmqctl && command -v epmd"
	getRabbit = "install micromamba, and put ../../.ci/rabbitmq before this command"

	libraryWait = 10 * time.Minute // for all jobs of a library
)

// libraries lists Waxwing's library first in each language. writeLibraries relies on that.
var libraries = []library{
	{"python", "waxwing-mq", startWaxwing, hasPython, getPython},
	{"python", "nats-py", natsKind(true, false), hasPython, getPython},
	{"python", "nats-core", natsKind(true, true), hasPython, getPython},
	{"node", "waxwing-mq", startWaxwing, hasNode, getNode},
	{"node", "nats.js", natsKind(true, true), hasNode, getNode},
	{"java", "waxwing-mq", startWaxwing, hasJava, getJava},
	{"java", "jnats", natsKind(true, false), hasJava, getJava},
	{"celery", "waxwing-mq", startWaxwing, hasPython, getPython},
	{"celery", "rabbitmq", startRabbitMQ, hasRabbit + " && " + hasPython, getRabbit},
}

type language string

func (l language) String() string { return string(l) }

var programs = map[string][]string{
	"python": {"libraries/.venv/bin/python", "libraries/jobs.py"},
	"node":   {"node", "libraries/jobs.mjs"},
	"java":   {"java", "@libraries/java/target/arguments"},
	"celery": {"libraries/.venv/bin/python", "libraries/celery_jobs.py"},
}

func (l library) check(ctx context.Context) error {
	if exec.CommandContext(ctx, "sh", "-c", l.need).Run() != nil {
		return fmt.Errorf("%s for %s is LEFT OUT: %s", l.name, l.language, l.advice)
	}
	return nil
}

// timing is a line that a program prints.
type timing struct {
	Job          string
	Records      float64
	Seconds, CPU float64 // CPU is that of the program, in seconds
}

// compareLibraries lets the libraries of -languages do their jobs in turn, and prints a table.
func (s *settings) compareLibraries(ctx context.Context, dir string, stdout, log io.Writer) error {
	languages, err := choose("-languages", s.languages, []language{"python", "node", "java", "celery"})
	if err != nil {
		return err
	}

	var chosen []library
	for _, l := range libraries {
		if !slices.Contains(languages, language(l.language)) {
			continue
		}
		if err := l.check(ctx); err != nil {
			fmt.Fprintln(stdout, err)
			continue
		}

		// One call installs all libraries of a language, so it is made only for the first, which is Waxwing's.
		if l.name == libraries[0].name {
			if text, err := exec.CommandContext(ctx, "libraries/install", l.language).CombinedOutput(); err != nil {
				return fmt.Errorf("install the libraries for %s (run this in bench/peers): %w\n%s", l.language, err, text)
			}
		}
		chosen = append(chosen, l)
	}

	if len(chosen) == 0 {
		return errors.New("this machine has none of the languages that -languages names")
	}

	// The libraries take turns in each round, so that other load on the machine affects them alike. The results are
	// indexed by library, round and job.
	results := make([][][]timing, len(chosen))
	for round := range s.rounds {
		for i, l := range chosen {
			fmt.Fprintf(log, "round %d of %d: %s for %s\n", round+1, s.rounds, l.name, l.language)
			timings, err := l.do(ctx, s, filepath.Join(dir, "nodes"), log)
			if err != nil {
				return fmt.Errorf("%s for %s: %w", l.name, l.language, err)
			}
			results[i] = append(results[i], timings)
		}
	}

	return writeLibraries(stdout, chosen, results)
}

// do starts fresh servers, runs the library's program once, and returns the timing that it prints for each job.
func (l library) do(ctx context.Context, s *settings, dir string, log io.Writer) (timings []timing, err error) {
	ctx, cancel := context.WithTimeout(ctx, libraryWait)
	defer cancel()

	c := &contender{kind: kind{nodes: 3, start: l.start}, settings: s, deployment: &deployment{dir: dir}}
	defer func() { err = errors.Join(err, c.stop()) }()

	if err := c.launch(ctx); err != nil {
		return nil, err
	}

	files := c.running.client
	task, err := json.Marshal(map[string]any{"Library": l.name, "Server": c.system.leader, "Cert": files.Cert,
		"Key": files.Key, "CA": files.CA, "Records": s.records, "Slow": s.slow, "Size": s.size})
	if err != nil {
		return nil, err
	}

	program := exec.CommandContext(ctx, programs[l.language][0], programs[l.language][1], string(task))
	program.Stderr = log

	// A program that is killed cannot stop its workers.
	program.Cancel = func() error { return program.Process.Signal(os.Interrupt) }
	program.WaitDelay = time.Minute

	out, err := program.Output()
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}

	for line := range bytes.Lines(out) {
		var t timing
		if err := json.Unmarshal(line, &t); err != nil {
			return nil, err
		}
		timings = append(timings, t)
	}
	return timings, nil
}

// writeLibraries prints medians. A ratio compares with Waxwing's library in the same round.
func writeLibraries(w io.Writer, chosen []library, results [][][]timing) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "LANGUAGE\tLIBRARY\tJOB\tRECORDS/S\tCLIENT CPU, µS/RECORD\tWAXWING'S RATE OVER THIS")
	for i, l := range chosen {
		ours := results[slices.IndexFunc(chosen, func(o library) bool { return o.language == l.language })]
		for job, first := range results[i][0] {
			var rates, cpu, ratios []float64
			for round, timings := range results[i] {
				// A fast batch is the fourth job, and compares with the first.
				one := timings[job]
				our := ours[round][job%len(ours[round])]
				rates = append(rates, one.Records/one.Seconds)
				cpu = append(cpu, 1e6*one.CPU/one.Records)
				ratios = append(ratios, our.Records/our.Seconds/rates[round])
			}

			fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\n", l.language, l.name, first.Job, spread(rates, 0), spread(cpu, 1),
				spread(ratios, 2))
		}
	}

	return t.Flush()
}

// spread returns the median, the minimum and the maximum.
func spread(values []float64, decimals int) string {
	return fmt.Sprintf("%.*f (%.*f to %.*f)", decimals, median(values), decimals, slices.Min(values), decimals,
		slices.Max(values))
}

// median returns the middle value, or the mean of the two in the middle.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

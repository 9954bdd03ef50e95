package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/bench/tlsbench"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// runFlags are the flags of every scenario that bench.Options does not have.
type runFlags struct {
	against  string
	metrics  []string
	dir      string
	sizeDist string
	hgrm     string
	plot     string
	report   string
	kex      []string
	reuse    []string
	profile  string

	sameMachine bool
	delay       time.Duration
	delayOn     []string
}

// NewCommand returns `waxwing bench`, which has a subcommand for each scenario.
func NewCommand(a *cli.App) *cobra.Command {
	c := cli.CommandGroup("bench", "Benchmark broker throughput and latency",
		scenario(a, bench.Pub, "Publish records, then read them all back and verify them"),
		scenario(a, bench.Sub, "Read retained records"),
		scenario(a, bench.Group, "Consume and acknowledge retained records as a consumer group"),
		scenario(a, bench.Jobs, "Distribute 1 ms, 1 s and mixed-length tasks among workers, and compare with an ideal queue"),
		scenario(a, bench.E2E, "Publish and receive at the same time"),
		scenario(a, bench.Latency, "Measure the time from publisher to subscriber at a fixed rate"),
		scenario(a, bench.Handshake, "Compare a full TLS handshake per record, a resumed one, and a single connection"),
		scenario(a, bench.Compression, "Compare publishing with and without compression: JSON, logs and random bytes"),
		scenario(a, bench.Fanout, "Publish to many subscribers"),
		scenario(a, bench.Connections,
			"Measure memory per idle connection, and reconnection time after a node is killed"),
		scenario(a, bench.Failover, "Measure how long publishing is interrupted when the leader is killed"),
		newBenchAllCommand(a), newBenchCompareCommand(a),
	)
	c.Long = `Benchmark brokers with the public Go client, over mutual TLS (mTLS). Every acknowledged record is
fsynced on a majority of the nodes.

--against selects the target:
  dev1, dev3   start one or three local brokers, and stop them afterward
  self         run a broker inside the benchmark process
  NAME         use the existing brokers of the context NAME

The default target is the broker given by -s, --context or the environment, or dev3 if none is
given. The current context is benchmarked only if you name it explicitly. Results that were capped
by a broker limit are marked.

With --report FILE.html, each scenario also writes a report with its conditions, findings and a
chart.

Each record carries a sequence number and a checksum. If a record is lost, duplicated, modified or
reordered, the command prints "NO RESULT" and exits with code 1. Ctrl-C prints the results so far
and exits with code 130.`
	return c
}

// reportRuns is the smallest number of runs that gives a median with a run on each side.
const reportRuns = 3

// scenario makes the command of a scenario.
func scenario(a *cli.App, s bench.Scenario, short string) *cobra.Command {
	o := bench.Defaults(s)
	var f runFlags
	c := &cobra.Command{Use: string(s), Short: short, Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			// Without -v, the handshake scenario prints only a summary, and measures only the first key exchange.
			o.Brief = s == bench.Handshake && !a.Flags.Verbose && isTable(a)
			if o.Brief && !c.Flags().Changed("kex") {
				f.kex = f.kex[:1]
			}

			withReport := c.Flags().Changed("report")
			if s == bench.Handshake && withReport && !c.Flags().Changed("runs") {
				o.Runs = reportRuns
			}
			return runBench(c.Context(), a, &f, o, withReport)
		}}

	// The jobs scenario has few flags. It lacks --size-dist, but runFlags.parse still needs a value.
	if s == bench.Jobs {
		f.sizeDist = "fixed"
		f.addCommon(c.Flags())
		addJobsOptions(c.Flags(), &o)
		return c
	}

	f.add(c.Flags())
	if s != bench.Sub && s != bench.Group && s != bench.Compression {
		c.Flags().StringVar(&f.hgrm, "hgrm", "",
			"write the latencies to `FILE.hgrm`; several histograms go to separate files")
		c.Flags().StringVar(&f.plot, "plot", "", "plot the latencies by percentile to `FILE` (.svg)")
	}

	addBenchOptions(c.Flags(), &o, &f)
	return c
}

func (f *runFlags) add(flags *pflag.FlagSet) {
	f.addCommon(flags)
	flags.StringVar(&f.sizeDist, "size-dist", "fixed",
		"distribution of payload sizes: fixed, uniform:MIN-MAX, or exp (exponential with mean --size)")
}

// addCommon adds the flags of every scenario: the report, and the choice of brokers.
func (f *runFlags) addCommon(flags *pflag.FlagSet) {
	flags.StringVar(&f.report, "report", "",
		"write a report to `PATH`: FILE.html, or a directory for report.html, chart.svg and raw.json")
	flags.StringVar(&f.against, "against", "",
		"brokers to measure: dev1, dev3, self or a context (see 'waxwing bench --help')")
	flags.StringSliceVar(&f.metrics, "metrics", nil,
		"also measure CPU and memory usage of the existing broker at this HTTPS `HOST:PORT`; repeatable; requires the "+
			"'observe' permission")
	flags.BoolVar(&f.sameMachine, "same-machine", false,
		"note in the result that the existing brokers run on this machine, for example in containers with "+
			"their own addresses")
	flags.StringVar(&f.profile, "profile", "",
		"directory for pprof profiles (cpu, allocs, mutex, block) of the benchmark and the brokers that it starts")
	flags.StringVar(&f.dir, "dir", "",
		"data directory for the brokers that the benchmark starts (default: a temporary directory)")
	flags.Var((*units.Duration)(&f.delay), "delay", "add this round-trip delay to connections, such as 10ms")
	flags.StringSliceVar(&f.delayOn, "delay-on", nil,
		"connections that --delay applies to: nodes (between dev3 nodes) or clients (default: nodes with dev3, otherwise "+
			"clients; for handshakes also clients)")
}

// addKeyExchanges adds the flag for the key exchanges to compare.
func (f *runFlags) addKeyExchanges(flags *pflag.FlagSet) {
	flags.StringSliceVar(&f.kex, "kex", []string{"pq", "x25519"},
		"key exchanges to compare: pq (X25519MLKEM768), x25519, p256")
}

func addJobsOptions(flags *pflag.FlagSet, o *bench.Options) {
	flags.IntVar(&o.Members, "members", o.Members, "number of workers, each with its own connection")
	flags.Var((*units.Duration)(&o.Duration), "duration", "average amount of work per worker in each mix")
	flags.Uint64Var(&o.Seed, "seed", o.Seed, "random seed that determines which records take long to process")
	flags.IntVar(&o.Runs, "runs", o.Runs, "number of runs; with several, the median, minimum and maximum are shown")
}

// addBenchOptions adds the flags that have an effect in the scenario of o. The current values of o are their defaults.
func addBenchOptions(flags *pflag.FlagSet, o *bench.Options, f *runFlags) {
	flags.Uint64Var(&o.Messages, "msgs", o.Messages,
		"measure `N` records (handshake: connections) instead of --duration; for sub and group: retained records")
	flags.Var((*units.Duration)(&o.Duration), "duration", "duration of the measurement")
	flags.Var((*units.Duration)(&o.Warmup), "warmup", "warm-up time before the measurement")
	flags.Var((*units.Size)(&o.Size), "size", "payload size in bytes")
	if o.Scenario != bench.Group {
		flags.IntVar(&o.Conns, "conns", o.Conns, "number of publishing connections (sub: reading connections)")
	}

	flags.Uint64Var(&o.Seed, "seed", o.Seed, "seed for payloads and sizes")
	flags.IntVar(&o.Runs, "runs", o.Runs, "number of runs; with several, the median, minimum and maximum are shown")

	// These scenarios read records that were published beforehand, so they have no publish rate or window.
	retained := o.Scenario == bench.Sub || o.Scenario == bench.Group
	if !retained && o.Scenario != bench.Connections && o.Scenario != bench.Failover {
		flags.Float64Var(&o.Rate, "rate", o.Rate,
			"total records per second across all connections; 0 = as fast as they are acknowledged")
	}

	if o.Scenario == bench.Handshake {
		flags.Lookup("runs").Usage += fmt.Sprintf("; --report raises the default to %d", reportRuns)
		f.addKeyExchanges(flags)
		flags.StringSliceVar(&f.reuse, "reuse", []string{"none", "ticket", "conn"},
			"what to reuse for the next record: none (full handshake), ticket (resumed session), conn (connection)")
		return
	}

	if o.Scenario == bench.Connections {
		return
	}

	if o.Scenario == bench.Pub || o.Scenario == bench.Latency {
		flags.StringSliceVar(&f.kex, "kex", nil,
			"key exchanges to compare: pq, x25519, p256; records are then sent one at a time")
		flags.StringSliceVar(&f.reuse, "reuse", nil,
			"what to reuse for the next record: none (full handshake), ticket (resumed session), conn (connection)")
	}

	if !retained {
		flags.IntVar(&o.Window, "window", o.Window,
			"maximum number of unacknowledged records per connection; 1 = wait for each acknowledgement")
	}
	if o.Scenario != bench.Compression {
		flags.StringVar((*string)(&o.Payload), "payload", string(o.Payload), "content of payloads: random, json or logs")
		flags.BoolVar(&o.DisableCompression, "no-compression", false, "never compress batches")
	}

	flags.Var((*units.Size)(&o.BatchBytes), "batch",
		"maximum size of a batch in bytes (default: 256 KiB, as in the client)")
	flags.IntVar(&o.Topics, "topics", o.Topics, "number of topics")
	flags.IntVar(&o.Partitions, "partitions", o.Partitions, "number of partitions per topic")
	if o.Scenario == bench.E2E || o.Scenario == bench.Latency || o.Scenario == bench.Fanout {
		flags.IntVar(&o.Members, "members", o.Members, "number of subscribers; each receives all records")
	}
	if o.Scenario == bench.E2E {
		flags.BoolVar(&o.Group, "group", false,
			"make the subscribers members of one consumer group, so that they share and acknowledge the records")
	}

	if o.Scenario == bench.Group {
		flags.IntVar(&o.Members, "members", o.Members, "number of group members, each with its own connection")
	}
	if o.Scenario == bench.E2E || o.Scenario == bench.Group {
		flags.IntVar(&o.Hold, "hold", o.Hold, "maximum number of unacknowledged records per group member")
	}
}

// parse parses the flags that are not numbers.
func (f *runFlags) parse(o *bench.Options) (err error) {
	if o.SizeDist, err = bench.ParseSizeDist(f.sizeDist); err != nil {
		return cli.UsageError("--size-dist: %w", err)
	}

	// If only one of --kex and --reuse is given, the other gets the value of an ordinary client.
	switch {
	case len(f.kex)+len(f.reuse) == 0:
		return nil
	case len(f.kex) == 0:
		f.kex = []string{"pq"}
	case len(f.reuse) == 0:
		f.reuse = []string{"conn"}
	}

	if o.Kex, err = parseAll("--kex", f.kex, tlsbench.ParseKex); err != nil {
		return err
	}

	o.Reuse, err = parseAll("--reuse", f.reuse, tlsbench.ParseReuse)
	return err
}

// parseAll parses each value of a flag.
func parseAll[T any](flag string, texts []string, parse func(string) (T, error)) (list []T, _ error) {
	for _, text := range texts {
		value, err := parse(text)
		if err != nil {
			return nil, cli.UsageError("%s: %w", flag, err)
		}
		list = append(list, value)
	}
	return list, nil
}

// runBench runs a scenario and prints the result.
func runBench(ctx context.Context, a *cli.App, f *runFlags, o bench.Options, withReport bool) (err error) {
	// Check all flags first, so that a mistake does not show only after a long measurement.
	if err := f.parse(&o); err != nil {
		return err
	}
	if err := o.Check(); err != nil {
		return cli.UsageError("%w", err)
	}
	if f.plot != "" && filepath.Ext(f.plot) != ".svg" {
		return cli.UsageError("--plot %s: the name must end in .svg", f.plot)
	}
	if err := checkOutput(a); err != nil {
		return err
	}

	var report reportFiles
	if withReport {
		report, err = prepareReport(f.report)
		if err != nil {
			return err
		}
	}

	target, stop, err := openTarget(ctx, a, f, o.Scenario == bench.Handshake)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()

	o.Progress, o.Prompt = progress(a), func(text string) { a.Infof("%s", text) }

	// If this process is the probe of another benchmark, startProbe waits for this announcement.
	o.OnMeasuring = func() {
		if err := launch.Announce(launch.Ready{PID: os.Getpid()}, a.Env); err != nil {
			a.Infof("%v", err)
		}
	}

	outcome := measure(ctx, a, target, o)
	result, err := outcome.Result, outcome.Err

	// The completed runs are printed even after an error or ^C.
	if result != nil && len(result.Runs) > 0 {
		err = errors.Join(err, writeResult(a, &o, result), writeFiles(a, f, result))
	}

	err = errors.Join(err, report.write(a, bench.Report{outcome}))
	if err == nil && ctx.Err() != nil {
		err = &cli.ExitError{Code: cli.ExitInterrupt, Err: nil}
	}

	if failed, ok := errors.AsType[*bench.VerificationError](err); ok {
		return &cli.ExitError{Code: cli.ExitFailure, Err: failed}
	}
	return err
}

// measure runs a scenario, and then erases its line of progress.
func measure(ctx context.Context, a *cli.App, target *bench.Target, o bench.Options) bench.Outcome {
	result, err := bench.Run(ctx, target, o)
	if o.Progress != nil {
		fmt.Fprint(a.Stderr, "\r\x1b[K")
	}
	return bench.Outcome{Options: o, Result: result, Err: err}
}

// progress returns a function that shows the current step on one line of the terminal, or nil without a terminal.
func progress(a *cli.App) func(string) {
	if a.Flags.Quiet || !cli.IsTerminal(a.Stderr) {
		return nil
	}
	started := time.Now()
	return func(text string) {
		fmt.Fprintf(a.Stderr, "\r\x1b[K%4.0f s  %s", time.Since(started).Seconds(), text)
	}
}

// writeResult prints a result in the format of -o.
func writeResult(a *cli.App, o *bench.Options, r *bench.Result) error {
	switch a.Flags.Output {
	case "json":
		return a.PrintJSON(r)
	case "gobench":
		return r.WriteGobench(a.Stdout)
	case "csv":
		return r.WriteCSV(a.Stdout)
	}

	// The tables go out in one write, so that no line of a broker's log can land inside a row.
	var tables bytes.Buffer
	if err := writeTables(&tables, o, r); err != nil {
		return err
	}
	if _, err := tables.WriteTo(a.Stdout); err != nil {
		return err
	}

	if o.Scenario == bench.Handshake && o.Brief {
		a.Infof("-v measures more, and states all conditions")
	}
	return nil
}

// writeTables prints a result for people.
func writeTables(w io.Writer, o *bench.Options, r *bench.Result) error {
	if o.Scenario == bench.Handshake {
		err := r.WriteSummary(w, o.Kex)
		if err != nil || o.Brief {
			return err
		}
		fmt.Fprintln(w)
	}

	return r.WriteTable(w)
}

func isTable(a *cli.App) bool { return a.Flags.Output == "" || a.Flags.Output == "table" }

// checkOutput checks the format before anything is measured.
func checkOutput(a *cli.App) error {
	switch a.Flags.Output {
	case "pretty", "raw", "body", "jsonl":
		return cli.UsageError("-o %s: bench has table, json, gobench, csv", a.Flags.Output)
	}
	return nil
}

// writeFiles writes histograms and a plot if the flags ask for them.
func writeFiles(a *cli.App, f *runFlags, r *bench.Result) error {
	if f.hgrm != "" {
		files, err := r.WriteHistograms(f.hgrm)
		if err != nil {
			return fmt.Errorf("--hgrm: %w", err)
		}
		a.Infof("wrote %s", strings.Join(files, ", "))
	}

	if f.plot != "" {
		if err := r.WritePlot(f.plot); err != nil {
			return fmt.Errorf("--plot: %w", err)
		}
		a.Infof("wrote %s", f.plot)
	}
	return nil
}

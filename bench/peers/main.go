// Command peers runs scenarios of package bench against Waxwing and against other brokers, in turn, on this machine,
// and compares the results. All use mutual TLS, and each result says how durable an acknowledgement is. It is a module
// of its own, so that no other broker's client becomes a dependency of Waxwing.
//
//	go run . -rounds 5
//	go run . -overview -plot peers.svg                  # long runs beside Kafka and NATS; see overview.go
//	go run . -cost                                      # the nodes' CPU for a single job; see cost.go
//	go run . -sequential                                # handshakes and single records beside NATS; see sequential.go
//	go run . -languages python,node -records 100000    # the libraries of Waxwing and NATS; see library.go
//	../../.ci/rabbitmq go run . -languages celery       # Celery on Waxwing and on RabbitMQ
//
// Figures of a shared or small machine say little by themselves; the ratios of one run say more. The client and all
// servers share the machine and its disk.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/internal/units"
)

func main() {
	if name := os.Getenv(serverEnv); name != "" {
		exit(serveNATS(name))
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

func exit(err error) {
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// settings are the flags.
type settings struct {
	rounds     int
	records    uint64
	slow       uint64
	steady     time.Duration
	delay      time.Duration
	warmup     time.Duration
	size       int
	partitions int
	payload    string
	compress   bool
	systems    string
	jobs       string
	languages  string
	scratch    string
	binary     string
	cost       bool
	sequential bool

	overview  bool
	workloads string
	duration  time.Duration
	plot      string
}

// defaultSystems are compared without -systems and -overview.
const defaultSystems = "waxwing-3,nats-3"

// languageFlags are the flags that may be combined with -languages.
const languageFlags = "languages rounds records slow size delay scratch waxwing"

// celeryFlags are those that are left if Celery is among the languages.
const celeryFlags = "languages rounds slow size scratch waxwing"

// costFlags are the flags that may be combined with -cost.
const costFlags = "cost rounds slow size scratch waxwing"

// sequentialFlags are the flags that may be combined with -sequential.
const sequentialFlags = "sequential rounds steady size scratch waxwing"

// overviewOwnFlags need -overview, and overviewFlags are all that may be combined with it.
const (
	overviewOwnFlags = "workloads duration plot"
	overviewFlags    = "overview rounds slow warmup systems scratch waxwing " + overviewOwnFlags
)

// parse fills in the settings from the command line. It refuses the flags that would have no effect.
func (s *settings) parse(args []string, stderr io.Writer) error {
	f := flag.NewFlagSet("peers", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.IntVar(&s.rounds, "rounds", 3, "how often each system does each job; the tables have medians")
	f.Uint64Var(&s.records, "records", 500_000, "records of a pipelined job, all connections together")
	f.Uint64Var(&s.slow, "slow", 2_000, "records of each publisher that sends one at a time")
	f.Var((*units.Duration)(&s.delay), "delay", "add this round trip between the nodes, such as 10ms")

	s.steady = 5 * time.Second
	s.warmup = 2 * time.Minute
	s.size = 256
	f.Var((*units.Duration)(&s.warmup), "warmup", "how long Kafka first repeats the jobs unmeasured")
	f.Var((*units.Duration)(&s.steady), "steady", "how long 1,000 records a second are published and read, or jobs last")
	f.Var((*units.Size)(&s.size), "size", "bytes of a record's body, at least 40")
	f.StringVar(&s.payload, "payload", string(bench.Random), "what bodies have: random, json or logs")
	f.BoolVar(&s.compress, "compress", false, "the clients of Waxwing and Kafka compress with zstd")
	f.IntVar(&s.partitions, "partitions", 1, "of the topic, for Waxwing and Kafka")

	f.StringVar(&s.systems, "systems", "",
		"which of "+strings.Join(names(kinds), ", ")+"; separated by commas (default "+defaultSystems+")")
	f.StringVar(&s.jobs, "jobs", strings.Join(names(allJobs), ","), "which jobs")
	f.StringVar(&s.languages, "languages", "",
		"in place of -systems and -jobs: python, node and java compare libraries with NATS', celery with RabbitMQ")
	f.StringVar(&s.scratch, "scratch", os.TempDir(), "folder for the data of all servers; its disk is measured")
	f.StringVar(&s.binary, "waxwing", "", "waxwing binary; \"\" = built from this checkout")
	f.BoolVar(&s.cost, "cost", false, "in place of -systems and -jobs: the CPU that the nodes need for a single job")
	f.BoolVar(&s.sequential, "sequential", false, "in place of -systems and -jobs: handshakes and single records")

	s.duration = 30 * time.Second
	f.BoolVar(&s.overview, "overview", false, "in place of -jobs: one table of long runs on "+overviewSystems)
	f.StringVar(&s.workloads, "workloads", strings.Join(names(workloads), ","), "which workloads the overview has")
	f.Var((*units.Duration)(&s.duration), "duration", "how long each run of the overview writes")
	f.StringVar(&s.plot, "plot", "", "SVG file for the plot of the overview")

	if err := f.Parse(args); err != nil {
		return err
	}

	if s.rounds < 1 || s.records < 8 || s.slow < 1 || f.NArg() > 0 {
		return errors.New("-rounds and -slow are at least 1, -records at least 8; there are no arguments besides flags")
	}

	var problems []error
	f.Visit(func(set *flag.Flag) { problems = append(problems, s.checkFlag(set.Name)) })

	if s.overview {
		s.systems = cmp.Or(s.systems, overviewSystems)
		problems = append(problems, s.checkOverview())
	}
	s.systems = cmp.Or(s.systems, defaultSystems)
	return errors.Join(problems...)
}

// checkFlag returns an error if a flag would have no effect.
func (s *settings) checkFlag(name string) error {
	mode := "-languages " + s.languages
	allowed := languageFlags
	switch {
	case s.overview:
		mode = "-overview"
		allowed = overviewFlags
	case s.cost:
		mode = "-cost"
		allowed = costFlags
	case s.sequential:
		mode = "-sequential"
		allowed = sequentialFlags
	case strings.Contains(s.languages, "celery"):
		allowed = celeryFlags
	case slices.Contains(strings.Fields(overviewOwnFlags), name):
		return fmt.Errorf("-%s needs -overview", name)
	case s.languages == "":
		return nil
	}

	if !slices.Contains(strings.Fields(allowed), name) {
		return fmt.Errorf("-%s does not go with %s; these flags do: %s", name, mode, allowed)
	}
	return nil
}

// checkOverview refuses a duration or a system that the overview cannot use.
func (s *settings) checkOverview() error {
	if s.duration <= 0 {
		return errors.New("-duration must be above zero")
	}

	for name := range strings.SplitSeq(s.systems, ",") {
		if !slices.Contains(strings.Split(overviewSystems, ","), name) {
			return fmt.Errorf("-systems: the overview has no system %q; it has %s", name, overviewSystems)
		}
	}
	return nil
}

func names[T fmt.Stringer](all []T) (list []string) {
	for _, one := range all {
		list = append(list, one.String())
	}
	return list
}

// choose returns the systems or jobs that a flag names.
func choose[T fmt.Stringer](flagName, text string, all []T) (chosen []T, _ error) {
	for name := range strings.SplitSeq(text, ",") {
		i := slices.Index(names(all), name)
		if i < 0 {
			return nil, fmt.Errorf("%s: %q is none of %s", flagName, name, strings.Join(names(all), ", "))
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

// run lets the systems do the jobs in turn, and prints the tables.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) (err error) {
	var s settings
	if err := s.parse(args, stderr); err != nil {
		return err
	}

	chosen, err := choose("-systems", s.systems, kinds)
	if err != nil {
		return err
	}

	chosen, missing := present(chosen)
	for _, text := range missing {
		fmt.Fprintln(stderr, text)
	}

	if len(chosen) == 0 {
		return errors.New("this machine can run none of the systems that -systems names")
	}

	jobs, err := choose("-jobs", s.jobs, allJobs)
	if err != nil {
		return err
	}

	dir, err := os.MkdirTemp(s.scratch, "waxwing-peers-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	if s.binary == "" {
		s.binary = filepath.Join(dir, "waxwing")
		if err := build(ctx, s.binary); err != nil {
			return err
		}
	}

	if s.overview {
		defer fmt.Fprintln(stdout, strings.Join(missing, "\n"))
		return s.compareOverview(ctx, dir, chosen, stdout, stderr)
	}
	if s.cost {
		return s.compareCosts(ctx, dir, stdout, stderr)
	}
	if s.sequential {
		return s.compareSequential(ctx, dir, stdout, stderr)
	}
	if s.languages != "" {
		return s.compareLibraries(ctx, dir, stdout, stderr)
	}

	// All systems must do the same jobs, so one with Kafka's protocol removes the group jobs for all.
	if slices.ContainsFunc(chosen, func(k kind) bool { return k.kafka }) && slices.ContainsFunc(jobs, job.shares) {
		jobs = slices.DeleteFunc(jobs, job.shares)
		missing = append(missing, fmt.Sprint("jobs with members are LEFT OUT: ", errKafkaGroups))
	}

	if len(jobs) == 0 {
		return fmt.Errorf("-jobs names only jobs with members: %w", errKafkaGroups)
	}

	results, err := s.compare(ctx, dir, chosen, jobs, stderr)
	if err != nil {
		return err
	}
	defer fmt.Fprintln(stdout, strings.Join(missing, "\n")) // below the tables, say what they leave out
	return write(stdout, results)
}

// compare returns the results by system and job.
func (s *settings) compare(ctx context.Context, dir string, chosen []kind, jobs []job, log io.Writer) (
	[][]*bench.Result, error) {
	results := make([][]*bench.Result, len(chosen))
	all := s.contenders(dir, chosen)
	for _, c := range all {
		defer c.stop()

		err := c.warmUp(log, func() error { return c.doAll(ctx, jobs) })
		if err != nil {
			return nil, err
		}
	}

	// The systems take turns at each job, so that other load on the machine affects them alike.
	for round := range s.rounds {
		for n, j := range jobs {
			for i, c := range all {
				fmt.Fprintf(log, "round %d of %d: %s on %s\n", round+1, s.rounds, j.name, c.name)
				r, err := c.do(ctx, j)
				if err != nil {
					return nil, err
				}

				if round == 0 {
					results[i] = append(results[i], r)
				} else {
					results[i][n].Runs = append(results[i][n].Runs, r.Runs...)
				}
			}
		}
	}

	return results, nil
}

// write prints each result, and then compares the main figures of the first system with those of each other one.
func write(w io.Writer, results [][]*bench.Result) error {
	for _, r := range slices.Concat(results...) {
		if err := r.WriteTable(w); err != nil {
			return err
		}
		fmt.Fprintln(w)
	}

	for _, other := range results[1:] {
		figures := slices.DeleteFunc(bench.Compare(results[0], other), func(c bench.Comparison) bool {
			return c.Unit != "messages/s" &&
				!slices.Contains([]string{"server CPU", "deliver p50", "deliver p99", "time over ideal"}, c.Figure)
		})
		if err := bench.WriteComparison(w, results[0], other, figures); err != nil {
			return err
		}
		fmt.Fprintln(w)
	}

	return nil
}

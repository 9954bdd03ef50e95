// Command peers runs scenarios of package bench against Waxwing and against other brokers, in turn, on this machine,
// and compares the results. All use mutual TLS, and each result says how durable an acknowledgement is. It is a module
// of its own, so that no other broker's client becomes a dependency of Waxwing.
//
//	go run . -rounds 5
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
	"github.com/waxwing-mq/waxwing/internal/launch"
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
	rounds  int
	records uint64
	slow    uint64
	steady  time.Duration
	delay   time.Duration
	size    int
	systems string
	jobs    string
	scratch string
	binary  string
}

func (s *settings) parse(args []string, stderr io.Writer) error {
	f := flag.NewFlagSet("peers", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.IntVar(&s.rounds, "rounds", 3, "how often each system does each job; the tables have medians")
	f.Uint64Var(&s.records, "records", 500_000, "records of a pipelined job, all connections together")
	f.Uint64Var(&s.slow, "slow", 2_000, "records of each publisher that sends one at a time")
	f.Var((*units.Duration)(&s.delay), "delay", "add this round trip between the nodes, such as 10ms")
	s.steady, s.size = 5*time.Second, 256
	f.Var((*units.Duration)(&s.steady), "steady", "how long 1,000 records a second are published and read, or jobs last")
	f.Var((*units.Size)(&s.size), "size", "bytes of a record's body, at least 40; random")
	f.StringVar(&s.systems, "systems", "waxwing-3,nats-3",
		"which of "+strings.Join(names(kinds), ", ")+"; separated by commas")
	f.StringVar(&s.jobs, "jobs", strings.Join(names(allJobs), ","), "which jobs")
	f.StringVar(&s.scratch, "scratch", os.TempDir(), "folder for the data of all servers; its disk is measured")
	f.StringVar(&s.binary, "waxwing", "", "waxwing binary; \"\" = built from this checkout")
	if err := f.Parse(args); err != nil {
		return err
	}
	if s.rounds < 1 || s.records < 8 || s.slow < 1 || f.NArg() > 0 {
		return errors.New("-rounds and -slow are at least 1, -records at least 8; there are no arguments besides flags")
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
	results := make([][]*bench.Result, len(chosen)) // by system and job
	for round := range s.rounds {
		for n, j := range jobs {
			for i, k := range chosen {
				fmt.Fprintf(stderr, "round %d of %d: %s on %s\n", round+1, s.rounds, j.name, k.name)
				r, err := s.once(ctx, dir, k, j)
				if err != nil {
					return fmt.Errorf("%s on %s: %w", j.name, k.name, err)
				}
				if round == 0 {
					results[i] = append(results[i], r)
				} else {
					results[i][n].Runs = append(results[i][n].Runs, r.Runs...)
				}
			}
		}
	}
	defer fmt.Fprintln(stdout, strings.Join(missing, "\n"))
	return write(stdout, results)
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

// once runs a job on fresh servers, which are gone afterwards: no system pays for another's data or background work.
func (s *settings) once(ctx context.Context, dir string, k kind, j job) (_ *bench.Result, err error) {
	at, err := os.MkdirTemp(dir, k.name+"-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(at)) }()
	var running servers
	defer running.stop()
	if err := running.prepare(at, k.nodes); err != nil {
		return nil, err
	}
	var notes []string
	if s.delay > 0 {
		if k.nodes == 1 {
			return nil, errors.New("-delay is between nodes, and this system has only one")
		}
		stop, err := launch.Delay(s.delay).Separate(running.nodes)
		defer stop()
		if err != nil {
			return nil, err
		}
		notes = append(notes, fmt.Sprintf("the nodes have an added round trip of %v", s.delay))
	}
	starting, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	sys, err := k.start(starting, s, &running)
	if err != nil {
		return nil, err
	}
	r, err := bench.Run(ctx, &bench.Target{Name: k.name, Client: sys.client, Other: sys.other, Nodes: running.measured(),
		Own: true, SameMachine: true, Notes: notes}, j.options(s, k))
	if err = cmp.Or(err, context.Cause(ctx)); err != nil {
		return nil, err
	}
	if r.Conditions.Durability = k.durability; j.scenario != bench.Jobs { // that has a row for each mix
		r.Runs[0].Rows[0].Name = j.name
	}
	if sys.other != nil {
		state, err := running.handshake(ctx)
		if err != nil {
			return nil, err
		}
		r.Conditions.Broker = sys.version
		r.Conditions.SetTLS(state)
	}
	return r, nil
}

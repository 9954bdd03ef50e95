package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/bench/tlsbench"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// newBenchAllCommand returns `waxwing bench all`. Its flags fill base, from which bench.Plan derives the options of
// each scenario.
func newBenchAllCommand(a *cli.App) *cobra.Command {
	base := bench.Defaults(bench.Handshake)
	base.Duration = 3 * time.Second
	base.Warmup = 500 * time.Millisecond
	base.Runs = reportRuns
	base.Conns = bench.Defaults(bench.Connections).Conns

	var f runFlags
	var only []string

	c := &cobra.Command{Use: "all --report PATH",
		Short: "Run all scenarios except jobs and compression, and write a report", Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			if f.report == "" {
				return cli.UsageError("bench all needs a place for its report; add --report report.html")
			}
			return runAll(c.Context(), a, &f, base, only)
		}}

	f.addCommon(c.Flags())
	flags := c.Flags()
	flags.Var((*units.Duration)(&base.Duration), "duration", "duration of each measurement")
	flags.Var((*units.Duration)(&base.Warmup), "warmup", "warm-up time before each measurement")
	flags.IntVar(&base.Runs, "runs", base.Runs, "number of runs per scenario")
	flags.Uint64Var(&base.Seed, "seed", base.Seed, "seed for payloads and sizes")
	flags.Uint64Var(&base.Messages, "msgs", 0,
		"retained records for sub and group (default: 200000, or 128 MiB if that is less)")
	flags.IntVar(&base.Conns, "conns", base.Conns, "number of connections in the scenario 'connections'")
	f.addKeyExchanges(flags)
	flags.StringSliceVar(&only, "only", nil, "run only these scenarios (default: all)")
	return c
}

// plan lists the measurements of a report. If only is not empty, it selects scenarios by name.
func plan(base bench.Options, nodes int, only []string) ([]bench.Options, error) {
	plan := bench.Plan(base, nodes)
	if len(only) == 0 {
		return plan, nil
	}

	known := map[string]bool{}
	for _, o := range plan {
		known[string(o.Scenario)] = true
	}

	for _, s := range only {
		if !known[s] {
			return nil, cli.UsageError("--only %s: with these brokers, choose from the scenarios %s",
				s, strings.Join(slices.Sorted(maps.Keys(known)), ", "))
		}
	}

	return slices.DeleteFunc(plan, func(o bench.Options) bool { return !slices.Contains(only, string(o.Scenario)) }),
		nil
}

// runAll measures everything on one set of brokers. After an error or ^C it still writes the results so far.
func runAll(ctx context.Context, a *cli.App, f *runFlags, base bench.Options, only []string) (err error) {
	if base.Kex, err = parseAll("--kex", f.kex, tlsbench.ParseKex); err != nil {
		return err
	}
	if err := base.Check(); err != nil {
		return cli.UsageError("%w", err)
	}

	// Catch a mistake in --only before any broker starts. The real plan needs the number of nodes, and follows below.
	if _, err := plan(base, 3, only); err != nil {
		return err
	}

	files, err := prepareReport(f.report)
	if err != nil {
		return err
	}

	target, stop, err := openTarget(ctx, a, f, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()

	base.Progress, base.Prompt = progress(a), func(text string) { a.Infof("%s", text) }
	plan, err := plan(base, len(target.Nodes), only)
	if err != nil {
		return err
	}

	report := make(bench.Report, len(plan))
	for i, o := range plan {
		report[i].Options = o
	}

	err = runEach(ctx, a, target, report)
	err = errors.Join(err, files.write(a, report))
	if err == nil && ctx.Err() != nil {
		err = &cli.ExitError{Code: cli.ExitInterrupt, Err: nil}
	}
	return err
}

// runEach fills in the outcomes of a report. It goes on after a scenario has failed, and returns all failures.
func runEach(ctx context.Context, a *cli.App, target *bench.Target, report bench.Report) error {
	var failures []error
	for i := range report {
		if ctx.Err() != nil {
			break
		}

		outcome := &report[i]
		a.Infof("%d of %d: %s", i+1, len(report), outcome.Title())
		*outcome = measure(ctx, a, target, outcome.Options)
		if outcome.Err != nil && !errors.Is(outcome.Err, bench.ErrNoResult) {
			failures = append(failures, fmt.Errorf("%s: %w", outcome.Title(), outcome.Err))
		}

		// All scenarios begin in the same way, so the others would only wait for the same timeout.
		if !outcome.Began() {
			break
		}
	}
	return errors.Join(failures...)
}

package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/tlsbench"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// newBenchAllCommand returns `waxwing bench all`. Its flags fill base, from which bench.Plan derives the options of
// each scenario.
func newBenchAllCommand(a *cli.App) *cobra.Command {
	base := bench.Defaults(bench.Handshake)
	base.Duration = 3 * time.Second
	base.Warmup = 500 * time.Millisecond
	base.Runs = 3
	base.Conns = bench.Defaults(bench.Connections).Conns

	var f runFlags
	var report string
	var only []string

	c := &cobra.Command{Use: "all --report DIR",
		Short: "Run all scenarios and write a report with plots and raw results", Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			if report == "" {
				return cli.UsageError("bench all: --report DIR is required")
			}
			return runAll(c.Context(), a, &f, base, report, only)
		}}

	f.addTarget(c.Flags())
	flags := c.Flags()
	flags.StringVar(&report, "report", "", "folder for report.html and raw.json, created if it is missing")
	flags.Var((*units.Duration)(&base.Duration), "duration", "length of each measurement")
	flags.Var((*units.Duration)(&base.Warmup), "warmup", "length of the warm-up before each measurement")
	flags.IntVar(&base.Runs, "runs", base.Runs, "number of runs of each scenario")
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
			return nil, cli.UsageError("--only %s: a report of %d nodes has %s", s, nodes,
				strings.Join(slices.Sorted(maps.Keys(known)), ", "))
		}
	}

	return slices.DeleteFunc(plan, func(o bench.Options) bool { return !slices.Contains(only, string(o.Scenario)) }),
		nil
}

// runAll measures everything on one set of brokers. After an error or ^C it still writes the results so far.
func runAll(ctx context.Context, a *cli.App, f *runFlags, base bench.Options, report string,
	only []string) (err error) {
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
	if err := safefile.MkdirAll(report, 0o755); err != nil {
		return cli.UsageError("--report: %w", err)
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

	var results []*bench.Result
	for i, o := range plan {
		if ctx.Err() != nil {
			break
		}

		a.Infof("%d of %d: %s, %d B", i+1, len(plan), o.Scenario, o.Size)
		r, runErr := bench.Run(ctx, target, o)
		if r != nil && len(r.Runs) > 0 {
			results = append(results, r)
		}
		if runErr != nil && ctx.Err() == nil {
			err = fmt.Errorf("%s: %w", o.Scenario, runErr)
			break
		}
	}

	if len(results) > 0 {
		writeErr := bench.WriteReport(report, results)
		if writeErr != nil {
			return errors.Join(err, writeErr)
		}
		a.Infof("wrote %s and %s", filepath.Join(report, bench.ReportPage), filepath.Join(report, bench.ReportRaw))
	}

	if err == nil && ctx.Err() != nil {
		err = &cli.ExitError{Code: cli.ExitInterrupt, Err: nil}
	}
	return err
}

// resultBytesMax limits a file of results.
const resultBytesMax = 256 << 20

func newBenchCompareCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "compare A.json B.json",
		Short: "Compare two results from -o json, or the raw.json files of two reports",
		Args:  cli.Args(cobra.ExactArgs(2)),
		RunE: func(_ *cobra.Command, args []string) error {
			var both [2][]*bench.Result
			for i, file := range args {
				text, err := cli.ReadBounded(file, resultBytesMax)
				if err == nil {
					both[i], err = bench.ParseResults(file, text)
				}
				if err != nil {
					return cli.UsageError("%w", err)
				}
			}

			figures := bench.Compare(both[0], both[1])
			if len(figures) == 0 {
				return cli.UsageError("%s and %s have no scenario with the same payload size in common", args[0],
					args[1])
			}
			if a.Flags.Output == "json" {
				return a.PrintJSON(figures)
			}
			return bench.WriteComparison(a.Stdout, both[0], both[1], figures)
		}}
}

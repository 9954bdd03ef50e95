package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tlsbench"
	"github.com/waxwing-mq/waxwing/internal/units"
)

func newBenchAllCommand(a *cli.App) *cobra.Command {
	base := bench.Defaults(bench.Handshake)
	base.Duration, base.Warmup, base.Runs, base.Conns = 3*time.Second, 500*time.Millisecond, 3,
		bench.Defaults(bench.Connections).Conns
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

	f.target(c.Flags())
	p := c.Flags()
	p.StringVar(&report, "report", "", "folder for report.html and raw.json, created if it is missing")
	p.Var((*units.Duration)(&base.Duration), "duration", "length of each measurement")
	p.Var((*units.Duration)(&base.Warmup), "warmup", "length of the warm-up before each measurement")
	p.IntVar(&base.Runs, "runs", base.Runs, "number of runs of each scenario")
	p.Uint64Var(&base.Seed, "seed", base.Seed, "seed for payloads and sizes")
	p.Uint64Var(&base.Messages, "msgs", 0,
		"retained records for sub and group (default: 200000, or 128 MiB if that is less)")
	p.IntVar(&base.Conns, "conns", base.Conns, "number of connections in the scenario 'connections'")
	f.keyExchanges(p)
	p.StringSliceVar(&only, "only", nil, "run only these scenarios (default: all)")
	return c
}

// plan lists what a report measures. only selects scenarios; empty = all.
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
	if _, err := plan(base, 3, only); err != nil { // before any broker starts
		return err
	}
	if err := os.MkdirAll(report, 0o755); err != nil {
		return cli.UsageError("--report: %w", err)
	}

	t, stop, err := openTarget(ctx, a, f, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()

	base.Progress, base.Prompt = progress(a), func(text string) { a.Infof("%s", text) }
	plan, err := plan(base, len(t.Nodes), only)
	if err != nil {
		return err
	}

	var results []*bench.Result
	for i, o := range plan {
		if ctx.Err() != nil {
			break
		}

		a.Infof("%d of %d: %s, %d B", i+1, len(plan), o.Scenario, o.Size)
		r, runErr := bench.Run(ctx, t, o)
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
		RunE: func(_ *cobra.Command, list []string) error {
			var both [2][]*bench.Result
			for i, file := range list {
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
				return cli.UsageError("%s and %s have no scenario with the same payload size in common", list[0],
					list[1])
			}
			if a.Flags.Output == "json" {
				return a.PrintJSON(figures)
			}
			return bench.WriteComparison(a.Stdout, both[0], both[1], figures)
		}}
}

package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/examples/billing/collect"
	"github.com/waxwing-mq/waxwing/examples/orders/publish"
)

// NewDemoCommand returns `waxwing demo`.
func NewDemoCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "demo",
		Short: "Show the main features, step by step, on a real broker",
		Long: `Demonstrate the main features in a temporary directory. The demo creates a CA and certificates,
starts a broker, publishes and reads records, shows that unauthorized clients are rejected, resumes
a TLS session, kills the broker, and verifies that no acknowledged record was lost. The exit code is
0 only if every step succeeds.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error { return RunDemo(c.Context(), a, nil) },
	}
}

// demoTimeout limits the whole demo.
const demoTimeout = 5 * time.Minute

// Faults lets a test prove that the demo's checks can fail. It maps the name of a step to a function that breaks
// something just before that step's check.
type Faults map[string]func(*Demo)

// RunDemo runs the steps in a temporary folder.
func RunDemo(ctx context.Context, a *cli.App, faults Faults) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, demoTimeout,
		errors.New("the demo took longer than "+demoTimeout.String()))
	defer cancel()

	cli.SetUmask()
	dir, err := os.MkdirTemp("", "waxwing-demo-")
	if err != nil {
		return err
	}

	d := &Demo{a: a, faults: faults}
	defer func() {
		d.stopBroker()
		err = errors.Join(err, os.RemoveAll(dir))
	}()

	start := time.Now()
	if d.Site, err = launch.NewSite(dir, demoTrustDomain); err != nil {
		return err
	}

	for i, s := range Steps {
		fmt.Fprintf(a.Stdout, "\n%d. %s\n", i+1, s.Title)
		if err := s.run(d, ctx); err != nil {
			return fmt.Errorf("step %d (%s) failed: %w", i+1, s.Name, err)
		}
	}
	return d.summary(time.Since(start))
}

// summary prints the table at the end.
func (d *Demo) summary(took time.Duration) error {
	fmt.Fprintf(d.a.Stdout, "\nThe demo showed, in %.1f s:\n", took.Seconds())
	for _, r := range d.summaryRows {
		fmt.Fprintf(d.a.Stdout, "  %-34s %s\n", r[0], r[1])
	}
	_, err := fmt.Fprintf(d.a.Stdout, "\nEvery step was checked. Next: waxwing dev\n")
	return err
}

// tell prints a line of explanation.
func (d *Demo) tell(format string, values ...any) {
	fmt.Fprintf(d.a.Stdout, "   "+format+"\n", values...)
}

// addToSummary adds a line to the table at the end.
func (d *Demo) addToSummary(what, format string, values ...any) {
	d.summaryRows = append(d.summaryRows, [2]string{what, fmt.Sprintf(format, values...)})
}

// injectFault runs the injected fault of a step, if a test has set one.
func (d *Demo) injectFault(step string) {
	if f := d.faults[step]; f != nil {
		f(d)
	}
}

// Hidden commands that run the example services in their own processes.
const (
	ordersCommand  = "demo-orders"
	billingCommand = "demo-billing"
)

// NewDemoServiceCommands returns the commands of the example services. They parse their own flags and print a report.
func NewDemoServiceCommands(a *cli.App) []*cobra.Command {
	service := func(name string, run func(ctx context.Context, args []string) (any, error)) *cobra.Command {
		return &cobra.Command{Use: name, Hidden: true, DisableFlagParsing: true,
			RunE: func(c *cobra.Command, args []string) error {
				report, err := run(c.Context(), args)
				return errors.Join(err, json.NewEncoder(a.Stdout).Encode(report))
			}}
	}

	orders := service(ordersCommand, func(ctx context.Context, args []string) (any, error) {
		cfg, err := publish.ParseConfig(args, a.Env)
		if err != nil {
			return nil, err
		}
		return publish.Run(ctx, cfg)
	})

	billing := service(billingCommand, func(ctx context.Context, args []string) (any, error) {
		cfg, err := collect.ParseConfig(args, a.Env)
		if err != nil {
			return nil, err
		}
		return collect.Run(ctx, cfg)
	})
	return []*cobra.Command{orders, billing}
}

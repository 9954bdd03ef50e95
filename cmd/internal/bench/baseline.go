package bench

import (
	"context"
	"net"
	"os"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/dev"
	"github.com/waxwing-mq/waxwing/internal/launch"
	"github.com/waxwing-mq/waxwing/internal/tlsbench"
)

// baselineCommand is the hidden command that runs a plain crypto/tls server in its own process.
const baselineCommand = "bench-baseline"

// baselineMemoryBytes is the size at which that server collects garbage.
const baselineMemoryBytes = 32 << 20

func NewBaselineCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: baselineCommand + " CERT KEY CA", Hidden: true, Args: cli.Args(cobra.ExactArgs(3)),
		RunE: func(c *cobra.Command, list []string) error {
			debug.SetGCPercent(-1) // its heap is so small that it would collect far more often than a broker
			debug.SetMemoryLimit(baselineMemoryBytes)
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				return err
			}
			if err := launch.Announce(launch.Ready{PID: os.Getpid(), Client: l.Addr().String()}, a.Env); err != nil {
				return err
			}
			return tlsbench.ServeBaseline(c.Context(), l, list[0], list[1], list[2])
		}}
}

// startBaseline starts the plain TLS server with the certificate of a broker.
func startBaseline(a *cli.App, files *dev.Files, node string) func(context.Context) (string,
	func(context.Context) (bench.Usage, error), func() error, error) {
	return func(ctx context.Context) (string, func(context.Context) (bench.Usage, error), func() error, error) {
		own := files.Brokers[node]
		p, err := launch.Start(ctx, launch.Options{Args: []string{baselineCommand, own.Cert, own.Key, files.Roots},
			OwnGroup: true})
		if err != nil {
			return "", nil, nil, err
		}
		usage := func(context.Context) (bench.Usage, error) { return bench.ProcessUsage(p.PID()) }
		return p.Ready.Client, usage, func() error { p.Kill(); return nil }, nil
	}
}

package bench

import (
	"context"
	"net"
	"os"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/bench/tlsbench"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/dev"
)

// baselineCommand is the hidden command that runs a plain crypto/tls server in its own process.
const baselineCommand = "bench-baseline"

// baselineMemoryBytes is the size at which that server collects garbage.
const baselineMemoryBytes = 32 << 20

// NewBaselineCommand returns the hidden command for the plain TLS server with which handshakes are compared.
func NewBaselineCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: baselineCommand + " CERT KEY CA", Hidden: true, Args: cli.Args(cobra.ExactArgs(3)),
		RunE: func(c *cobra.Command, args []string) error {
			// This server's heap is so small that it would collect garbage far more often than a broker does. That would distort
			// the comparison, so it collects at a fixed size instead.
			debug.SetGCPercent(-1)
			debug.SetMemoryLimit(baselineMemoryBytes)

			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				return err
			}
			if err := launch.Announce(launch.Ready{PID: os.Getpid(), Client: l.Addr().String()}, a.Env); err != nil {
				return err
			}
			return tlsbench.ServeBaseline(c.Context(), l, args[0], args[1], args[2])
		}}
}

// startBaseline returns a function that starts the plain TLS server with the certificate of a broker. That function
// returns the server's address, a function that measures its CPU and memory, and one that stops it.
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

package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/launch"
)

// probeTimeMax is how long a probe publishes at most.
const probeTimeMax = time.Hour

// startProbe runs bench pub in its own process and returns once it measures. stop interrupts it and returns its result.
func startProbe(ctx context.Context, f *runFlags, o client.Options, every time.Duration) (
	stop func(context.Context) (*bench.Result, error), err error) {
	args := []string{"bench", "pub", "-q", "-o", "json", "--cert", o.CertFile, "--key", o.KeyFile, "--ca", o.CAFile,
		"--rate", fmt.Sprint(float64(time.Second) / float64(every)), "--duration", probeTimeMax.String(), "--warmup",
		"500ms"}
	for _, s := range o.Servers {
		args = append(args, "-s", s)
	}

	if slices.Contains(f.delayOn, "clients") {
		args = append(args, "--delay", f.delay.String())
	}

	var out bytes.Buffer
	p, err := launch.Start(ctx, launch.Options{Args: args, Stdout: &out, OwnGroup: true})
	if err != nil {
		return nil, fmt.Errorf("run the probe: %w", err)
	}

	return func(ctx context.Context) (*bench.Result, error) {
		ended := p.Stop(ctx) // the exit code is that of an interrupt
		var r bench.Result
		if err := json.Unmarshal(out.Bytes(), &r); err != nil {
			return nil, fmt.Errorf("run the probe: %w: %s", errors.Join(ended, err), p.Log())
		}
		return &r, nil
	}, nil
}

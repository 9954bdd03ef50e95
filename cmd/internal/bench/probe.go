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
	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
)

// probeTimeMax is how long a probe publishes at most.
const probeTimeMax = time.Hour

// startProbe starts a probe: `bench pub` in a process of its own, which publishes one record per interval. It returns
// once the probe is measuring. stop interrupts the probe and returns its result.
func startProbe(ctx context.Context, f *runFlags, o client.Options, interval time.Duration) (
	stop func(context.Context) (*bench.Result, error), err error) {
	args := []string{"bench", "pub", "-q", "-o", "json", "--cert", o.CertFile, "--key", o.KeyFile, "--ca", o.CAFile,
		"--rate", fmt.Sprint(float64(time.Second) / float64(interval)), "--duration", probeTimeMax.String(), "--warmup",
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
		// An interrupted benchmark exits with an error code, so that error matters only if there is no result.
		ended := p.Stop(ctx)
		var r bench.Result
		if err := json.Unmarshal(out.Bytes(), &r); err != nil {
			return nil, fmt.Errorf("run the probe: %w: %s", errors.Join(ended, err), p.Log())
		}
		return &r, nil
	}, nil
}

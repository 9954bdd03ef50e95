package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
)

// Compression runs Pub for each Content, without and with compression, and compares the two.
const Compression Scenario = "compression"

// runCompression measures one row for each content.
func runCompression(ctx context.Context, j *job, interrupted context.Context) (*RunResult, error) {
	result := &RunResult{}
	for _, content := range contents {
		var plain, compressed spreadRow

		// Each run inherits background work from the one before, so each mode goes first once.
		for _, mode := range []*spreadRow{&plain, &compressed, &compressed, &plain} {
			o := *j.o
			o.Scenario = Pub
			o.Payload = content
			o.DisableCompression = mode == &plain
			run, bytes, err := runCounted(ctx, interrupted, *j.target, &o)
			if err = errors.Join(err, context.Cause(interrupted)); err != nil { // half a run is not compared
				return nil, fmt.Errorf("%s: %w", content, err)
			}

			result.Verified.add(run.Verified)
			mode.add(Figure{"bytes sent", "B/message", float64(bytes) / float64(run.Verified.Expected)})
			for _, name := range []string{"client CPU", "server CPU", "publish rate"} {
				if f, ok := run.Rows[0].Get(name); ok {
					mode.add(f)
				}
			}
		}

		result.Rows = append(result.Rows, Row{Name: string(content), Figures: compareModes(&plain, &compressed)})
	}

	return result, nil
}

// compareModes returns, for each figure, its mean in both modes and their ratio.
func compareModes(plain, compressed *spreadRow) (figures []Figure) {
	for _, p := range plain.spreads {
		if c := compressed.find(p.Name); c != nil && p.Median > 0 { // the median of two values is their mean
			figures = append(figures, Figure{p.Name + ", uncompressed", p.Unit, p.Median},
				Figure{p.Name + ", compressed", p.Unit, c.Median},
				Figure{p.Name + ", compressed/uncompressed", "ratio", c.Median / p.Median})
		}
	}
	return figures
}

// runCounted runs a flow on topics of its own, and counts the bytes that its clients send.
func runCounted(ctx, interrupted context.Context, t Target, o *Options) (*RunResult, int64, error) {
	var sent atomic.Int64
	dial := t.Client.Dialer
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}

	t.Client.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &sendCounter{c, &sent}, nil
	}

	j, err := newJob(ctx, interrupted, &t, o)
	if err != nil {
		return nil, 0, err
	}

	run, err := runFlow(ctx, j, interrupted)
	return run, sent.Load(), errors.Join(err, j.close(ctx))
}

type sendCounter struct {
	net.Conn
	sent *atomic.Int64
}

func (c *sendCounter) Write(b []byte) (int, error) {
	c.sent.Add(int64(len(b)))
	return c.Conn.Write(b)
}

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
		row := Row{Name: string(content)}
		var rate, sent [2]float64
		for i, mode := range []string{"uncompressed", "compressed"} {
			o := *j.o
			o.Scenario, o.Payload, o.DisableCompression = Pub, content, i == 0
			run, bytes, err := runCounted(ctx, interrupted, *j.target, &o)
			if err = errors.Join(err, context.Cause(interrupted)); err != nil { // half a run is not compared
				return nil, fmt.Errorf("%s, %s: %w", content, mode, err)
			}
			result.Verified.add(run.Verified)
			for _, name := range []string{"publish rate", "client CPU", "server CPU"} {
				if f, ok := run.Rows[0].Get(name); ok {
					row.Figures = append(row.Figures, Figure{name + ", " + mode, f.Unit, f.Value})
				}
			}
			published, _ := run.Rows[0].Get("publish rate")
			rate[i], sent[i] = published.Value, float64(bytes)/float64(run.Verified.Expected)
		}
		row.Figures = append(row.Figures, Figure{"bytes sent, uncompressed/compressed", "ratio", sent[0] / sent[1]},
			Figure{"rate, compressed/uncompressed", "ratio", rate[1] / rate[0]})
		result.Rows = append(result.Rows, row)
	}
	return result, nil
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

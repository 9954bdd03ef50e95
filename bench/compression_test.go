package bench_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestCompression: every record comes back, text shrinks but by no more than 5:1, and random bytes do not.
func TestCompression(t *testing.T) {
	suite.Need(t, suite.Check)
	n := brokertest.Start(t, brokertest.Options{})
	f := n.PKI.ClientFiles("bench")
	target := &bench.Target{Name: "a node", Client: client.Options{Servers: []string{n.Addr}, CertFile: f.Cert,
		KeyFile: f.Key, CAFile: f.CA}}
	o := bench.Defaults(bench.Compression)

	// each record alone is large enough to be compressed
	o.Messages = 32
	o.Size = 8 << 10
	o.Warmup = 0
	r, err := bench.Run(t.Context(), target, o)
	if err != nil {
		t.Fatal(err)
	}

	for i, want := range [][2]float64{{2, 5}, {2, 5}, {0.95, 1.05}} {
		row := r.Runs[0].Rows[i]
		if f, _ := row.Get("bytes sent, compressed/uncompressed"); 1/f.Value < want[0] || 1/f.Value > want[1] {
			t.Errorf("%s shrinks %.2f:1", row.Name, 1/f.Value)
		}
	}
}

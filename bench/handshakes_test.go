package bench_test

import (
	"context"
	"math"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/bench/tlsbench"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// handshakesOf reads the handshakes that a broker has counted.
func handshakesOf(registry *prometheus.Registry) func(context.Context) (full, resumed uint64, err error) {
	return func(context.Context) (full, resumed uint64, err error) {
		families, err := registry.Gather()
		for _, f := range families {
			for _, m := range f.GetMetric() {
				if f.GetName() != "waxwing_handshakes_total" {
					continue
				}
				n := uint64(m.GetCounter().GetValue())
				if m.GetLabel()[0].GetValue() == "full" {
					full = n
				} else {
					resumed = n
				}
			}
		}

		return full, resumed, err
	}
}

// TestHandshakeShares counts handshakes at both ends. Without reuse none is resumed, with tickets all are, and over one
// connection there are none. The baseline server agrees.
func TestHandshakeShares(t *testing.T) {
	suite.Need(t, suite.Full)
	limits := node.DefaultLimits()
	limits.HandshakesPerSecond, limits.ConnectsPerSecond = 1_000_000, 1_000_000
	n := brokertest.Start(t, brokertest.Options{Limits: limits})
	f, own := n.PKI.ClientFiles("bench"), n.PKI.Save("n1", n.PKI.Broker("n1"))
	target := &bench.Target{Name: "a node", OneProcess: true, SameMachine: true, Client: client.Options{
		Servers: []string{n.Addr}, CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA, DialTimeout: time.Minute}}
	target.ClientDelay = 10 * time.Millisecond
	target.Nodes = []bench.Node{{ID: "n1", Usage: func(context.Context) (bench.Usage, error) {
		return bench.Usage{},
			nil
	}, Handshakes: handshakesOf(n.Registry)}}

	target.StartBaseline = func(context.Context) (string, func(context.Context) (bench.Usage, error), func() error,
		error) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		ctx, cancel := context.WithCancel(context.Background())
		var serving sync.WaitGroup
		serving.Go(func() {
			if err := tlsbench.ServeBaseline(ctx, l, own.Cert, own.Key, own.CA); err != nil {
				t.Error(err)
			}
		})
		return l.Addr().String(), target.Nodes[0].Usage, func() error { cancel(); serving.Wait(); return nil }, err
	}

	o := bench.Defaults(bench.Handshake)
	o.Messages = 50
	o.Warmup = 0
	o.Conns = 2
	o.Kex = suite.Pick([]tlsbench.Kex{tlsbench.PQ}, []tlsbench.Kex{tlsbench.PQ, tlsbench.X25519, tlsbench.P256},
		[]tlsbench.Kex{tlsbench.PQ, tlsbench.X25519, tlsbench.P256})
	r, err := bench.Run(t.Context(), target, o)
	if err != nil {
		t.Fatal(err)
	}

	if want := map[int]string{1: "X25519MLKEM768", 3: "X25519MLKEM768 and X25519 and CurveP256"}[len(
		o.Kex)]; r.Conditions.Group != want {
		t.Errorf("the head names the groups %q, want %q", r.Conditions.Group, want)
	}

	rows := map[string]bench.Row{}
	for _, row := range r.Runs[0].Rows {
		rows[row.Name] = row
	}

	if len(rows) != len(o.Kex)*8 {
		t.Fatalf("%d rows: %+v", len(rows), rows)
	}

	for name, row := range rows {
		get := func(figure string) float64 {
			f, ok := row.Get(figure)
			if !ok {
				t.Errorf("%s: no figure %q in %+v", name, figure, row.Figures)
			}
			return f.Value
		}
		if strings.HasPrefix(name, "key exchange") {
			if get("handshakes") != 50 || get("latency p50") <= 0 {
				t.Errorf("%+v", row)
			}
			continue
		}

		if got, want := get("round trips"), get("latency p50")/10; math.Abs(got-want) > want/1000 {
			t.Errorf("%s: %v round trips, want %v", name, got, want)
		}

		var what, kex, reuse string
		if f := strings.Fields(name); len(f) == 4 {
			what = "bare TLS"
			kex = f[2]
			reuse = f[3]
		} else {
			what = f[0]
			kex = f[1]
			reuse = f[2]
		}

		want := map[string]float64{"none": 0, "ticket": 1}[reuse]
		switch {
		case reuse == "conn":
			if get("handshakes") != 0 || get("published") != 50 {
				t.Errorf("%+v", row)
			}
			continue
		case get("handshakes") != 50 || get("share resumed, client") != want:
			t.Errorf("%s %s: %+v, want share %v", kex, what, row.Figures, want)
		}

		if what == "bare TLS" {
			broker := rows["connect "+kex+" "+reuse]
			if sent, _ := broker.Get("bytes sent"); get("bytes sent") >= sent.Value {
				t.Errorf("%s is no floor: %v bytes sent, to a broker %v", name, get("bytes sent"), sent.Value)
			}
			continue
		}

		if get("share resumed, WELCOME") != want || get("share resumed, metrics") != want ||
			get("full, metrics") != 50*(1-want) || get("resumed, metrics") != 50*want {
			t.Errorf("%s: %+v, want share %v", name, row.Figures, want)
		}

		// size of the ML-KEM-768 key alone
		if sent, received := get("bytes sent"), get("bytes received"); sent < 500 || received < 500 || kex == "pq" &&
			sent < 1184 {
			t.Errorf("%s: %v bytes sent, %v received", name, sent, received)
		}
	}
}

// TestHeadNamesGroup: a result names the key exchange of the measured connections, not of the one that asked for the
// broker's version.
func TestHeadNamesGroup(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	f := n.PKI.ClientFiles("bench")
	target := &bench.Target{Name: "a node", Client: client.Options{Servers: []string{n.Addr}, CertFile: f.Cert,
		KeyFile: f.Key, CAFile: f.CA}}
	o := bench.Defaults(bench.Pub)
	o.Messages = 4
	o.Warmup = 0
	o.Conns = 1

	for want, kex := range map[string][]tlsbench.Kex{"X25519MLKEM768": nil, "X25519": {tlsbench.X25519},
		"CurveP256": {tlsbench.P256}} {
		o.Kex, o.Reuse = kex, []tlsbench.Reuse{tlsbench.Conn}
		r, err := bench.Run(t.Context(), target, o)
		if err != nil {
			t.Fatal(err)
		}
		if r.Conditions.Group != want {
			t.Errorf("--kex %v: the head names the group %q, want %q", kex, r.Conditions.Group, want)
		}
	}
}

package bench_test

import (
	"errors"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/bench/tlsbench"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestVerification runs every scenario against a fake broker that is correct or makes one mistake with one record.
// Every mistake is found, counted as its kind, and invalidates the result.
func TestVerification(t *testing.T) {
	suite.Need(t, suite.Check)
	want := map[string]bench.Verification{ // for each reader, without Expected and Received
		"nothing":             {},
		"lost":                {Lost: 1},
		"doubled":             {Duplicated: 1},
		"out of order":        {Reordered: 1},
		"changed":             {Lost: 1, Corrupt: 1},
		"changed in its head": {Lost: 1, Corrupt: 1},
		"cut":                 {Lost: 1, Corrupt: 1},
		"of somebody else":    {Corrupt: 1},
	}
	if len(want) != len(faults) {
		t.Fatal("not every fault has its row")
	}

	const shared = "e2e, group"
	for _, s := range []bench.Scenario{bench.Pub, bench.Sub, bench.Group, bench.E2E, shared, bench.Latency,
		bench.Handshake} {
		for name, verdict := range want {
			if name != "nothing" && name != "out of order" && (s == bench.Sub || s == bench.Group || s == shared ||
				s == bench.Latency || s == bench.Handshake) && suite.Current() < suite.Full {
				continue // all share the same verifier
			}
			t.Run(string(s)+"/"+name, func(t *testing.T) {
				o := bench.Defaults(s)
				grouped := s == bench.Group || s == shared
				if s == shared {
					o = bench.Defaults(bench.E2E)
					o.Group = true
				}

				o.Messages = 300
				o.Duration = time.Nanosecond
				o.Warmup = 0
				o.Window = 16
				o.Members = 2
				if s == bench.Latency {
					o.Rate = 10_000
				}

				if s == bench.Handshake {
					o.Messages = 60
					o.Conns = 1
					o.Kex = []tlsbench.Kex{tlsbench.X25519}
				}

				r, err := bench.Run(t.Context(), newDouble(t, faults[name]()).target(), o)
				if fault, ok := errors.AsType[*bench.VerificationError](err); ok != (name != "nothing" &&
					!(grouped && name == "out of order")) {
					t.Fatalf("ended with %v", err)
				} else if ok && fault.Verification != r.Runs[0].Verified {
					t.Errorf("the error says %+v, the result %+v", fault.Verification, r.Runs[0].Verified)
				}

				got := r.Runs[0].Verified
				readers := uint64(1)
				if s == bench.E2E || s == bench.Latency {
					readers = 2
				}

				verdict.Lost = readers * verdict.Lost
				verdict.Duplicated = readers * verdict.Duplicated
				verdict.Reordered = readers * verdict.Reordered
				verdict.Corrupt = readers * verdict.Corrupt
				verdict.Expected = readers * 301 // a marker ends the phase
				if s == bench.Handshake {
					verdict.Expected = 3 * 61 // each mode begins with one
				}

				verdict.Received = verdict.Expected - verdict.Lost
				if grouped { // members share the records in any order, and the first ones arrive twice
					verdict.Reordered, verdict.Redelivered = 0, got.Redelivered
					if got.Redelivered == 0 {
						t.Error("nothing was delivered again")
					}
				}

				if got != verdict {
					t.Errorf("got %+v, want %+v", got, verdict)
				}
			})
		}
	}
}

// TestUnsettled uses a fake broker that answers settlements and forgets them.
func TestUnsettled(t *testing.T) {
	o := bench.Defaults(bench.Group)
	o.Messages = 100
	o.Duration = time.Nanosecond
	o.Warmup = 0
	b := newDouble(t, faults["nothing"]())
	b.deaf = true
	r, err := bench.Run(t.Context(), b.target(), o)
	if fault, ok := errors.AsType[*bench.VerificationError](err); !ok || fault.Unsettled != 101 ||
		r.Runs[0].Verified.Received != 101 {
		t.Errorf("ended with %v", err)
	}
}

// TestUnverified: records that cannot be read back have no rate.
func TestUnverified(t *testing.T) {
	for _, s := range []bench.Scenario{bench.Pub, bench.Handshake} {
		o := bench.Defaults(s)
		o.Messages = 10
		o.Duration = time.Nanosecond
		o.Warmup = 0
		o.Window = 4
		if s == bench.Handshake {
			o.Conns, o.Kex = 1, []tlsbench.Kex{tlsbench.X25519}
		}

		d := newDouble(t, faults["nothing"]())
		d.full = true
		if r, err := bench.Run(t.Context(), d.target(), o); err == nil || len(r.Runs) > 0 {
			t.Errorf("%s: %v, and %d runs to print", s, err, len(r.Runs))
		}
	}
}

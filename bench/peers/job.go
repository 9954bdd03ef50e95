package main

import (
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/bench"
)

// inFlight is how many records a publishing connection keeps in flight. Waxwing's client holds that many records of 256
// bytes in its 64 batches. With only 512, NATS was a third slower.
const inFlight = 16384

// inFlightMax is the same for many partitions in the overview. Small batches would cost Kafka far more than Waxwing,
// because it syncs a file for each.
const inFlightMax = 65536

// job is what every system is asked to do.
type job struct {
	name           string
	scenario       bench.Scenario
	conns, members int
	window         int

	// Unless duration is 0, the job publishes for that long, and then also measures reading everything back.
	duration time.Duration
}

var allJobs = []job{
	{"publish, 1 connection", bench.Pub, 1, 1, inFlight, 0},
	{"publish, 8 connections", bench.Pub, 8, 1, inFlight, 0},
	{"one at a time", bench.Pub, 1, 1, 1, 0},
	{"one at a time, 8 publishers", bench.Pub, 8, 1, 1, 0},
	{"one at a time, 64 publishers", bench.Pub, 64, 1, 1, 0},
	{"read", bench.Sub, 1, 1, inFlight, 0},
	{"share and acknowledge, 1 member", bench.Group, 1, 1, inFlight, 0},
	{"share and acknowledge, 8 members", bench.Group, 1, 8, inFlight, 0},
	{"8 publish while 8 members share and acknowledge", bench.E2E, 8, 8, inFlight, 0},
	{"publish to subscriber, 1,000/s", bench.Latency, 1, 1, inFlight, 0},
	{"real jobs", bench.Jobs, 1, 8, inFlight, 0},
}

// String is the name of the job in the flag -jobs, where commas separate the names.
func (j job) String() string { return strings.ReplaceAll(j.name, ",", "") }

// shares reports whether members share the records.
func (j job) shares() bool {
	return j.scenario == bench.Group || j.scenario == bench.E2E || j.scenario == bench.Jobs
}

// options make one pass over the records, without a warm-up. NATS and Redis do not compress.
func (j job) options(s *settings, k kind) bench.Options {
	o := bench.Defaults(j.scenario)
	o.Conns = j.conns
	o.Members = j.members
	o.Window = j.window
	o.Group = j.scenario == bench.E2E
	o.Messages = s.records
	o.Duration = 0
	o.Warmup = 0
	o.Size = s.size
	o.DisableCompression = !s.compress
	o.Partitions = s.partitions
	o.Payload = bench.Content(s.payload)

	switch {
	case j.duration > 0:
		o.Messages = 0
		o.Duration = j.duration
		o.MeasureReadBack = true
	case j.scenario == bench.Jobs:
		o.Messages = 0
		o.Duration = s.steady
		if k.prefetch > 0 {
			o.Hold = k.prefetch
		}
	case j.scenario == bench.Latency:
		o.Messages = 0
		o.Duration = s.steady
	case j.window == 1:
		o.Messages = s.slow * uint64(j.conns)
	}

	return o
}

package bench

import "cmp"

// reportSizes are the payload sizes in the throughput plots.
var reportSizes = []int{64, 256, 1024, 4096, 16384}

// reportRecords is how many records of each size are read, unless they take too much space.
const reportRecords = 200_000

// Plan lists the measurements of a report. base sets their durations and repetitions, and also:
//   - Messages: how many records Sub and Group read, by default 200,000. Sub reads at most 128 MiB.
//   - Conns: how many connections Connections opens.
//   - Kex: the key exchanges of Handshake.
func Plan(base Options, nodes int) (list []Options) {
	add := func(s Scenario, change func(*Options)) {
		o := Defaults(s)
		o.Duration = base.Duration
		o.Warmup = base.Warmup
		o.Runs = base.Runs
		o.Seed = base.Seed
		o.Progress = base.Progress
		o.Prompt = base.Prompt
		o.ReadTimeout = base.ReadTimeout
		change(&o)
		list = append(list, o)
	}

	for _, size := range reportSizes {
		add(Pub, func(o *Options) { o.Size = size })
	}

	for _, size := range reportSizes {
		add(Sub, func(o *Options) {
			o.Size = size
			o.Messages = min(cmp.Or(base.Messages, reportRecords), retainedBytes/uint64(size))
		})
	}

	for _, s := range []Scenario{E2E, Latency, Fanout} {
		add(s, func(*Options) {})
	}

	for _, members := range []int{1, 8} {
		add(Group, func(o *Options) {
			o.Members = members
			o.Messages = cmp.Or(base.Messages, reportRecords)
		})
	}

	add(E2E, func(o *Options) {
		o.Group = true
		o.Conns = 8
		o.Members = 8
	})
	add(Handshake, func(o *Options) { o.Kex = base.Kex })
	add(Connections, func(o *Options) { o.Conns = base.Conns })
	if nodes > 1 {
		// The run must go on after the leader is killed.
		add(Failover, func(o *Options) { o.Duration = max(o.Duration, 2*killAfter) })
	}
	return list
}

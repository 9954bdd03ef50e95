package groupmodel_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	normalTopic = "jobs.normal"
	urgentTopic = "jobs.urgent"
	deadTopic   = "dead"

	shortTTL   = 3 * time.Second
	queueLimit = 100
	maxDeliver = 2
)

// job is a record, and what its worker does with it. The zero value of each field is the plain case.
type job struct {
	urgent      bool
	ttl         time.Duration
	due         due
	unmarked    bool // it lacks the header that the filter wants
	failures    int  // of its first deliveries
	rejected    bool
	transaction transaction
}

type due int

const (
	dueSoon due = iota + 1 // before the workers start, and while a transaction is open
	dueLate                // after the workers have done everything else
)

type transaction int

const (
	committed transaction = iota + 1
	aborted
)

type settings struct {
	topic client.TopicSpec
	group client.GroupSpec
}

type feature struct {
	name     string
	set      func(*settings)
	variants []func(*job)
	excludes []string // later features of the table
}

var features = []feature{
	{name: "ordering",
		set:      func(s *settings) { s.group.Order = client.OrderKey },
		variants: []func(*job){func(j *job) { j.failures = 1 }}},
	{name: "ttl",
		variants: []func(*job){func(j *job) { j.ttl = shortTTL }, func(j *job) { j.ttl = time.Hour }},
		excludes: []string{"compaction"}},
	{name: "scheduling",
		variants: []func(*job){func(j *job) { j.due = dueSoon }, func(j *job) { j.due = dueLate }}},
	{name: "ranks",
		set:      func(s *settings) { s.group.Ranks = []string{urgentTopic} },
		variants: []func(*job){func(j *job) { j.urgent = true }}},
	{name: "filters",
		set:      func(s *settings) { s.group.Filters = []client.HeaderFilter{{Name: "marked", Value: []byte("true")}} },
		variants: []func(*job){func(j *job) { j.unmarked = true }}},
	{name: "limits",
		set:      func(s *settings) { s.topic.Queue, s.topic.MaxRecords = true, queueLimit },
		excludes: []string{"compaction", "tiering"}},
	{name: "deadletters",
		set:      func(s *settings) { s.group.DeadLetter, s.group.MaxDeliver = deadTopic, maxDeliver },
		variants: []func(*job){func(j *job) { j.rejected = true }, func(j *job) { j.failures = maxDeliver }}},
	{name: "compaction",
		set:      func(s *settings) { s.topic.Compact = true },
		excludes: []string{"tiering"}},
	{name: "tiering",
		set: func(s *settings) { s.topic.Tiered, s.topic.LocalAge = true, time.Second }},
	{name: "transactions",
		variants: []func(*job){func(j *job) { j.transaction = committed }, func(j *job) { j.transaction = aborted }}},
}

// TestFeaturesInPairs publishes every combination of two features' variants between plain jobs with the same key. It
// then stops the leader, runs the workers, and compares what they got with the documented behavior.
//
// To add a feature, add a row to features, and its rule to pairscheck_test.go.
func TestFeaturesInPairs(t *testing.T) {
	for i, a := range features {
		for _, b := range features[i+1:] {
			t.Run(a.name+"+"+b.name, func(t *testing.T) {
				suite.Need(t, suite.Check)
				if a.name != "ordering" {
					suite.Need(t, suite.Full)
				}

				synctest.Test(t, func(t *testing.T) {
					tr := newTrial(t, a, b)
					if slices.Contains(a.excludes, b.name) {
						tr.wantRefusal()
					} else {
						tr.run(combine(a, b))
					}
				})
			})
		}
	}
}

// combine returns a job for each combination of two features' variants, including those with one or none.
func combine(a, b feature) (jobs []job) {
	plain := func(*job) {}
	for _, first := range slices.Concat(a.variants, []func(*job){plain}) {
		for _, second := range slices.Concat(b.variants, []func(*job){plain}) {
			var j job
			first(&j)
			second(&j)

			// A Kafka producer can set neither. Such jobs expire or become due while a transaction is open instead.
			if j.transaction == 0 || j.ttl == 0 && j.due == 0 {
				jobs = append(jobs, j)
			}
		}
	}
	return jobs
}

// wantRefusal checks that the broker rejects either the topic, or a record with a TTL.
func (tr *trial) wantRefusal() {
	_, err := tr.admin.Topics().Create(tr.t.Context(), normalTopic, tr.topic)
	if err == nil {
		_, err = tr.admin.Publish(tr.t.Context(), normalTopic, client.Record{Key: []byte("key"), TTL: shortTTL})
	}

	if !errors.Is(err, client.ErrInvalid) {
		tr.t.Errorf("got %v, want the error invalid", err)
	}
}

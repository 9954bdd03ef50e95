package groupmodel

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var (
	firstSeed  = flag.Uint64("first-seed", 1, "the first seed")
	seeds      = flag.Uint64("seeds", suite.Pick[uint64](4, 10, 400), "how many seeds to run")
	traceLines = flag.Int("trace-lines", 40, "how many lines of its trace a failure prints")
)

const (
	scenariosPerSeed = 4
	roundsPerSeed    = 4
	quotaBytes       = 2 << 10 // that a member may publish in a second, as in the policy
)

const policy = `
bindings:
  - identity: spiffe://test.example/client/admin
    allow:
      - {verbs: [publish, subscribe, consume, manage, import], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin]}
  - identity: "spiffe://test.example/client/member/*"
    allow:
      - {verbs: [publish, consume], topics: [">"], groups: [">"]}
  - identity: spiffe://test.example/client/reader
    allow:
      - {verbs: [subscribe], topics: ["jobs.>"]}
  - identity: spiffe://test.example/client/auditor
    allow:
      - {verbs: [consume], topics: ["jobs.>"], groups: [">"]}
  - identity: spiffe://test.example/client/producer
    allow:
      - {verbs: [publish], topics: ["jobs.>", "producer.>"]}
  - identity: spiffe://test.example/client/viewer
    allow:
      - {verbs: [describe], topics: ["jobs.>"]}
  - identity: "spiffe://test.example/client/{name}"
    allow:
      - {verbs: [manage, consume], topics: ["{name}.>"], groups: ["{name}.>"]}
quotas:
  - {identity: "spiffe://test.example/client/member/*", publish: 2KiB/s}
  - {topics: ["jobs.quota.>"], storage: 24KiB}
`

func TestGroupsKeepTheirPromises(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			if seed > *firstSeed {
				suite.Need(t, suite.Check)
			}
			synctest.Test(t, func(t *testing.T) { startWorld(t, seed).play() })
		})
	}
}

// dice draws from a seed.
type dice struct{ *rand.Rand }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

func pick[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

// world is the cluster of one seed. Only the goroutine of the test changes it.
type world struct {
	t         *testing.T
	seed      uint64
	dice      dice
	began     time.Time
	cluster   *brokertest.Cluster
	admin     *client.Client
	scenarios []*scenario
	archive   archive.Reader // without a bucket if the cluster has no archive

	kafkaAddresses map[string]string // by the ID of the node

	hasTiers bool
	erases   bool
	heal     func()    // ends the current fault; nil = there is none
	calmAt   time.Time // when the cluster has recovered from the last fault
}

func startWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, seed: seed, dice: dice{rand.New(rand.NewPCG(seed, 0))}, began: time.Now()}
	w.hasTiers = w.dice.oneIn(4)
	w.erases = w.dice.oneIn(12)

	var archiveOptions *cluster.ArchiveOptions
	if w.hasTiers || seed%4 == 2 { // An archive slows a seed down, so most have none.
		archiveOptions = w.newArchive()
	}
	onlyPanics := slog.NewTextHandler(logtest.PanicWriter(t, nil), &slog.HandlerOptions{Level: slog.LevelError})
	w.cluster = brokertest.StartCluster(t, brokertest.Options{
		Nodes: 3, Memory: true, AllPorts: true, Policy: policy,
		Distance: pick(w.dice, 0, 0, 0, 4*time.Millisecond),
		Logger:   slog.New(onlyPanics),
		Change: func(o *node.Options) {
			o.Replica.Archive = archiveOptions
			o.Storage.SegmentBytes = 4 << 20
			o.Replica.LogFileBytes = 1 << 20
			o.Replica.RetainEvery = 2 * time.Second // Virtual seconds cost real time, because nodes send heartbeats.
			if w.erases {
				o.Replica.EraseWithin = time.Minute
			}
		},
	})

	w.kafkaAddresses = map[string]string{}
	for id, n := range w.cluster.Nodes {
		w.kafkaAddresses[id] = n.KafkaAddr()
	}

	w.admin = w.cluster.Native("admin")
	_, err := w.admin.Topics().Create(t.Context(), "results", client.TopicSpec{})
	clienttest.Check(t, err)

	for number := range scenariosPerSeed {
		w.scenarios = append(w.scenarios, startScenario(w, number))
	}
	w.scenarios = append(w.scenarios, startLimitedQueue(w))
	return w
}

// newArchive sets the reader of a new archive, and returns the options for the nodes.
func (w *world) newArchive() *cluster.ArchiveOptions {
	t := w.t
	private, public, err := archive.GenerateKey()
	clienttest.Check(t, err)
	recipients, err := archive.ParseRecipients([]string{public})
	clienttest.Check(t, err)

	keyFile := filepath.Join(t.TempDir(), "archive.key")
	clienttest.Check(t, os.WriteFile(keyFile, private, 0o600))
	keys, err := archive.ReadKeys(keyFile)
	clienttest.Check(t, err)

	url := "file://" + t.TempDir()
	folder, err := bucket.Open(url)
	clienttest.Check(t, err)

	w.archive = archive.Reader{Bucket: folder, Keys: keys}
	return &cluster.ArchiveOptions{Bucket: folder, URL: url, Recipients: recipients, Keep: time.Hour}
}

func (w *world) play() {
	for range roundsPerSeed {
		w.playRound()
		w.awaitAgreement()
		for _, s := range w.scenarios {
			s.probeDeadLetters()
		}
		w.idle()
	}

	// In the end every group gets a member, so that every record must be accounted for.
	for _, s := range w.scenarios {
		s.activateGroups()
	}
	w.awaitAgreement()
}

func (w *world) playRound() {
	// Short rounds matter: a later action could wake a broker that has overlooked an earlier one.
	steps := pick(w.dice, 1, 3, 6, 10)
	faultStep := w.dice.IntN(6 * steps)

	for step := range steps {
		if step == faultStep {
			w.injectFault()
		}
		for _, s := range w.scenarios {
			s.act()
		}
		time.Sleep(pick(w.dice, 0, 0, time.Millisecond, 50*time.Millisecond, time.Second))
	}

	if w.heal != nil {
		time.Sleep(pick(w.dice, 0, 3*time.Second, 8*time.Second))
		w.heal()
		w.heal = nil
		w.noteFault("the fault ends")
	}
}

// idle lets the broker's timers run out.
func (w *world) idle() {
	duration := pick(w.dice, 0, 0, 0, 6*time.Second)
	switch {
	case w.dice.oneIn(1000):
		duration = 20 * time.Minute
	case w.dice.oneIn(40), w.erases && w.dice.oneIn(3):
		duration = 65 * time.Second
	}
	time.Sleep(duration)
}

func (w *world) calm() bool { return w.heal == nil && time.Now().After(w.calmAt) }

// injectFault takes one node away, so a majority is always left.
func (w *world) injectFault() {
	leader := w.cluster.AwaitLeader().ID
	id := pick(w.dice, leader, pick(w.dice, w.cluster.IDs...))
	fault := pick(w.dice, "election", "election", "partition", "partition", "restart", "crash")
	description := fmt.Sprintf("%s of %s, while %s leads", fault, id, leader)

	switch fault {
	case "election": // Members keep their leases, so this only allows a delay.
		w.calmAt = time.Now().Add(recoveryTime)
		w.tellGroups(description, func(m *model) { m.allowExpiry(recoveryTime) })
		_ = clientadmin.New(w.admin).Cluster().TransferLeader(w.t.Context(), "") // If it fails, there is one election less.
	case "partition":
		w.heal = func() { w.changeLinks(id, w.cluster.Peers.Release) }
		w.noteFault(description)
		w.changeLinks(id, w.cluster.Peers.Hold)
	case "restart":
		w.heal = func() { w.cluster.Start(id) }
		w.noteFault(description)
		w.cluster.Stop(id)
	case "crash": // The other nodes hear nothing of the stop.
		w.heal = func() {
			w.changeLinks(id, w.cluster.Peers.Release)
			w.cluster.Start(id)
		}
		w.noteFault(description)
		w.changeLinks(id, w.cluster.Peers.Hold)
		w.cluster.Kill(id)
	}
}

func (w *world) changeLinks(id string, change func(from, to string)) {
	for _, other := range w.cluster.IDs {
		if other != id {
			change(id, other)
			change(other, id)
		}
	}
}

// noteFault tells the models that a fault begins or ends.
func (w *world) noteFault(description string) {
	w.calmAt = time.Now().Add(recoveryTime)
	w.tellGroups(description, func(m *model) {
		m.faulty = w.heal != nil
		m.disturb(recoveryTime)
	})
}

func (w *world) tellGroups(description string, tell func(*model)) {
	for _, s := range w.scenarios {
		s.logf("%s", description)
		s.locked(func() {
			for _, g := range s.groups {
				tell(&g.model)
			}
		})
	}
}

// awaitAgreement waits until each scenario has agreed with its models, or has failed.
func (w *world) awaitAgreement() {
	began := time.Now()
	waiting := slices.Clone(w.scenarios)
	for delay := 100 * time.Millisecond; len(waiting) > 0; delay = min(2*delay, 2*time.Second) {
		time.Sleep(delay)
		waiting = slices.DeleteFunc(waiting, func(s *scenario) bool { return s.failed.Load() || s.agrees(began) })
	}
}

// clientOptions returns the options of a client that tries the node with this index first, and stays there.
func (w *world) clientOptions(name string, first int) client.Options {
	cert := w.cluster.PKI.Client(name)
	options := client.Options{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: w.cluster.PKI.RootsPEM(),
		ServerName: "localhost", Dialer: w.cluster.DialContext, StayOnServer: true, Logger: slog.New(slog.DiscardHandler)}
	for i := range w.cluster.IDs {
		options.Servers = append(options.Servers, brokertest.Address(w.nodeID(first+i)))
	}
	return options
}

func (w *world) nodeID(index int) string { return w.cluster.IDs[index%len(w.cluster.IDs)] }

// pause waits, and reports whether ctx has lasted.
func pause(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}

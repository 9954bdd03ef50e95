package clients_test

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

var enabled = flag.Bool("clients", false, "run TestClients, which needs Python, Node, Java and Maven")

// patience is how long a test may take. What has not happened by then is stuck.
const patience = 5 * time.Minute

// TestClients is L-01 to L-13.
func TestClients(t *testing.T) {
	if !*enabled {
		t.Skip("`make clients` runs it")
	}

	s := newSuite(t)
	for _, f := range faults {
		s.run(t, f.name, f.test)
	}
	s.run(t, "no-majority", keepJobsWithoutMajority)
	s.run(t, "health", reportHealth)
	s.run(t, "oldest-broker", useOldestBroker) // It runs alone, because it compiles a broker.

	for _, row := range []struct {
		name string
		test func(*scene)
	}{ // These leave the shared nodes alone.
		{"spring-worker", shareQueueWithSpring}, // It is the longest, so it begins first.
		{"renewal", outliveCertificates},
		{"slow-handler", keepLeases},
		{"revocation", revokeKeys},
		{"failing-handler", failDeliveries},
		{"crashing-handler", crashWorkers},
		{"stopping-worker", stopWorkers},
		{"publishing-handlers", publishInHandlers},
		{"unseen-failure", closeAfterUnseenFailure},
		{"silent-servers", atStandIns(passSilentServers)},
		{"outage", atStandIns(logOutage)},
		{"bad-records", failOnlyBadRecords},
		{"batch-limit", fillBatchesToTheLimit},
		{"stuck-handler", outlastStuckHandlers},
		{"eager-tasks", runEagerTasks},
		{"values", exchangeValues},
		{"compression", compressEndToEnd},
		{"partitions", choosePartitions},
		{"idempotency-key", repeatWithKeys},
		{"time", delayAndExpire},
		{"requests", answerRequests},
		{"trace-headers", repeatInOtherTraces},
		{"trace", followTrace},
		{"time-limit", limitHandlers},
		{"postponing-handler", postponeJobs},
		{"fetch", settleByHand},
		{"scheduled-records", cancelScheduled},
		{"dead-records", replayDead},
		{"topics", manageTopics},
		{"groups", manageGroups},
		{"replaced-nodes", outliveNodes},
		{"restore", outliveRestore},
		{"head-start", atStandIns(giveHeadStart)},
		{"silent-members", atStandIns(passSilentMembers)},
		{"strange-members", atStandIns(checkLearnedAddresses)},
		{"former-members", atStandIns(forgetMembers)},
		{"refusing-members", atStandIns(learnOfRevocation)},
		{"fence", atStandIns(carryFence)},
		{"trust-domain", atStandIns(checkTrustDomains)},
		{"root-constraints", atStandIns(obeyRootConstraints)},
		{"bad-renewal", atStandIns(keepWorkingCertificate)},
	} {
		s.run(t, row.name, func(s *scene) {
			s.Parallel()
			s.begin()
			row.test(s)
		})
	}
}

// suite is what all tests share.
type suite struct {
	cluster   *processtest.Cluster
	binary    string
	languages []clients.Language
	admin     *client.Client
}

func newSuite(t *testing.T) *suite {
	s := &suite{binary: processtest.Build(t), languages: append([]clients.Language{clients.Go(t)}, clients.Foreign(t)...)}
	s.languages = append(s.languages, clients.BlockingPython(t), clients.Java(t))
	s.startIssuingCluster(t)
	return s
}

// startIssuingCluster starts three nodes that have the issuing key.
func (s *suite) startIssuingCluster(t *testing.T) {
	s.cluster = processtest.New(t, processtest.Options{Nodes: 3, HTTPS: true, Binary: s.binary})
	issuer, passphrase := s.cluster.File("issuer.pem"), s.cluster.File("passphrase")
	if err := s.cluster.Authority.ExportFile(issuer, passphrase); err != nil {
		t.Fatal(err)
	}
	s.cluster.Set(map[string]string{"issuer.file": issuer, "issuer.passphrase_file": passphrase})
	s.cluster.Start(s.cluster.IDs...)
	s.admin = s.cluster.Dial(t, s.cluster.ClientOptions("admin", 0))
}

// scene is one test. Its topics, groups and identities begin with its name.
type scene struct {
	*testing.T
	*suite
	ctx  context.Context
	fail context.CancelFunc // ends all waits
	name string

	muted atomic.Bool // see relay
}

func (s *suite) run(t *testing.T, name string, test func(*scene)) {
	t.Run(name, func(t *testing.T) { test(&scene{T: t, suite: s, name: name}) })
}

// begin starts the clock of a test.
func (s *scene) begin() { s.beginWithin(patience) }

func (s *scene) beginWithin(limit time.Duration) {
	s.ctx, s.fail = context.WithTimeout(context.Background(), limit)
	s.Cleanup(s.fail)
}

func (s *scene) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// await repeats a check until it succeeds. It gives up once the scene has failed or run out of time.
func (s *scene) await(what string, check func() error) {
	s.Helper()
	poll.Until(s, what, 100*time.Millisecond, poll.Timeout, func() error {
		err := check()
		if err != nil && s.ctx.Err() != nil {
			s.Fatalf("the scene has ended while it waited for %s: %v", what, err)
		}

		return err
	})
}

// sideBySide runs a test for each language at once, with a scene of its own. other is the next language.
func (s *scene) sideBySide(test func(s *scene, l, other clients.Language)) {
	var all sync.WaitGroup
	for i, l := range s.languages {
		all.Go(func() {
			s.Run(l.Name, func(t *testing.T) {
				own := &scene{T: t, suite: s.suite, name: s.name + "-" + l.Name}
				own.begin()
				test(own, l, s.languages[(i+1)%len(s.languages)])
			})
		})
	}
	all.Wait()
}

func (s *scene) nameOf(l clients.Language) string { return s.name + "-" + l.Name }

func (s *scene) identityOf(l clients.Language) string {
	return "spiffe://" + identitytest.TrustDomain + "/client/" + s.nameOf(l)
}

// options returns those of a program that has one of the nodes first in its list.
func (s *scene) options(l clients.Language, first string) clients.Options {
	servers := s.cluster.ClientOptions(s.nameOf(l), slices.Index(s.cluster.IDs, first)).Servers
	return clients.Options{Servers: servers, Files: s.cluster.FilesOf(s.nameOf(l)), Log: s.Output()}
}

// start starts a program, and connects it. It is killed when the test ends.
func (s *scene) start(l clients.Language, o clients.Options) *clients.Program {
	p, err := l.Start(o)
	s.must(err)
	s.Cleanup(p.Kill)
	s.await(l.Name+" to connect", func() error {
		r := s.do(p, clients.Command{Op: clients.Connect})
		if r.Outcome == clients.Unknown { // the program has ended
			s.Fatal(r.Error)
		}
		return r.Err()
	})
	return p
}

func (s *scene) startOne(l clients.Language) *clients.Program { return s.start(l, s.options(l, "n1")) }

// startLogging starts a program, and returns a function that waits until its log contains a text, and returns the log.
func (s *scene) startLogging(l clients.Language, o clients.Options) (*clients.Program, func(text string) string) {
	log, err := os.Create(filepath.Join(s.TempDir(), "log"))
	s.must(err)
	defer log.Close()

	o.Log = log
	return s.start(l, o), func(text string) string {
		s.Helper()
		var got []byte
		s.await(l.Name+" to log "+text, func() (err error) {
			got, err = os.ReadFile(log.Name())
			if err == nil && !bytes.Contains(got, []byte(text)) {
				err = fmt.Errorf("it has logged:\n%s", got)
			}
			return err
		})
		return string(got)
	}
}

func (s *scene) startAll() (programs []*clients.Program) {
	for _, l := range s.languages {
		programs = append(programs, s.startOne(l))
	}
	return programs
}

func (s *scene) do(p *clients.Program, c clients.Command) clients.Result {
	return p.Begin(c).Wait(s.ctx)
}

// mustDo runs a command that must succeed.
func (s *scene) mustDo(p *clients.Program, c clients.Command) clients.Result {
	s.Helper()
	r := s.do(p, c)
	if err := r.Err(); err != nil {
		s.Fatalf("%s: %s %s: %v", p.Name, c.Op, c.Name, err)
	}
	return r
}

// mustFail runs a command that must be rejected with a code.
func (s *scene) mustFail(p *clients.Program, c clients.Command, code string) clients.Result {
	s.Helper()
	r := s.do(p, c)
	if r.Outcome != clients.Rejected || r.Code != code {
		s.Fatalf("%s: %s %s: got the code %q (%v), want %s", p.Name, c.Op, c.Name, r.Code, r.Err(), code)
	}
	return r
}

func (s *scene) equal(what string, got, want any) {
	s.Helper()
	if !reflect.DeepEqual(got, want) {
		s.Fatalf("%s: got %+v, want %+v", what, got, want)
	}
}

// publish returns the command that publishes a text.
func publish(topic, body string) clients.Command {
	return clients.Command{Op: clients.Publish, Name: topic, Record: clients.Record{Body: []byte(body)}}
}

func (s *scene) createTopic(name string, partitions uint32) {
	_, err := s.admin.Topics().Create(s.ctx, name, client.TopicSpec{Partitions: partitions})
	s.must(err)
}

// createGroup creates a group for the topic that has the test's name.
func (s *scene) createGroup(name string, spec client.GroupSpec) {
	spec.Topics = []string{s.name}
	_, err := s.admin.Groups().Create(s.ctx, name, spec, client.Earliest())
	s.must(err)
}

// fill creates a topic and a group with the test's name, and publishes records. A body's first letter is its key.
func (s *scene) fill(spec client.GroupSpec, bodies ...string) {
	s.createTopic(s.name, 1)
	s.createGroup(s.name, spec)

	set := s.admin.NewPublishSet()
	for _, body := range bodies {
		set.Add(s.ctx, s.name, client.Record{Key: []byte(body[:1]), Body: []byte(body)})
	}
	s.must(set.Wait(s.ctx))
}

// dead returns the dead records of a group, each as "BODY: REASON".
func (s *scene) dead(group string) (records []string) {
	for record, err := range s.admin.Groups().PeekDeadRecords(s.ctx, group) {
		s.must(err)
		records = append(records, fmt.Sprintf("%s: %s", record.Body, record.Reason))
	}
	return records
}

// awaitAcknowledged waits until a group has settled its records, and requires that none is dead.
func (s *scene) awaitAcknowledged(group string) {
	s.Helper()
	s.awaitSettled(group)
	if dead := s.dead(group); len(dead) > 0 {
		s.Errorf("the group %s has dead records: %q", group, dead)
	}
}

// awaitSettled waits until a group has nothing more to do.
func (s *scene) awaitSettled(group string) {
	s.Helper()
	s.await("the group "+group+" to settle its records", func() error {
		info, err := s.admin.Groups().Get(s.ctx, group)
		if err == nil && info.Lag.Records > 0 {
			err = fmt.Errorf("%d are left", info.Lag.Records)
		}
		return err
	})
}

// stored returns the records of a topic, as the test's own client reads them.
func (s *scene) stored(topic string) (messages []*client.Message) {
	s.must(s.admin.SubscribeFunc(s.ctx, client.SubscribeOptions{Topics: []string{topic}, From: client.Earliest(),
		StopAtEnd: true}, func(m *client.Message) error {
		messages = append(messages, m)
		return nil
	}))
	return messages
}

// inbox collects messages.
type inbox struct {
	mu   sync.Mutex
	list []clients.Result // Guarded by mu.
}

func (i *inbox) add(r clients.Result) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.list = append(i.list, r)
}

// acknowledge is a handler.
func (i *inbox) acknowledge(r clients.Result) clients.Command {
	i.add(r)
	return clients.Command{Op: clients.Return}
}

func (i *inbox) all() []clients.Result {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Clone(i.list)
}

// awaitCount returns the messages of an inbox once there are at least n.
func (s *scene) awaitCount(who string, i *inbox, n int) []clients.Result {
	s.Helper()
	s.await("the messages of "+who, func() error {
		if got := len(i.all()); got < n {
			return fmt.Errorf("got %d of %d", got, n)
		}
		return nil
	})
	return i.all()
}

// watch fails the test if a subscription or a worker ends before the returned function stops it.
func (s *scene) watch(who string, call *clients.Call) (stop func()) {
	stopping, ended := make(chan struct{}), make(chan struct{})
	ctx, cancel := context.WithCancel(s.ctx)
	go func() {
		defer close(ended)
		r := call.Wait(ctx)
		select {
		case <-stopping:
			if r.Err() == nil {
				return
			}
		default:
		}

		if ctx.Err() == nil {
			s.Errorf("%s has ended: %s %s", who, r.Outcome, r.Error)
			s.fail()
		}
	}()

	s.Cleanup(func() {
		cancel()
		<-ended
	})

	return func() {
		close(stopping)
		call.Stop()
		<-ended
		s.must(s.ctx.Err())
	}
}

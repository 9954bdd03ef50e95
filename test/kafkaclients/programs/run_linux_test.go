package programs

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	partitions = 3
	pace       = 20 * time.Millisecond // between two inputs, and between two looks at the output
	step       = 100                   // inputs that must arrive between two faults
	backlogMax = 3 * step
)

const testerBinding = `
  - identity: spiffe://example.org/client/tester
    allow:
      - {verbs: [publish, subscribe, manage, describe, consume], topics: [">"], groups: [">"]}
  - identity: spiffe://example.org/client/watch
    allow:
      - {verbs: [observe]}
`

// run is a program with its cluster. Its inputs are the numbers from 0 on, and it must write one output for each.
type run struct {
	*testing.T
	ctx       context.Context
	cluster   *processtest.Cluster
	native    *client.Client
	classpath string

	feed    func(number int) // writes an input; by default to the topic "orders"
	fed     int
	program *launch.Process

	mu      sync.Mutex
	outputs map[int][]*client.Message // Guarded by mu. By the number of their input.
}

// newRun builds a folder of testdata. It starts three nodes with the policy in a section of the documentation, and
// writes NAME.pem for the identity in that policy.
func newRun(t *testing.T, folder, section string, settings map[string]string) *run {
	suite.Need(t, suite.Nightly, "X-03")
	need(t, apachekafka.Need())
	r := &run{T: t, ctx: t.Context(), outputs: map[int][]*client.Message{}}
	if deadline, ok := t.Deadline(); ok { // so that a program that hangs shows its log
		var cancel func()
		r.ctx, cancel = context.WithDeadline(r.ctx, deadline.Add(-10*time.Second))
		t.Cleanup(cancel)
	}

	var err error
	r.classpath, err = apachekafka.Compile(r.ctx, "testdata/"+folder, t.TempDir())
	r.must(err)
	authority, err := ca.New("example.org")
	r.must(err)
	policy := r.block(section, "yaml")
	r.cluster = processtest.Start(t, processtest.Options{Nodes: 3, Kafka: true, Binary: processtest.Build(t),
		Authority: authority, Policy: []byte(policy + testerBinding), Settings: settings})
	r.native = r.cluster.Dial(t, r.cluster.ClientOptions("tester", 0))
	name := regexp.MustCompile(`/client/(\w+)`).FindStringSubmatch(policy)[1]
	keystore, err := apachekafka.Keystore(r.cluster.ClientFiles(name))
	r.must(err)
	r.must(os.Rename(keystore, r.cluster.File(name+".pem")))
	r.feed = func(number int) {
		_, err := r.native.Publish(r.ctx, "orders", client.Record{Body: fmt.Append(nil, number)},
			client.ToPartition(uint32(number%partitions)))
		r.must(err)
	}
	return r
}

// need skips a test whose program is not installed. In CI none may be missing.
func need(t *testing.T, missing error) {
	if missing != nil && os.Getenv("CI") != "" {
		t.Fatal(missing)
	} else if missing != nil {
		t.Skip(missing)
	}
}

// block returns the first code in a language below a heading. section is "PAGE#HEADING".
func (r *run) block(section, language string) string {
	page, heading, _ := strings.Cut(section, "#")
	text, err := os.ReadFile("../../../docs/guides/" + page)
	r.must(err)
	found := regexp.MustCompile("(?s)# " + heading + "\n.*?```" + language + "\n(.*?)```").FindSubmatch(text)
	if found == nil {
		r.Fatalf("%s has no %s", section, language)
	}
	return string(found[1])
}

// configure writes the properties of a section to application.properties. Further lines override them.
func (r *run) configure(section string, more ...string) {
	text := strings.ReplaceAll(r.block(section, "properties"), "node-1.example.org:9093",
		strings.Join(r.cluster.KafkaAddresses(), ","))
	r.must(os.WriteFile(r.cluster.File("application.properties"), []byte(text+strings.Join(more, "\n")), 0o600))
}

func (r *run) create(topics ...string) {
	for _, topic := range topics {
		_, err := r.native.Topics().Create(r.ctx, topic, client.TopicSpec{Partitions: partitions})
		r.must(err)
	}
}

// follow reads the committed records of topics until the test ends. number says to which input one belongs.
func (r *run) follow(number *regexp.Regexp, topics ...string) {
	sub, err := r.native.Subscribe(r.ctx, client.SubscribeOptions{Topics: topics, From: client.Earliest()})
	r.must(err)
	var reading sync.WaitGroup
	r.Cleanup(reading.Wait)
	reading.Go(func() {
		defer sub.Close()
		for m, err := range sub.Messages(r.ctx) {
			if err != nil {
				if r.ctx.Err() == nil {
					r.Errorf("read the output: %v", err)
				}
				return
			}

			found := number.FindSubmatch(m.Body)
			if found == nil {
				r.Errorf("the output %q has no number", m.Body)
				return
			}

			n, _ := strconv.Atoi(string(found[1]))
			r.mu.Lock()
			r.outputs[n] = append(r.outputs[n], m)
			r.mu.Unlock()
		}
	})
}

// spawn starts a process that ends with the test, and shows its log if that fails.
func (r *run) spawn(o launch.Options) *launch.Process {
	p, err := launch.Spawn(o)
	r.must(err)
	r.Cleanup(func() {
		p.Kill()
		if r.Failed() {
			r.Logf("the log of %s ends:\n%s", o.Binary, p.Log())
		}
	})
	return p
}

// java starts the program in the folder of the cluster.
func (r *run) java(args ...string) {
	r.program = r.spawn(launch.Options{Binary: "java", Dir: r.cluster.Dir, Args: slices.Concat(apachekafka.QuickJVM,
		[]string{"-Djava.io.tmpdir=" + r.TempDir(), "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", r.classpath},
		args)})
}

func (r *run) kill() { r.program.Kill() }

// survive feeds the running program while the leader is killed, and while the program is stopped and started again. It
// requires one output for each input, and returns them in the order of the inputs.
func (r *run) survive(stop, start func()) (outputs []*client.Message) {
	r.advance("the first start")
	leader := r.cluster.Leader()
	r.cluster.Kill(leader)
	r.wantNoDenial(leader)
	r.advance("the killed leader")
	r.cluster.Start(leader)
	r.advance("its return")
	stop()
	start()
	r.advance("the second start")
	r.await("the last output", func() bool { return r.arrived() == r.fed })
	r.wantNoDenial(r.cluster.IDs...)

	r.mu.Lock()
	defer r.mu.Unlock()

	for number := range r.fed {
		if n := len(r.outputs[number]); n != 1 {
			r.Fatalf("input %d has %d outputs, want 1", number, n)
		}
		outputs = append(outputs, r.outputs[number][0])
	}
	return outputs
}

// advance feeds the program until new inputs and all earlier ones have an output. Later inputs are then on their way.
func (r *run) advance(after string) {
	began, goal := time.Now(), r.fed+step
	r.await("progress after "+after, func() bool {
		if r.fed-r.arrived() < backlogMax {
			r.feed(r.fed)
			r.fed++
		}
		return r.arrived() >= goal
	})
	r.Logf("%d outputs, %v after %s", goal, time.Since(began).Round(time.Second/10), after)
}

// arrived returns the first input without an output.
func (r *run) arrived() (number int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.outputs[number] != nil {
		number++
	}
	return number
}

// await waits for a condition while the program runs.
func (r *run) await(what string, condition func() bool) {
	for next := time.Tick(pace); !condition(); {
		select {
		case <-next:
		case <-r.program.Done():
			r.Fatalf("the program ended before %s: %v", what, r.program.WhyEnded())
		case <-r.ctx.Done():
			r.Fatalf("the time is up before %s; %d inputs, of which %d has no output", what, r.fed, r.arrived())
		}
	}
}

// wantNoDenial finds missing rights that a program hides.
func (r *run) wantNoDenial(nodes ...string) {
	for _, id := range nodes {
		for line := range strings.Lines(r.cluster.Process(id).Log()) {
			if strings.Contains(line, `"msg":"denied"`) {
				r.Error(line)
			}
		}
	}
}

func (r *run) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

package costs

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

const (
	identity  = "service" // of all clients, because an identity lists only its own scheduled records
	echoTopic = "echo"
)

// bodies are lines of JSON of about 120 bytes.
var bodies = func() [][]byte {
	random := rand.New(rand.NewPCG(1, 1))
	list := make([][]byte, 100_000)
	for i := range list {
		list[i] = fmt.Appendf(nil, `{"order":%d,"customer":"customer-%d","status":"shipped","currency":"EUR",`+
			`"cents":%d,"warehouse":"hamburg-2"}`, i, random.IntN(5_000), random.IntN(10_000))
	}
	return list
}()

// site is one node, with a client for each interface.
type site struct {
	*processtest.Cluster
	b         *testing.B // the running benchmark
	native    *client.Client
	frontEnds []frontEnd
	jobs      int
}

func startSite(b *testing.B, binary string, languages []clients.Language) *site {
	s := &site{b: b, Cluster: processtest.Start(b, processtest.Options{HTTPS: true, Kafka: true, Binary: binary})}
	s.native = s.Dial(b, s.ClientOptions(identity, 0))

	echo := func(_ context.Context, call *client.Call) (client.Record, error) { return call.Record, nil }
	_, err := s.native.Respond(b.Context(), echoTopic, client.RespondOptions{}, echo)
	s.must(err)

	s.frontEnds = []frontEnd{cliFrontEnd(s, binary), httpsFrontEnd(s), kafkaFrontEnd(s), nativeFrontEnd(s)}
	for _, l := range languages {
		s.frontEnds = append(s.frontEnds, libraryFrontEnd(s, l))
	}
	return s
}

func (s *site) must(err error) {
	s.b.Helper()
	if err != nil {
		s.b.Fatal(err)
	}
}

func (s *site) want(what string, got, want int) {
	s.b.Helper()
	if got != want {
		s.b.Fatalf("got %d %s, want %d", got, what, want)
	}
}

func (s *site) nodeTime() time.Duration { return processtest.CPUTime(s.b, s.Process("n1").PID()) }

// ownTime is the CPU time of the clients that run in this process.
func (s *site) ownTime() time.Duration { return processtest.CPUTime(s.b, os.Getpid()) }

func (s *site) clientOptions() clients.Options {
	servers := []string{s.Process("n1").Ready.Client}
	return clients.Options{Servers: servers, Files: s.ClientFiles(identity), Log: os.Stderr}
}

// inParallel calls do for the numbers below n, so many at once that their commands share Raft entries.
func (s *site) inParallel(n int, do func(i int) error) {
	s.b.Helper()
	errs := make([]error, 32)
	var workers sync.WaitGroup
	for w := range errs {
		workers.Go(func() {
			for i := w; i < n && errs[w] == nil; i += len(errs) {
				errs[w] = do(i)
			}
		})
	}
	workers.Wait()
	s.must(errors.Join(errs...))
}

// addCrowd adds topics that no job uses, each with a record and a group.
func (s *site) addCrowd(topics int) {
	ctx := s.b.Context()
	withTopics(s, "crowd", topics)
	s.inParallel(topics, func(i int) error {
		name := topicOf("crowd", i)
		_, err := s.native.Groups().Create(ctx, name, client.GroupSpec{Topics: []string{name}}, client.Earliest())
		return err
	})
}

func (s *site) records(topic string) int {
	info, err := s.native.Topics().Get(s.b.Context(), topic)
	s.must(err)
	return int(info.Records)
}

func (s *site) scheduled(string) int {
	list, err := client.Collect(s.native.Schedules(s.b.Context(), client.SchedulesOptions{}))
	s.must(err)
	return len(list)
}

// remove removes the group and the topics of a job, and returns the size of their records.
func (s *site) remove(name string) (storedBytes int64) {
	ctx := s.b.Context()
	if err := s.native.Groups().Delete(ctx, name); !errors.Is(err, client.ErrNotFound) {
		s.must(err)
	}

	for _, pattern := range []string{name, name + ".*"} {
		topics, err := client.Collect(s.native.Topics().List(ctx, pattern))
		s.must(err)
		for _, t := range topics {
			storedBytes += int64(t.Bytes)
		}
		s.inParallel(len(topics), func(i int) error { return s.native.Topics().Delete(ctx, topics[i].Name) })
	}
	return storedBytes
}

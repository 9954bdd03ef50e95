package e2e

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// brokerProcess is a broker process that is alone, with what the tests of this package do to it.
type brokerProcess struct {
	*processtest.Cluster
	t *testing.T

	said atomic.Pointer[string] // the standard error of the last command of threeNodes
}

const siteTrustDomain = "site.example"

// newBrokerProcess prepares the files; start runs the broker.
func newBrokerProcess(t *testing.T) *brokerProcess {
	t.Helper()
	return newProcesses(t, processtest.Options{HTTPS: true})
}

// newProcesses makes the test binary the broker, with small segments.
func newProcesses(t *testing.T, o processtest.Options) *brokerProcess {
	t.Helper()
	var err error
	if o.Authority, err = ca.New(siteTrustDomain); err != nil {
		t.Fatal(err)
	}
	settings := map[string]string{"storage.segment_bytes": "1048576",
		"storage.guard_bytes": fmt.Sprint(storage.GuardMin(storage.SegmentBytesMin))}
	maps.Copy(settings, o.Settings)
	o.Env, o.Settings = []string{cmdtest.AsProgram + "=1"}, settings
	return &brokerProcess{Cluster: processtest.New(t, o), t: t}
}

func (p *brokerProcess) path(name string) string { return p.File(name) }

func (p *brokerProcess) write(name string, text []byte) {
	p.t.Helper()
	if err := os.WriteFile(p.path(name), text, 0o600); err != nil {
		p.t.Fatal(err)
	}
}

func (p *brokerProcess) issue(r ca.Request) {
	p.t.Helper()
	if err := p.Issue(r); err != nil {
		p.t.Fatal(err)
	}
}

// start starts the broker's process and waits until it serves.
func (p *brokerProcess) start(env ...string) {
	p.t.Helper()
	p.Spawn("n1", env...)
	p.Await("n1")
}

func (p *brokerProcess) process() *launch.Process { return p.Process("n1") }

func (p *brokerProcess) kill() { p.Kill("n1") }

func (p *brokerProcess) options(name string, first int) client.Options {
	o := p.ClientOptions(name, first)
	o.DisableCompression = true // its bodies repeat, and must keep their size
	return o
}

func (p *brokerProcess) dial(name string, change ...func(*client.Options)) *client.Client {
	p.t.Helper()
	o := p.options(name, 0)
	for _, f := range change {
		f(&o)
	}
	return p.Dial(p.t, o)
}

// tryDial is dial for a broker that may end.
func (p *brokerProcess) tryDial(name string) (*client.Client, error) {
	return processtest.TryDial(p.t, p.options(name, 0))
}

// TestKilledBrokerLosesNothing kills the broker at random moments while a client publishes. The test keeps the
// acknowledgements outside the data folder: record i must be at offset i, exactly once, in order, with its bytes and
// its publisher.
//
// Catalogue: C-01.
func TestKilledBrokerLosesNothing(t *testing.T) {
	kills := suite.Pick(2, 10, 1000)
	random := rand.New(rand.NewPCG(suite.Seed(t), 0))
	s := newBrokerProcess(t)
	s.start()
	c := s.dial("orders")
	j := beginJournal(t, c, "")

	for range kills {
		for n := random.IntN(400); n >= 0; n-- { // a random number of acknowledgements later
			select {
			case <-j.acked:
			case <-t.Context().Done():
				t.Fatal("no acknowledgements any more")
			}
		}
		s.kill()
		s.start()
	}

	published := j.end()
	j.verify(s, published)
	t.Logf("%d records acknowledged over %d kills", published, kills)
	if published < 8<<10 {
		return // too few records to fill segments of 1 MiB
	}
	if sealed, err := filepath.Glob(s.path("data/storage/segments/*/SEALED")); err != nil || len(sealed) == 0 {
		t.Errorf("no segment was sealed: %v", err)
	}
}

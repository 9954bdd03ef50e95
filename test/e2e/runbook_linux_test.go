package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// startForRunbook is startCluster for a parallel test. Segments are small, every client may do everything, and the
// topic orders exists. An error in a node's log fails the test, unless logtest.Expect names it.
func startForRunbook(t *testing.T, hosts int, edits ...string) *machines {
	suite.Need(t, suite.Full)
	t.Parallel()

	m := newMachines(t, hosts)
	for _, host := range m.hosts {
		host.setenv("WAXWING_STORAGE_SEGMENT_BYTES", fmt.Sprint(storage.SegmentBytesMin))
		host.setenv("WAXWING_STORAGE_RETENTION_INTERVAL", "1s")
		t.Cleanup(func() { logtest.Writer(t, nil).Write(host.file("/run/log")) })
	}

	// The pages must work where the data folder is a volume, so every second host has one.
	for i := 0; i < hosts; i += 2 {
		m.hosts[i].sh("cd /var/lib; mkdir waxwing; mount -t tmpfs -o mode=755 tmpfs waxwing; mkdir waxwing/lost+found")
	}

	m.startCluster(edits...)
	m.allowAll()
	m.admin.sh("rm -r cluster/hosts; waxwing topic create orders")
	return m
}

// addStandbyN4 follows the runbook for the standby that the other pages call n4.
func (m *machines) addStandbyN4() {
	m.t.Helper()
	m.follow("docs/runbooks/nodes.md", "Add a standby", "n5.", "n4.", "node-5", "node-4")
}

// wantOrders reads the topic orders from a host's own disk, and compares the bodies, which are separated by spaces.
func (m *machines) wantOrders(host *machine, want string) {
	m.t.Helper()
	poll.Until(m.t, host.name+" to have "+want, 250*time.Millisecond, 2*time.Minute, func() error {
		out, err := m.admin.try("waxwing sub orders --local --from earliest --stop-at-end -o raw --discovery off -s " +
			host.name)
		if err == nil && strings.Join(strings.Fields(out), " ") != want {
			err = fmt.Errorf("it has %q", out)
		}
		return err
	})
}

// runbooks has, for each runbook about keys, the function that sets the scene, follows it, and checks the result.
var runbooks = map[string]func(*runbookSite){
	"change-root":        changeRoot,
	"compromised-admin":  stolenAdmin,
	"stolen-issuing-key": stolenIssuingKey,
}

// TestRunbooks runs the commands of each runbook on three voters and a standby. Meanwhile a publisher and a group lose
// nothing, and are never refused.
func TestRunbooks(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, scene := range runbooks {
		t.Run(name, func(t *testing.T) {
			s := startRunbookSite(t, "docs/runbooks/"+name+".md")
			scene(s)
			s.awaitTraffic()
			s.wantNothingLost()
			s.wantRestartable()
		})
	}
}

// runbookSite is a cluster with the standby n4 and two services, which the admin has enrolled. orders publishes and
// renews itself. billing consumes in a group, and has a `cert agent`.
type runbookSite struct {
	*machines
	page      string
	authority *ca.Authority // the first one

	restarting     atomic.Bool // the services may lose their connections
	stopPublishing func()
	consumed       chan struct{} // signals each delivery

	mu        sync.Mutex
	published int          // Guarded by mu. The records are numbered from 0.
	got       map[int]bool // Guarded by mu.
}

func startRunbookSite(t *testing.T, page string) *runbookSite {
	s := &runbookSite{machines: startForRunbook(t, 4), page: page, consumed: make(chan struct{}, 1), got: map[int]bool{}}
	s.addStandbyN4()
	s.admin.sh("cp -r cluster/pki first-pki")

	var err error
	s.authority, err = ca.Open(s.path("first-pki"))
	s.check(err)

	s.startServices()
	return s
}

func (s *runbookSite) service(name string, renews bool) *client.Client {
	o := s.enrol(name)
	o.Renew, o.CheckCAInterval = renews, time.Second
	o.OnEvent = func(e client.Event) {
		switch e := e.(type) {
		case *client.ConnectFailedEvent, *client.RenewFailedEvent, *client.ReloadFailedEvent, *client.DisconnectedEvent:
			if !s.restarting.Load() {
				s.t.Errorf("%s: %v", name, e)
			}
		}
	}
	return s.dial(o)
}

func (s *runbookSite) startServices() {
	t := s.t
	orders, billing := s.service("orders", true), s.service("billing", false)
	s.admin.sh(`waxwing cert agent billing/tls.crt --check-interval 1s --pem billing/java.pem \
		--exec 'cat billing/java.pem billing/roots.crt >billing/next && mv billing/next billing/loaded' >>/run/log 2>&1 &`)

	_, err := billing.Groups().Create(t.Context(), "billing", client.GroupSpec{Topics: []string{"orders"}},
		client.Start{})
	s.check(err)
	s.stopPublishing = tick.Start(t.Context(), func(ctx context.Context) {
		for n := 0; tick.Pause(ctx, 10*time.Millisecond); n++ {
			ack, err := orders.Publish(t.Context(), "orders", client.Record{Body: []byte(strconv.Itoa(n))})
			if t.Context().Err() == nil && (err != nil || int(ack.Offset) != n) {
				t.Errorf("record %d: %+v, %v", n, ack, err)
			}
			s.mu.Lock()
			s.published++
			s.mu.Unlock()
		}
	})
	t.Cleanup(s.stopPublishing)
	t.Cleanup(tick.Start(t.Context(), func(ctx context.Context) {
		defer close(s.consumed)
		o := client.ConsumeOptions{OnError: func(_ *client.Delivery, err error) error { return err }}
		err := billing.Consume(ctx, "billing", o, func(_ context.Context, d *client.Delivery) error {
			n, err := strconv.Atoi(string(d.Body))
			s.mu.Lock()
			s.got[n] = true
			s.mu.Unlock()
			tick.Wake(s.consumed)
			return err
		})
		if !errors.Is(err, context.Canceled) && !s.restarting.Load() {
			t.Errorf("the group's member has ended: %v", err)
		}
	}))

	s.awaitTraffic()
}

// counts returns how many records were published, and how many different ones the group has got.
func (s *runbookSite) counts() (published, got int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.published, len(s.got)
}

func (s *runbookSite) awaitRecords(want int) {
	for _, got := s.counts(); got < want; _, got = s.counts() {
		if _, ok := <-s.consumed; !ok || s.t.Failed() {
			s.t.FailNow()
		}
	}
}

// awaitTraffic waits until a record has got through that was published after the call.
func (s *runbookSite) awaitTraffic() {
	published, _ := s.counts()
	s.awaitRecords(published + 2)
}

func (s *runbookSite) wantNothingLost() {
	s.stopPublishing()
	published, _ := s.counts()
	s.awaitRecords(published)
	s.t.Logf("%d records", published)
}

// underLoad runs the lines of a page, with traffic after each. before sees each line first, and returns it with its
// placeholders filled in.
func (s *runbookSite) underLoad(lines []string, before func(line string) string) {
	for _, line := range lines {
		s.operate(before(line))
		s.awaitTraffic()

		// The standby would look for a new CA by itself within a minute. A reload spares the test that time.
		if strings.Contains(line, "it issues from") {
			s.hosts[3].sh("systemctl reload waxwing")
		}
	}
}

// wantRestartable restarts a voter and the standby. A node keeps running with files that it could not reload, but does
// not start with them.
func (s *runbookSite) wantRestartable() {
	s.restarting.Store(true)
	for _, host := range s.hosts[2:] {
		host.sh("systemctl restart waxwing")
		host.await(isReady)
	}
	s.admin.await("waxwing cluster status --check")
}

// connects returns the error of a new connection to each node in turn.
func (s *runbookSite) connects(o client.Options) (errs []error) {
	o.DisableDiscovery = true
	for _, host := range s.hosts {
		o.Servers = []string{host.name + ":7420"}
		c, err := client.Dial(s.t.Context(), o)
		errs = append(errs, err)
		if err == nil {
			c.Close(s.t.Context())
		}
	}
	return errs
}

func (s *runbookSite) wantAccepted(o client.Options) {
	s.t.Helper()
	if err := errors.Join(s.connects(o)...); err != nil {
		s.t.Fatalf("%s is refused: %v", o.CertFile, err)
	}
}

// awaitRefused waits until each node refuses a client. A revocation reaches the nodes one after the other.
func (s *runbookSite) awaitRefused(o client.Options) {
	for accepted := true; accepted; s.awaitTraffic() {
		accepted = false
		for _, err := range s.connects(o) {
			accepted = accepted || err == nil
		}
	}
}

// awaitFile waits until a file has a content.
func (s *runbookSite) awaitFile(name string, want func() string) {
	for text, _ := os.ReadFile(s.path(name)); string(text) != want(); text, _ = os.ReadFile(s.path(name)) {
		s.awaitTraffic()
	}
}

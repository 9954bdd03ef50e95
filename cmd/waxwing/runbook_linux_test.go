package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/launch"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// runbooks has, for each page in docs/runbooks, the function that sets the scene, calls follow, and checks the result.
var runbooks = map[string]func(*runbookSite){
	"change-root":        changeRoot,
	"stolen-admin":       stolenAdmin,
	"stolen-issuing-key": stolenIssuingKey,
}

// TestRunbooks runs the commands of each runbook on three nodes. Meanwhile a publisher and a group lose nothing, and
// are never refused.
func TestRunbooks(t *testing.T) {
	lane.Slow(t)
	for name, scene := range runbooks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startRunbookSite(t, "docs/runbooks/"+name+".md")
			scene(s)
			s.awaitTraffic()
			s.wantNothingLost()
		})
	}
}

// runbookSite is what the runbooks assume. Its folder has pki, passphrase, admin (the selected context), and a folder
// for each node: n1 and n2 issue, n3 renews at them. The services orders and billing are enrolled by admin. The first
// publishes and renews itself, the second consumes in a group and has a `cert agent`.
type runbookSite struct {
	*pageCommands
	page    string
	nodes   *processtest.Cluster
	servers []string

	authority *ca.Authority // the first one

	stopPublishing func()
	consumed       chan struct{} // signals each delivery

	mu        sync.Mutex
	published int          // Guarded by mu. The records are numbered from 0.
	got       map[int]bool // Guarded by mu.
}

func startRunbookSite(t *testing.T, page string) *runbookSite {
	s := &runbookSite{pageCommands: newPageCommands(t), page: page, consumed: make(chan struct{}, 1), got: map[int]bool{}}
	authority, err := ca.Init(s.path("pki"), "example.org")
	s.check(err)
	s.authority = authority
	s.check(authority.ExportFile(s.path("issuer.pem"), s.path("passphrase")))
	s.nodes = processtest.New(t, processtest.Options{Nodes: 3, Authority: authority, Env: s.env()})
	var all []launch.Node
	for _, id := range s.nodes.IDs {
		all, s.servers = append(all, s.nodes.Address(id)), append(s.servers, s.nodes.Address(id).Client)
	}

	for _, n := range all {
		s.must("cert", "issue", n.ID, "--pki", "pki", "--role", "broker", "--dns", "localhost", "--ip", "127.0.0.1",
			"-o", n.ID)
		own := s.path(n.ID) + "/"
		settings := map[string]string{"issuer.nodes": strings.Join(s.servers[:2], ",")}
		if n.ID != "n3" {
			s.step("cp issuer.pem passphrase " + n.ID)
			settings = map[string]string{"issuer.file": own + "issuer.pem", "issuer.passphrase_file": own + "passphrase"}
		}

		maps.Copy(settings, map[string]string{"tls.cert": own + n.ID + ".crt", "tls.key": own + n.ID + ".key",
			"tls.ca": own + "roots.crt"})
		s.check(s.nodes.ConfigureNode(n, all, settings))
	}

	s.nodes.Start(s.nodes.IDs...)
	s.must("cert", "issue", "admin", "--pki", "pki", "-o", "admin")
	s.must("context", "add", "admin", "-s", strings.Join(s.servers, ","), "--cert", "admin/admin.crt", "--key",
		"admin/admin.key", "--ca", "admin/roots.crt")
	s.startServices()
	return s
}

func (s *runbookSite) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// options returns those of a client with the files tls.crt, tls.key and roots.crt in a folder.
func (s *runbookSite) options(dir string) client.Options {
	return client.Options{Servers: s.servers, CertFile: s.path(dir + "/tls.crt"), KeyFile: s.path(dir + "/tls.key"),
		CAFile: s.path(dir + "/roots.crt"), RequestTimeout: -1, DialTimeout: time.Minute}
}

// enrol gets a certificate with a token of admin. Its folder is called like the identity.
func (s *runbookSite) enrol(name string) client.Options {
	s.step(fmt.Sprintf(`waxwing cert enroll --dir %s --token "$(waxwing token create --identity %[1]s)"`, name))
	if s.t.Failed() {
		s.t.FailNow()
	}
	return s.options(name)
}

func (s *runbookSite) service(name string, renews bool) *client.Client {
	o := s.enrol(name)
	o.Renew, o.CheckCAInterval = renews, time.Second
	o.OnEvent = func(e client.Event) {
		switch e := e.(type) {
		case *client.ConnectFailedEvent, *client.RenewFailedEvent, *client.ReloadFailedEvent, *client.DisconnectedEvent:
			s.t.Errorf("%s: %v", name, e)
		}
	}
	return s.nodes.Dial(s.t, o)
}

func (s *runbookSite) startServices() {
	t := s.t
	orders, billing := s.service("orders", true), s.service("billing", false)
	agent := s.command(s.program, "cert", "agent", "billing/tls.crt", "--check-interval", "1s",
		"--pem", "billing/java.pem",
		"--exec", "cat billing/java.pem billing/roots.crt > billing/next && mv billing/next billing/loaded")
	agent.Stderr = t.Output()
	s.check(agent.Start())
	t.Cleanup(func() { agent.Wait() }) // the test's context has killed it

	s.must("topic", "create", "orders")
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
		if !errors.Is(err, context.Canceled) {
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

// follow runs the commands of the page. before sees each one first, and returns it with its placeholders filled in.
func (s *runbookSite) follow(before func(line string) string) {
	for _, block := range blocksOf(s.t, s.page) {
		for _, line := range block.script() {
			if block.excused {
				break
			}

			line = before(line)
			if words := strings.Fields(line); words[0] == "systemctl" && strings.HasSuffix(line, " reload waxwing") {
				s.reload(words[2])
			} else {
				s.t.Logf("$ %s\n%s", line, s.step(line))
			}

			if s.t.Failed() {
				s.t.FailNow()
			}
			s.awaitTraffic()
		}
	}
}

// reload sends SIGHUP to a node, and waits for the end of its first reload.
func (s *runbookSite) reload(id string) {
	s.check(s.nodes.Process(id).Signal(syscall.SIGHUP))
	s.nodes.Process(id).AwaitLog("reload")
}

// connects returns the error of a new connection to each node in turn.
func (s *runbookSite) connects(o client.Options) (errs []error) {
	for i := range s.servers {
		o.Servers = s.servers[i : i+1]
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

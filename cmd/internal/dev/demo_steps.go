package dev

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/examples/billing/collect"
	"github.com/waxwing-mq/waxwing/examples/orders/publish"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// Names and sizes in the demo.
const (
	demoTrustDomain = "demo.waxwing.local"
	demoNode        = "demo-1"
	demoTopic       = "orders"
	demoOrders      = 10_000
)

// demoPolicy is the policy of the demo. The intruder has a rule only so that the denial can name it; without any
// binding it would be denied as well.
const demoPolicy = `bindings:
  - identity: spiffe://demo.waxwing.local/client/orders
    allow:
      - {verbs: [publish], topics: [orders]}
  - identity: spiffe://demo.waxwing.local/client/billing
    allow:
      - {verbs: [subscribe], topics: [orders]}
  - identity: spiffe://demo.waxwing.local/client/intruder
    deny:
      - {verbs: [publish, subscribe], topics: [">"]}
auto_create:
  - {topics: orders, partitions: 1}
tests:
  - identity: spiffe://demo.waxwing.local/client/orders
    can: [publish orders]
    cannot: [subscribe orders]
`

// demoIntruderLine is the line of the intruder's deny rule in demoPolicy.
const demoIntruderLine = 10

// Demo is what the steps share.
type Demo struct {
	*launch.Site
	a           *cli.App
	faults      Faults
	summaryRows [][2]string // the rows of the table at the end: a title and a result

	broker  *launch.Process
	Orders  publish.Report
	Billing collect.Report

	// Set by tests to make a step fail.
	Intruder string       // client whose certificate the intruder uses
	Stranger *launch.Site // has the stranger's files
	NoResume bool         // the client keeps no TLS session
}

// demoStep is one step.
type demoStep struct {
	Name  string
	Title string
	run   func(*Demo, context.Context) error
}

// Steps are the steps of the demo, in order.
var Steps = []demoStep{
	{"certificates", "Certificates give everyone an identity", (*Demo).makeCertificates},
	{"start", "A broker starts in its own process", (*Demo).startBroker},
	{"handshake", "The TLS handshake, message by message", (*Demo).traceHandshake},
	{"publish", "The orders service publishes 10,000 records over mutual TLS (mTLS)", (*Demo).publishOrders},
	{"read", "The billing service reads them back", (*Demo).readOrders},
	{"intruder", "An intruder with a certificate of the same CA, but without permissions", (*Demo).refuseIntruder},
	{"stranger", "A stranger with a certificate of another CA", (*Demo).refuseStranger},
	{"resume", "A client reconnects without a full TLS handshake", (*Demo).resume},
	{"kill", "The broker is killed (kill -9) and started again", (*Demo).killAndRestart},
}

// makeCertificates creates a certificate for each service.
func (d *Demo) makeCertificates(context.Context) error {
	for _, name := range []string{"orders", "billing", "intruder"} {
		if err := d.Issue(ca.Request{Name: name, TTL: time.Hour}); err != nil {
			return err
		}
		d.tell("%s is %s", name, identity.ClientID(demoTrustDomain, name))
	}
	d.injectFault("certificates")
	return d.checkCertificates()
}

// checkCertificates checks each certificate as a broker would.
func (d *Demo) checkCertificates() error {
	for _, name := range []string{"orders", "billing", "intruder"} {
		text, err := safefile.ReadFile(d.File(name + ".crt"))
		if err != nil {
			return err
		}

		r, err := identity.Inspect(name, text, identity.Options{TrustDomain: demoTrustDomain, CAFile: d.File("roots.crt")})
		if err != nil {
			return err
		}
		if want := identity.ClientID(demoTrustDomain, name); r.Identity != want || len(r.Errors) > 0 {
			return fmt.Errorf("certificate of %s: identity %q, errors %v, want %q and none", name, r.Identity, r.Errors,
				want)
		}
	}

	d.tell("there are no passwords: the certificate is the account")
	return nil
}

// startBroker writes a configuration and starts the broker as a child process.
func (d *Demo) startBroker(ctx context.Context) error {
	d.Policy = []byte(demoPolicy)
	settings := map[string]string{"log.level": "warn", "storage.guard_bytes": strconv.Itoa(GuardBytes),
		"storage.stall_reject": "1m", "storage.stall_end": "1m"}
	if err := d.Configure([]launch.Node{{ID: demoNode, Client: "127.0.0.1:0"}}, settings); err != nil {
		return err
	}

	d.injectFault("start")
	if err := d.launch(ctx); err != nil {
		return err
	}

	d.tell("node %s listens on %s (process %d)", d.broker.Ready.Node, d.broker.Ready.Client, d.broker.PID())
	return nil
}

// launch starts the broker's process and checks its announcement.
func (d *Demo) launch(ctx context.Context) (err error) {
	if d.broker, err = launch.Start(ctx, launch.Options{Args: d.ServeArgs(demoNode)}); err != nil {
		return err
	}
	if r := d.broker.Ready; r.Node != demoNode || r.PID != d.broker.PID() {
		return fmt.Errorf("node %q of process %d announced itself, want %s of %d", r.Node, r.PID, demoNode, d.broker.PID())
	}
	return nil
}

// stopBroker kills the broker if it still runs.
func (d *Demo) stopBroker() {
	if d.broker != nil {
		d.broker.Kill()
	}
}

// service runs an example service as a process and reads its report.
func (d *Demo) service(ctx context.Context, command, name string, report any, more ...string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}

	list := append([]string{command, "--server", d.broker.Ready.Client, "--cert", d.File(name + ".crt"), "--key",
		d.File(name + ".key"), "--ca", d.File("roots.crt"), "--topic", demoTopic}, more...)
	cmd := exec.CommandContext(ctx, self, list...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("the %s service: %w: %s", name, err, bytes.TrimSpace(stderr.Bytes()))
	}
	if err := json.Unmarshal(out, report); err != nil {
		return fmt.Errorf("the %s service's report: %w", name, err)
	}
	return nil
}

// publishOrders runs the orders service.
func (d *Demo) publishOrders(ctx context.Context) error {
	if err := d.service(ctx, ordersCommand, "orders", &d.Orders, "--count", fmt.Sprint(demoOrders)); err != nil {
		return err
	}

	d.injectFault("publish")
	r := &d.Orders
	want := identity.ClientID(demoTrustDomain, "orders")
	storedOnce := r.Count == demoOrders && r.FirstOffset == 0 && r.LastOffset == demoOrders-1 && r.Duplicates == 0
	if r.Identity != want || !storedOnce {
		return fmt.Errorf("the orders service as %s got offsets %d to %d for %d records, %d duplicates; want %d records "+
			"from offset 0 as %s", r.Identity, r.FirstOffset, r.LastOffset, r.Count, r.Duplicates, demoOrders, want)
	}

	d.tell("each was fsynced before it was acknowledged: offsets %d to %d in %d ms", r.FirstOffset, r.LastOffset,
		r.DurationMs)
	d.addToSummary("published and acknowledged", "%d records in %d ms", r.Count, r.DurationMs)
	return nil
}

// readOrders runs the billing service.
func (d *Demo) readOrders(ctx context.Context) error {
	if err := d.service(ctx, billingCommand, "billing", &d.Billing); err != nil {
		return err
	}

	d.injectFault("read")
	if err := d.compare(&d.Billing); err != nil {
		return err
	}

	d.tell("all %d arrived in order and with the same checksum", d.Billing.Count)
	d.tell("each carries the publisher that the broker verified: %s", d.Billing.Publisher)
	d.addToSummary("read back, in order, unchanged", "%d records in %d ms", d.Billing.Count, d.Billing.DurationMs)
	d.addToSummary("publisher of each, verified", "%s", d.Billing.Publisher)
	return nil
}

// compare compares the records read with those acknowledged.
func (d *Demo) compare(r *collect.Report) error {
	o := &d.Orders
	sameRange := r.Count == o.Count && r.FirstOffset == o.FirstOffset && r.LastOffset == o.LastOffset
	if !sameRange || r.Checksum != o.Checksum || r.Publisher != o.Identity {
		return fmt.Errorf("read %d records from %d to %d by %s with checksum %s; acknowledged were %d from %d to %d "+
			"by %s with %s",
			r.Count, r.FirstOffset, r.LastOffset, r.Publisher, r.Checksum, o.Count, o.FirstOffset, o.LastOffset,
			o.Identity, o.Checksum)
	}
	return nil
}

// dial connects with a certificate. It always trusts the CA of the broker.
func (d *Demo) dial(ctx context.Context, own launch.Files, more func(*client.Options)) (*client.Client, error) {
	o := client.Options{Servers: []string{d.broker.Ready.Client}, CertFile: own.Cert, KeyFile: own.Key,
		CAFile: d.File("roots.crt"), Name: "demo"}
	if more != nil {
		more(&o)
	}
	return client.Dial(ctx, o)
}

// refuseIntruder tries to publish and to read without rights.
func (d *Demo) refuseIntruder(ctx context.Context) error {
	d.Intruder = "intruder"
	d.injectFault("intruder")

	// The connection succeeds, because the certificate is valid. Only the requests are denied.
	c, err := d.dial(ctx, d.FilesOf(d.Intruder), nil)
	if err != nil {
		return err
	}
	defer c.Close(ctx)

	_, publishErr := c.Publish(ctx, demoTopic, client.Record{Body: []byte("a forged order")})
	_, subscribeErr := c.Subscribe(ctx, client.SubscribeOptions{Topics: []string{demoTopic}, From: client.Earliest()})
	for what, err := range map[string]error{"publish": publishErr, "subscribe": subscribeErr} {
		var denied *client.DeniedError
		if !errors.As(err, &denied) {
			return fmt.Errorf("%s by the intruder: got %v, want a denial", what, err)
		}
		if denied.Identity != identity.ClientID(demoTrustDomain, "intruder") || denied.Rule == "" ||
			denied.Line != demoIntruderLine || denied.PolicyVersion != 1 {
			return fmt.Errorf("%s by the intruder: denied as %q by rule %q, line %d, version %d", what, denied.Identity,
				denied.Rule, denied.Line, denied.PolicyVersion)
		}
	}

	var denied *client.DeniedError
	errors.As(publishErr, &denied)
	d.tell("denied, by rule %s in line %d of policy version %d", denied.Rule, denied.Line, denied.PolicyVersion)
	d.addToSummary("intruder", "denied by %s, line %d", denied.Rule, denied.Line)
	return nil
}

// refuseStranger tries to connect with a plausible certificate from another CA.
func (d *Demo) refuseStranger(ctx context.Context) (err error) {
	if d.Stranger, err = launch.NewSite(d.File("stranger"), demoTrustDomain); err != nil {
		return err
	}
	if err := d.Stranger.Issue(ca.Request{Name: "orders", TTL: time.Hour}); err != nil {
		return err
	}

	d.injectFault("stranger")
	c, err := d.dial(ctx, d.Stranger.FilesOf("orders"), nil)
	if err == nil {
		c.Close(ctx)
		return errors.New("the stranger could connect")
	}

	var tls *client.TLSError
	if !errors.As(err, &tls) {
		return fmt.Errorf("the stranger got %v, want a refusal in TLS", err)
	}

	d.tell("it claims to be orders, but the TLS handshake fails:")
	d.tell("%s", tls.What)
	d.addToSummary("stranger", "refused in TLS")
	return nil
}

// resume cuts a connection and checks at both ends that the TLS session was resumed.
func (d *Demo) resume(ctx context.Context) error {
	d.injectFault("resume") // does nothing outside tests

	// The dialer remembers the TCP connection, so that it can be closed behind the client's back.
	var mu sync.Mutex
	var lastConn net.Conn
	connected := make(chan *client.ConnectedEvent, 4)
	c, err := d.dial(ctx, d.FilesOf("billing"), func(o *client.Options) {
		o.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			mu.Lock()
			defer mu.Unlock()
			lastConn = conn
			return conn, err
		}
		o.OnEvent = func(e client.Event) {
			if e, ok := e.(*client.ConnectedEvent); ok {
				connected <- e
			}
		}
	})
	if err != nil {
		return err
	}
	defer c.Close(ctx)

	// The session ticket arrives after the handshake. After one round trip, the client has it.
	if _, err := c.WhoAmI(ctx); err != nil {
		return err
	}
	if d.NoResume {
		return d.checkResumed(ctx, c) // for tests: the first connection is not resumed, so this fails
	}

	// Discard the event of the first connection, close it, and wait until the client has reconnected by itself.
	<-connected
	mu.Lock()
	lastConn.Close()
	mu.Unlock()

	select {
	case <-connected:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return d.checkResumed(ctx, c)
}

// checkResumed asks client and broker for their view of the handshake.
func (d *Demo) checkResumed(ctx context.Context, c *client.Client) error {
	state, ok := c.ConnectionState()
	who, err := c.WhoAmI(ctx)
	if err != nil {
		return err
	}
	if !ok || !state.DidResume || !who.Resumed {
		return fmt.Errorf("resumed: the client says %v, the broker %v; want both", state.DidResume, who.Resumed)
	}
	d.tell("client and broker both say: resumed (%s, %s, key exchange %s)", who.TLSVersion, who.Cipher, who.Group)
	d.addToSummary("reconnect", "TLS session resumed, %s", who.Group)
	return nil
}

// killAndRestart kills the broker's process, restarts it and checks that every acknowledged record is there.
func (d *Demo) killAndRestart(ctx context.Context) error {
	old := d.broker.PID()
	d.broker.Kill()
	d.injectFault("kill")
	start := time.Now()
	if err := d.launch(ctx); err != nil {
		return err
	}

	took := time.Since(start)
	if d.broker.PID() == old {
		return errors.New("it is the same process")
	}

	var again collect.Report
	if err := d.service(ctx, billingCommand, "billing", &again); err != nil {
		return err
	}
	if err := d.compare(&again); err != nil {
		return err
	}

	d.tell("process %d was killed; process %d serves after %d ms and has all %d records", old, d.broker.PID(),
		took.Milliseconds(), again.Count)
	d.addToSummary("after kill -9", "%d of %d acknowledged records found", again.Count, d.Orders.Count)
	d.addToSummary("restart", "%d ms", took.Milliseconds())
	return nil
}

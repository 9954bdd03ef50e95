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
	"path/filepath"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/examples/billing/collect"
	"github.com/waxwing-mq/waxwing/examples/orders/publish"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/launch"
)

// Names and sizes in the demo.
const (
	demoTrustDomain = "demo.waxwing.local"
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
	a      *cli.App
	Dir    string
	faults Faults
	shown  [][2]string

	Authority *ca.Authority
	broker    *launch.Process
	Orders    publish.Report
	Billing   collect.Report

	// Set by tests to make a step fail.
	Intruder string // client whose certificate the intruder uses
	Stranger string // folder of the stranger's files
	NoResume bool   // the client keeps no TLS session

}

// demoStep is one step.
type demoStep struct {
	Name  string
	Title string
	run   func(*Demo, context.Context) error
}

var Steps = []demoStep{
	{"certificates", "Certificates give everyone an identity", (*Demo).makeCertificates},
	{"start", "A broker starts in its own process", (*Demo).startBroker},
	{"handshake", "The TLS handshake, message by message", (*Demo).traceHandshake},
	{"publish", "The orders service publishes 10,000 records over mutual TLS", (*Demo).publishOrders},
	{"read", "The billing service reads them back", (*Demo).readOrders},
	{"intruder", "An intruder with a certificate of the same CA, but without rights", (*Demo).refuseIntruder},
	{"stranger", "A stranger with a certificate of another CA", (*Demo).refuseStranger},
	{"resume", "A client reconnects without a full TLS handshake", (*Demo).resume},
	{"kill", "The broker is killed (kill -9) and started again", (*Demo).killAndRestart},
}

// makeCertificates creates a CA and certificates for the broker and each service.
func (d *Demo) makeCertificates(context.Context) (err error) {
	if d.Authority, err = ca.New(demoTrustDomain); err != nil {
		return err
	}
	if err := ca.WriteFile(d.File("roots.crt"), d.Authority.RootsPEM(), 0o644); err != nil {
		return err
	}
	broker := ca.Request{Name: "demo-1", Role: identity.RoleBroker, DNS: []string{"localhost"},
		IPs: []net.IP{net.IPv4(127, 0, 0, 1)}, TTL: time.Hour}
	if err := d.Issue(d.Authority, broker, ""); err != nil {
		return err
	}
	for _, name := range []string{"orders", "billing", "intruder"} {
		if err := d.Issue(d.Authority, ca.Request{Name: name, TTL: time.Hour}, ""); err != nil {
			return err
		}
		d.tell("%s is %s", name, identity.ClientID(demoTrustDomain, name))
	}
	d.injectFault("certificates")
	return d.checkCertificates()
}

// Issue writes NAME.crt and NAME.key into a folder of the demo.
func (d *Demo) Issue(authority *ca.Authority, r ca.Request, folder string) error {
	i, err := authority.Issue(r)
	if err != nil {
		return err
	}
	base := filepath.Join(d.Dir, folder, r.Name)
	return errors.Join(ca.WriteFile(base+".key", i.KeyPEM, 0o600), ca.WriteFile(base+".crt", i.CertPEM, 0o644))
}

// checkCertificates checks each certificate as a broker would.
func (d *Demo) checkCertificates() error {
	for _, name := range []string{"orders", "billing", "intruder"} {
		text, err := os.ReadFile(d.File(name + ".crt"))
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
	if err := os.WriteFile(d.File("policy.yaml"), []byte(demoPolicy), 0o600); err != nil {
		return err
	}
	text := fmt.Sprintf("node: {id: demo-1, data_dir: %q}\ntrust_domain: %s\n"+
		"listen: {client: \"127.0.0.1:0\", peer: \"\", https: \"\"}\ntls: {cert: %q, key: %q, ca: %q}\npolicy: {file: %q}\n"+
		"log: {level: warn}\nstorage: {guard_bytes: %d, stall_reject: 1m, stall_end: 1m}\n",
		d.File("data"), demoTrustDomain, d.File("demo-1.crt"), d.File("demo-1.key"), d.File("roots.crt"),
		d.File("policy.yaml"), GuardBytes)
	if err := os.WriteFile(d.File("broker.yaml"), []byte(text), 0o600); err != nil {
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
	if d.broker, err = launch.Start(ctx, launch.Options{Args: []string{"serve", "-c",
		d.File("broker.yaml")}}); err != nil {
		return err
	}
	if r := d.broker.Ready; r.Node != "demo-1" || r.PID != d.broker.PID() {
		return fmt.Errorf("node %q of process %d announced itself, want demo-1 of %d", r.Node, r.PID, d.broker.PID())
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
	if want := identity.ClientID(demoTrustDomain, "orders"); r.Identity != want || r.Count != demoOrders ||
		r.FirstOffset != 0 || r.LastOffset != demoOrders-1 || r.Duplicates != 0 {
		return fmt.Errorf("the orders service as %s got offsets %d to %d for %d records, %d duplicates; want %d records "+
			"from offset 0 as %s", r.Identity, r.FirstOffset, r.LastOffset, r.Count, r.Duplicates, demoOrders, want)
	}
	d.tell("each was fsynced before it was acknowledged: offsets %d to %d in %d ms", r.FirstOffset, r.LastOffset,
		r.DurationMs)
	d.show("published and acknowledged", "%d records in %d ms", r.Count, r.DurationMs)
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
	d.show("read back, in order, unchanged", "%d records in %d ms", d.Billing.Count, d.Billing.DurationMs)
	d.show("publisher of each, verified", "%s", d.Billing.Publisher)
	return nil
}

// compare compares the records read with those acknowledged.
func (d *Demo) compare(r *collect.Report) error {
	o := &d.Orders
	if r.Count != o.Count || r.FirstOffset != o.FirstOffset || r.LastOffset != o.LastOffset ||
		r.Checksum != o.Checksum || r.Publisher != o.Identity {
		return fmt.Errorf("read %d records from %d to %d by %s with checksum %s; acknowledged were %d from %d to %d "+
			"by %s with %s",
			r.Count, r.FirstOffset, r.LastOffset, r.Publisher, r.Checksum, o.Count, o.FirstOffset, o.LastOffset,
			o.Identity, o.Checksum)
	}
	return nil
}

// dial connects with a certificate from a folder of the demo.
func (d *Demo) dial(ctx context.Context, folder, name string, more func(*client.Options)) (*client.Client, error) {
	base := filepath.Join(d.Dir, folder, name)
	o := client.Options{Servers: []string{d.broker.Ready.Client}, CertFile: base + ".crt", KeyFile: base + ".key",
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
	c, err := d.dial(ctx, "", d.Intruder, nil)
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
	d.show("intruder", "denied by %s, line %d", denied.Rule, denied.Line)
	return nil
}

// refuseStranger tries to connect with a plausible certificate from another CA.
func (d *Demo) refuseStranger(ctx context.Context) error {
	other, err := ca.New(demoTrustDomain)
	if err != nil {
		return err
	}
	d.Stranger = "stranger"
	if err := os.Mkdir(d.File(d.Stranger), 0o700); err != nil {
		return err
	}
	if err := d.Issue(other, ca.Request{Name: "orders", TTL: time.Hour}, d.Stranger); err != nil {
		return err
	}
	d.injectFault("stranger")
	c, err := d.dial(ctx, d.Stranger, "orders", nil)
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
	d.show("stranger", "refused in TLS")
	return nil
}

// resume cuts a connection and checks at both ends that the TLS session was resumed.
func (d *Demo) resume(ctx context.Context) error {
	d.injectFault("resume")
	var mu sync.Mutex
	var last net.Conn
	connected := make(chan *client.ConnectedEvent, 4)
	c, err := d.dial(ctx, "", "billing", func(o *client.Options) {
		o.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			mu.Lock()
			defer mu.Unlock()
			last = conn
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
	if _, err := c.WhoAmI(ctx); err != nil { // the client has received its session ticket by then
		return err
	}
	if d.NoResume {
		return d.checkResumed(ctx, c)
	}
	<-connected
	mu.Lock()
	last.Close()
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
	d.show("reconnect", "TLS session resumed, %s", who.Group)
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
	d.show("after kill -9", "%d of %d acknowledged records found", again.Count, d.Orders.Count)
	d.show("restart", "%d ms", took.Milliseconds())
	return nil
}

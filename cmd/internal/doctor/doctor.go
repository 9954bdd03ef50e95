package doctor

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
)

// problem is why a check failed.
type problem struct {
	what string
	next string // the one thing to do next
}

// examination holds the command's flags, and what each check leaves for the later ones.
type examination struct {
	a                  *cli.App
	publish, subscribe string // optional topics to ask the policy about
	kafka              string // optional HOST:PORT of a Kafka port

	options   client.Options
	source    *identity.ClientSource
	server    string // the entry of the settings that is being examined
	host      string
	addresses []string       // those of server, as HOST:PORT
	address   string         // the one that is being examined
	client    *client.Client // connected to the first address that works

	results []result
}

// check is a step of connecting. It returns a finding, or a problem that makes the next steps pointless. A check that
// does not apply returns neither.
type check struct {
	name string
	run  func(*examination, context.Context) (string, *problem)
}

// The checks, in order.
var (
	localChecks = []check{
		{"settings", (*examination).settings},
		{"certificate", (*examination).certificate},
		{"ca", (*examination).roots},
	}
	serverChecks = []check{
		{"address", (*examination).resolve},
	}
	addressChecks = []check{
		{"network", (*examination).connect},
		{"tls", (*examination).handshake},
		{"broker", (*examination).dial},
	}
	clusterChecks = []check{
		{"rights", (*examination).rights},
		{"kafka", (*examination).kafkaPort},
		{"tier", (*examination).tier},
	}
)

// result is the outcome of one check.
type result struct {
	Check   string `json:"check"`
	Server  string `json:"server,omitempty"`
	OK      bool   `json:"ok"`
	Finding string `json:"finding"`
	Next    string `json:"next,omitempty"`
}

// NewCommand returns `waxwing doctor`.
func NewCommand(a *cli.App) *cobra.Command {
	e := &examination{a: a}
	c := &cobra.Command{
		Use:   "doctor",
		Short: "Diagnose why a connection to a broker fails",
		Long: `Check a connection step by step: settings, certificate, address, network, TLS, broker response and
permissions. The command checks every configured server, and every address that a host name resolves
to. For each address, it stops at the first failed step and suggests a remedy. Like other commands,
it uses the current context.

With the 'observe' permission, the command also checks that every node can access the tiered storage
bucket and, with --kafka, that every voter has a Kafka listener.`,
		Example: `  waxwing doctor
  waxwing doctor --publish orders.eu
  waxwing doctor --kafka localhost:9093`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			e.run(c.Context())
			if err := c.Context().Err(); err != nil { // An interrupted check says nothing about the broker.
				return err
			}

			if err := show(a, e.results); err != nil {
				return err
			}

			if slices.ContainsFunc(e.results, func(r result) bool { return !r.OK }) {
				return &cli.ExitError{Code: cli.ExitFailure}
			}
			return nil
		}}

	c.Flags().StringVar(&e.publish, "publish", "", "also check the permission to publish to this `topic`")
	c.Flags().StringVar(&e.subscribe, "subscribe", "", "also check the permission to subscribe to this `topic`")
	c.Flags().StringVar(&e.kafka, "kafka", "",
		"also check the Kafka listener at `HOST:PORT`, and show why Kafka clients with your identity were rejected")
	return c
}

// run examines all servers, because a client that works with one of them hides the faults of the others.
func (e *examination) run(ctx context.Context) {
	if !e.runChecks(ctx, "", localChecks) {
		return
	}

	for _, server := range e.options.Servers {
		e.server = server
		if !e.runChecks(ctx, server, serverChecks) {
			continue
		}

		for _, address := range e.addresses {
			e.address = address
			e.runChecks(ctx, address, addressChecks)
		}
	}

	if e.client != nil {
		e.runChecks(ctx, "", clusterChecks)
		disconnect(ctx, e.client)
	}
}

// runChecks notes the results of checks up to the first that fails, and reports whether all have passed.
func (e *examination) runChecks(ctx context.Context, server string, checks []check) bool {
	for _, c := range checks {
		if c.name == "kafka" && e.kafka == "" {
			continue
		}

		finding, p := c.run(e, ctx)
		if p != nil {
			e.results = append(e.results, result{Check: c.name, Server: server, Finding: p.what, Next: p.next})
			return false
		}
		if finding != "" {
			e.results = append(e.results, result{Check: c.name, Server: server, OK: true, Finding: finding})
		}
	}

	return true
}

func disconnect(ctx context.Context, c *client.Client) {
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()

	_ = c.Close(closing) // nothing was sent that could be lost
}

func show(a *cli.App, results []result) error {
	t := &cli.Table{Head: []string{"CHECK", "", "FINDING"}}
	for _, r := range results {
		verdict := "ok"
		if !r.OK {
			verdict = "FAILED"
		}
		if !strings.Contains(r.Finding, r.Server) {
			r.Finding = r.Server + ": " + r.Finding
		}

		t.Add(r.Check, verdict, r.Finding)
		if r.Next != "" {
			t.Add("", "next", r.Next)
		}
	}

	return a.Print(results, t)
}

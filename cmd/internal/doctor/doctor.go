package doctor

import (
	"context"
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

	options client.Options
	source  *identity.ClientSource
	host    string
	address string // HOST:PORT
	client  *client.Client
}

// checks are the steps of connecting, in order. Each returns a finding, or a problem that makes the later checks
// pointless. A check that does not apply returns neither.
var checks = []struct {
	name string
	run  func(*examination, context.Context) (string, *problem)
}{
	{"settings", (*examination).settings},
	{"certificate", (*examination).certificate},
	{"address", (*examination).resolve},
	{"network", (*examination).connect},
	{"tls", (*examination).handshake},
	{"broker", (*examination).dial},
	{"rights", (*examination).rights},
	{"kafka", (*examination).kafkaPort},
	{"tier", (*examination).tier},
}

// result is the outcome of one check.
type result struct {
	Check   string `json:"check"`
	OK      bool   `json:"ok"`
	Finding string `json:"finding"`
	Next    string `json:"next,omitempty"`
}

// NewCommand returns `waxwing doctor`.
func NewCommand(a *cli.App) *cobra.Command {
	e := &examination{a: a}
	c := &cobra.Command{
		Use:   "doctor",
		Short: "Find out why a connection to a broker fails, and what to do",
		Long: `Check a connection step by step: settings, certificate, address, network, TLS, the broker's answer,
and rights. The command stops at the first step that fails and prints what to do next. Like every
other command, it uses the current context. With the right 'observe' it also checks that every
node can use the bucket of tiered topics.`,
		Example: `  waxwing doctor
  waxwing doctor --publish orders.eu
  waxwing doctor --kafka localhost:9093`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			results := e.run(c.Context())
			if err := show(a, results); err != nil {
				return err
			}

			// The checks stop at the first failure, so only the last result can be one.
			if !results[len(results)-1].OK {
				return &cli.ExitError{Code: cli.ExitFailure}
			}
			return nil
		}}

	c.Flags().StringVar(&e.publish, "publish", "", "also check the right to publish to this `topic`")
	c.Flags().StringVar(&e.subscribe, "subscribe", "", "also check the right to subscribe to this `topic`")
	c.Flags().StringVar(&e.kafka, "kafka", "",
		"also check the Kafka port at `HOST:PORT`, and show why Kafka clients with your identity were refused")
	return c
}

// run stops at the first check that fails.
func (e *examination) run(ctx context.Context) (results []result) {
	defer func() {
		if e.client != nil {
			closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			_ = e.client.Close(closing) // nothing was sent that could be lost
		}
	}()

	for _, c := range checks {
		if c.name == "kafka" && e.kafka == "" {
			continue
		}

		finding, p := c.run(e, ctx)
		if p != nil {
			return append(results, result{Check: c.name, Finding: p.what, Next: p.next})
		}
		if finding != "" {
			results = append(results, result{Check: c.name, OK: true, Finding: finding})
		}
	}

	return results
}

func show(a *cli.App, results []result) error {
	t := &cli.Table{Head: []string{"CHECK", "", "FINDING"}}
	for _, r := range results {
		verdict := "ok"
		if !r.OK {
			verdict = "FAILED"
		}
		t.Add(r.Check, verdict, r.Finding)
		if r.Next != "" {
			t.Add("", "next", r.Next)
		}
	}

	return a.Print(results, t)
}

package policy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity/policy"
)

// NewCommand returns `waxwing policy`.
func NewCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("policy", "Show, check, explain and replace the access policy (ACLs)",
		newPolicyCheck(a),
		newPolicyExplain(a),
		newPolicyApply(a), newPolicyShow(a), newPolicyDiff(a), newPolicyReset(a))
}

// documentBytesRead is above the size limit of a policy, so that Compile can report a document that is too large.
const documentBytesRead = 2 * policy.DocumentBytesMax

// readDocument reads a policy document; "-" is standard input.
func readDocument(a *cli.App, name string) ([]byte, error) {
	if name == "-" {
		doc, err := io.ReadAll(io.LimitReader(a.InterruptibleStdin(), documentBytesRead))
		return policy.Text(doc), err
	}
	doc, err := cli.ReadBounded(name, documentBytesRead)
	if err != nil {
		return nil, cli.UsageError("policy: %w", err)
	}
	return policy.Text(doc), nil
}

// ReadChecked reads a policy document, compiles it and runs its tests. It prints the warnings of the policy.
func ReadChecked(a *cli.App, name string) ([]byte, error) {
	doc, err := readDocument(a, name)
	if err != nil {
		return nil, err
	}

	p, err := Compile(name, doc)
	if err != nil {
		return nil, err
	}

	if !p.HasAdmin() {
		a.Warnf("warning: %s: %s", name, policy.NoAdminWarning)
	}
	for _, warning := range p.Warnings() {
		a.Warnf("warning: %s: %v", name, warning)
	}
	return doc, nil
}

// parsePolicy parses a document. The error lists every problem with its line.
func parsePolicy(name string, doc []byte) (*policy.Policy, error) {
	p, err := policy.Compile(doc, 0)
	var problems policy.Errors
	if !errors.As(err, &problems) {
		return p, err
	}
	var text strings.Builder
	for _, f := range problems {
		text.WriteString("\n" + (&cli.ValueError{At: cli.Origin{Text: name, Line: f.Line}, Text: f.Text}).Error())
	}
	return nil, cli.UsageError("the policy has %s:%s", cli.Plural(len(problems), "error"), text.String())
}

// Compile reads a document and runs its tests.
func Compile(name string, doc []byte) (*policy.Policy, error) {
	p, err := parsePolicy(name, doc)
	if err != nil {
		return nil, err
	}

	if err := p.CheckPatterns(); err != nil {
		return nil, cli.UsageError("%s: %w", name, err)
	}

	failures := p.Test()
	if len(failures) == 0 {
		return p, nil
	}

	var text strings.Builder
	for _, f := range failures {
		text.WriteString("\n" + name + ": " + f.String())
	}
	return nil, cli.UsageError("%s of the policy failed:%s", cli.Plural(len(failures), "test"), text.String())
}

func newPolicyCheck(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "check FILE", Short: "Check a policy document and run its tests, without a broker",
		Aliases: []string{"test"},
		Args:    cli.Args(cobra.ExactArgs(1)), RunE: func(_ *cobra.Command, args []string) error {
			if _, err := ReadChecked(a, args[0]); err != nil {
				return err
			}
			a.Infof("%s: valid, and its tests pass", args[0])
			return nil
		}}
}

// newPolicyExplain returns `waxwing policy explain`. A denial is printed and also sets the exit code, for scripts.
func newPolicyExplain(a *cli.App) *cobra.Command {
	var identity, action, topic, groupName, issued, file string
	verbs := policy.VerbNames()
	c := &cobra.Command{Use: "explain",
		Short: "Show whether an identity may perform an action, and which rule decides",
		Args:  cli.Args(cobra.NoArgs), RunE: func(c *cobra.Command, _ []string) error {
			if action == "" {
				return cli.UsageError("policy explain: --action is required (%s)", verbs)
			}
			if _, err := policy.ParseVerb(action); err != nil {
				return cli.UsageError("policy explain: --action: %w", err)
			}

			// An action has one kind of resource, so only one of --topic, --for and --group can apply.
			if topic != "" && issued != "" || groupName != "" && topic+issued != "" {
				return cli.UsageError("policy explain: give only one of --topic, --group and --for")
			}

			resource := topic + issued
			if groupName != "" {
				resource = "group:" + groupName
			}

			d, err := explain(c.Context(), a, identity, action, resource, file)
			if err != nil {
				return err
			}

			err = a.Print(d, decisionTable(d))
			if err == nil && !d.Allow {
				return &cli.ExitError{Code: cli.ExitDenied, Err: nil}
			}
			return err
		}}

	f := c.Flags()
	f.StringVar(&identity, "identity", "",
		"identity to check (default: your own; other identities require the 'admin' permission)")
	f.StringVar(&action, "action", "", "one of "+verbs)
	f.StringVar(&topic, "topic", "", "topic or pattern")
	f.StringVar(&groupName, "group", "", "consumer group")
	f.StringVar(&issued, "for", "", "with --action issue: the identity of the certificate")
	f.StringVarP(&file, "file", "f", "", "evaluate this policy document instead of asking a broker")
	return c
}

func decisionTable(d *admin.Decision) *cli.Table {
	t := &cli.Table{}
	word := "denied"
	if d.Allow {
		word = "allowed"
	}

	t.Add("decision", word)
	t.Add("rule", cli.OrDash(d.Rule))
	t.Add("line", cli.OrDash(d.Line))
	t.Add("version", cli.OrDash(d.Version))
	t.Add("reason", d.Reason)
	for _, r := range d.Require {
		t.Add("require", r)
	}

	for _, q := range d.Quotas {
		t.Add("quota", q)
	}
	return t
}

// explain asks the broker, or evaluates a local document.
func explain(ctx context.Context, a *cli.App, identity, action, resource, file string) (*admin.Decision, error) {
	if file != "" {
		return explainOffline(a, identity, action, resource, file)
	}
	var out *admin.Decision
	err := a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		d, err := admin.New(c).Policy().Explain(ctx, identity, action, resource)
		out = &d
		return err
	})
	return out, err
}

// explainOffline evaluates a policy file without a broker. There is no connection to take an identity from, so the
// caller must name one.
func explainOffline(a *cli.App, identity, action, resource, file string) (*admin.Decision, error) {
	if identity == "" {
		return nil, cli.UsageError("policy explain -f: --identity is required")
	}

	verb, err := policy.ParseVerb(action)
	if err != nil {
		return nil, cli.UsageError("policy explain: %w", err)
	}

	doc, err := readDocument(a, file)
	if err != nil {
		return nil, err
	}

	// The document's tests are not run, so a policy whose tests fail can still be explained.
	p, err := parsePolicy(file, doc)
	if err != nil {
		return nil, err
	}

	d, err := p.For(identity).Explain(verb, resource)
	if err != nil {
		return nil, cli.UsageError("policy explain: %w", err)
	}

	out := &admin.Decision{Allow: d.Allow, Rule: d.Rule,
		Line: uint64(d.Line), Version: d.Version, Reason: d.Reason,
		Require: p.For(identity).Requirements().List()}
	if d.Allow {
		out.Quotas = p.Quotas(identity, verb, resource, nil)
	}
	return out, nil
}

// newPolicyApply returns `waxwing policy apply`.
func newPolicyApply(a *cli.App) *cobra.Command {
	var file string
	var expect int64
	var force bool
	c := &cobra.Command{Use: "apply -f FILE", Short: "Replace the policy; its tests must pass",
		Long: `Replace the policy. The new policy's tests must pass.

The command first lists the permission changes: "+" marks a change that can grant more access, and
"-" one that can grant less. If there are any and standard input is a terminal, it prompts for
confirmation; -y skips the prompt. If someone else changes the policy before you confirm, the
command fails without changing anything.`,
		Args: cli.Args(cobra.NoArgs), RunE: func(c *cobra.Command, _ []string) error {
			if file == "" {
				return cli.UsageError("policy apply: -f FILE is required")
			}

			doc, err := readDocument(a, file)
			if err != nil {
				return err
			}

			next, err := Compile(file, doc)
			if err != nil {
				return err
			}

			return a.WithClient(c.Context(), func(ctx context.Context, c *client.Client) error {
				now, err := admin.New(c).Policy().Get(ctx)
				if err != nil {
					return err
				}

				version := now.Version
				if expect >= 0 {
					version = uint64(expect)
				}

				// The broker decides about a document that is in force already, because that may be a repeated command.
				if version != now.Version && now.Document != string(doc) {
					return fmt.Errorf("policy apply: conflict: version %d is in force, not %d; see: waxwing policy diff -f %s",
						now.Version, version, file)
				}

				review := NewReview(&now, next)
				review.Show(a)
				if err := review.Confirm(a); err != nil {
					return err
				}

				// The broker replaces only the version that was shown, so that a concurrent change is not overwritten.
				d, err := admin.New(c).Policy().Apply(ctx, admin.PolicyChange{Document: doc, Expect: version, Force: force})
				if err != nil {
					return err
				}

				t := &cli.Table{}
				t.Add("version", d.Version)
				return a.Print(d, t)
			})
		}}

	c.Flags().StringVarP(&file, "file", "f", "", "policy document; - reads standard input")
	c.Flags().Int64Var(&expect, "expect", -1,
		"fail unless this policy version is active (default: the version when the command starts)")
	c.Flags().BoolVar(&force, "force", false, "apply the policy even if it locks out you or the last administrator")
	return c
}

func newPolicyShow(a *cli.App) *cobra.Command {
	var local bool
	c := &cobra.Command{Use: "show", Short: "Show the active policy",
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			p := admin.New(c).Policy()
			if local {
				p = p.Local()
			}

			d, err := p.Get(ctx)
			if err != nil {
				return err
			}
			if a.Flags.Output == "json" {
				return a.PrintJSON(d)
			}

			a.Infof("# version %d, by %s, %s", d.Version, cli.Printable(d.ChangedBy), cli.FormatTime(d.Changed))
			_, err = io.WriteString(a.Stdout, d.Document)
			return err
		})}

	cli.LocalFlag(c, &local)
	return c
}

func newPolicyDiff(a *cli.App) *cobra.Command {
	var file string
	c := &cobra.Command{Use: "diff -f FILE",
		Short: "Compare a document with the active policy (exit code 1 if they differ)", Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			if file == "" {
				return cli.UsageError("policy diff: -f FILE is required")
			}

			doc, err := readDocument(a, file)
			if err != nil {
				return err
			}

			return a.WithClient(c.Context(), func(ctx context.Context, c *client.Client) error {
				d, err := admin.New(c).Policy().Get(ctx)
				if err != nil {
					return err
				}
				return showDiff(a, &diffJSON{d.Version, file, DiffLines(string(d.Document), string(doc))})
			})
		}}

	c.Flags().StringVarP(&file, "file", "f", "", "policy document; - reads standard input")
	return c
}

// diffJSON is what policy diff prints.
type diffJSON struct {
	Version uint64   `json:"version"` // the version in force
	File    string   `json:"file"`
	Lines   []string `json:"lines"` // "-" lines are only in force, "+" lines only in the file; empty if equal
}

func showDiff(a *cli.App, d *diffJSON) error {
	var err error
	switch {
	case a.Flags.Output == "json":
		err = a.PrintJSON(d)
	case len(d.Lines) > 0:
		_, err = fmt.Fprintf(a.Stdout, "--- version %d\n+++ %s\n%s\n", d.Version, d.File, strings.Join(d.Lines, "\n"))
	}
	if err == nil && len(d.Lines) > 0 {
		return &cli.ExitError{Code: cli.ExitFailure, Err: nil}
	}
	return err
}

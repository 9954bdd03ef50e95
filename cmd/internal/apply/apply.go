package apply

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// NewCommand returns `waxwing apply`. It reads the files, plans the changes, checks them, and makes them.
func NewCommand(a *cli.App) *cobra.Command {
	var files []string
	var dryRun, prune bool
	var match string
	c := &cobra.Command{Use: "apply -f FILE", Short: "Apply topics, groups and the policy from YAML files",
		Long: `Update topics, groups and the policy to match YAML files, such as the output of 'waxwing export':

  topics:
    orders.eu: {partitions: 3, max_age: 7d}
  groups:
    billing: {topics: [orders.eu], max_deliver: 5}
  policy: {file: policy.yaml}

Omitted settings are set to their defaults, except that a protected topic stays protected. All files
and changes are validated before the first change is made. Topics and groups are deleted only with
--prune.

If permissions would change, or a topic would delete records sooner, the command reports this and,
in a terminal, prompts for confirmation. Scripts must pass -y if stored records would be deleted
immediately, or if the topic that would lose records was restored with 'topic restore'.`,
		Args: cli.Args(cobra.NoArgs), RunE: func(c *cobra.Command, _ []string) error {
			switch err := checkMatch(match); {
			case len(files) == 0:
				return cli.UsageError("apply: -f FILE is required")
			case match != "" && !prune:
				return cli.UsageError("apply: --match only limits --prune; give both, or omit it")
			case err != nil:
				return err
			case prune:
				match = cmp.Or(match, ">") // from here on, an empty match means that nothing is pruned
			}

			m, err := readManifest(a, files)
			if err != nil {
				return err
			}

			return a.WithClient(c.Context(), func(ctx context.Context, c *client.Client) error {
				p, err := newPlan(ctx, c, m, match)
				if err != nil {
					return err
				}

				// The changes are separate requests, and a failure would leave the earlier ones in place. So
				// everything that can be checked is checked before the first one.
				if err := p.checkRights(ctx, dryRun); err != nil {
					return err
				}
				if err := p.checkWithBroker(ctx); err != nil {
					return err
				}
				if err := p.previewDeletions(ctx); err != nil {
					return err
				}

				return run(ctx, a, p, dryRun)
			})
		}}

	f := c.Flags()
	f.StringArrayVarP(&files, "file", "f", nil,
		"YAML `file`, or a directory of *.yaml and *.yml files; - reads standard input; repeatable")
	f.BoolVar(&dryRun, "dry-run", false, "show the changes without applying them; exit with code 1 if there are any")
	f.BoolVar(&prune, "prune", false, "also delete the topics and groups that the files do not declare")
	f.StringVar(&match, "match", "", "with --prune: delete only names that match this `pattern`")
	return c
}

func checkMatch(pattern string) error {
	if _, err := topic.ParsePattern(cmp.Or(pattern, ">")); err != nil {
		return cli.UsageError("--match: %w", err)
	}
	return nil
}

// run prints the changes and makes them, in order. With -o json it prints them afterwards, even after a failure,
// because the JSON says which ones were made.
func run(ctx context.Context, a *cli.App, p *plan, dryRun bool) (err error) {
	changes := p.changes
	if a.Flags.Output == "json" {
		defer func() { err = cmp.Or(err, a.PrintJSON(append([]*change{}, changes...))) }()
	} else if _, err := io.WriteString(a.Stdout, describe(changes)); err != nil {
		return fmt.Errorf("nothing was changed, because the changes could not be printed: %w", err)
	}

	p.review.Show(a)

	count := cli.Plural(len(changes), "change")
	prunes := slices.ContainsFunc(changes, func(c *change) bool { return c.Action == "delete" })
	deletesRecords := slices.ContainsFunc(changes, func(c *change) bool { return a.MustConfirm(c.loss) })

	// A restore may raise the limits of a topic. A script that applies an unchanged file would lower them again, and
	// delete the restored records although nobody has decided that.
	undoesRestore := slices.ContainsFunc(changes, func(c *change) bool { return c.loss.Restored })

	switch {
	case len(changes) == 0:
		a.Infof("the cluster matches the files")
		return nil
	case dryRun:
		// As with diff, exit code 1 tells a script that there is a difference.
		a.Infof("%s needed; none was made (--dry-run)", count)
		return &cli.ExitError{Code: cli.ExitFailure}
	case prunes, undoesRestore, deletesRecords:
		if a.Flags.Output == "json" { // The JSON comes too late for the decision.
			a.ShowStakes(strings.TrimSpace(describe(changes)))
		}
		if err := a.Confirm("Make " + count + ", including the deletions?"); err != nil {
			return err
		}
	default:
		if err := p.review.Confirm(a); err != nil {
			return err
		}
	}

	for i, c := range changes {
		a.Waitingf("change %d of %d: %v", i+1, len(changes), c)
		if err := c.carryOut(ctx, a); err != nil {
			return fmt.Errorf("stopped after %d of %s; to continue, apply the files again: %w", i, count, err)
		}
		c.Done = true
		a.WarnUnattached(&c.group)
	}

	// A topic may be created after the group that ranks it.
	for _, c := range changes {
		a.WarnUnmatchedRanks(ctx, p.client, &c.group)
	}

	a.Infof("%s made", count)
	return nil
}

// carryOut makes a change. It asks again if the change would delete more than was shown.
func (c *change) carryOut(ctx context.Context, a *cli.App) error {
	if c.preview == nil {
		return c.do(ctx, client.TopicLoss{})
	}

	deletion := &cli.Deletion{Question: "Still " + c.String() + "?", Tunes: c.Action == "alter", Preview: c.preview,
		Do: c.do}
	return a.DeleteConfirmed(ctx, deletion, c.loss)
}

func describe(changes []*change) string {
	var text strings.Builder
	for _, c := range changes {
		fmt.Fprintln(&text, c)
		for _, line := range c.Details {
			fmt.Fprintln(&text, "   ", cli.Printable(line))
		}
	}
	return text.String()
}

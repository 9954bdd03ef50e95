package top

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/group"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
)

// NewCommand returns `waxwing top`.
func NewCommand(a *cli.App) *cobra.Command {
	interval := units.Duration(2 * time.Second)
	count := uint(0)
	c := &cobra.Command{Use: "top", Short: "Monitor the busiest topics and identities, and consumer lag",
		Long: `Show the busiest topics and identities, and the groups with dead records or the highest consumer
lag, until you press Ctrl-C. Rates are averaged over 5 seconds.

Only topics and groups that you are allowed to describe are shown. Showing identities requires the
'observe' permission. When the output is a pipe, or with -o json, the command prints all rows once,
or as many times as -n specifies.`,
		Args: cli.Args(cobra.NoArgs), RunE: func(cmd *cobra.Command, _ []string) error {
			if time.Duration(interval) < 100*time.Millisecond {
				return cli.UsageError("top: --interval must be at least 100ms")
			}

			live := cli.IsTerminal(a.Stdout) && a.Flags.Output != "json"
			if !live {
				count = max(count, 1)
			}

			return a.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				return watch(ctx, a, c, time.Duration(interval), count, live)
			})
		}}

	c.Flags().Var(&interval, "interval", "refresh interval")
	c.Flags().UintVarP(&count, "count", "n", 0, "stop after `N` updates")
	return c
}

// watch shows count updates, or runs until ctx ends if count is 0. A live view redraws the terminal. It shows errors in
// its title and goes on, because people watch it during failovers.
func watch(ctx context.Context, a *cli.App, c *client.Client, interval time.Duration, count uint, live bool) error {
	// An interrupt is the normal end only if no number of updates was asked for.
	endless := count == 0
	interrupted := func() error {
		if endless {
			return nil
		}
		return context.Cause(ctx)
	}

	for now := range tick.NowAndEvery(ctx, interval) {
		v, err := load(ctx, c)
		v.Time = now.UTC()
		switch {
		case ctx.Err() != nil:
			return interrupted()
		case live:
			if err != nil {
				v.note = err.Error()
			}
			_, err = io.WriteString(a.Stdout, v.screen(cli.Size(a.Stdout)))
		case err != nil: // returned below
		case a.Flags.Output == "json":
			err = a.PrintJSON(v)
		default:
			_, err = io.WriteString(a.Stdout, strings.Join(v.lines(0, 0), "\n")+"\n\n")
		}

		// A count of 0 wraps around here, and so never runs out.
		count--
		if err != nil || count == 0 {
			return err
		}
	}
	return interrupted()
}

// view is one update. The lists begin with the busiest.
type view struct {
	Time    time.Time               `json:"time"`
	Topics  []client.TopicInfo      `json:"topics"`
	Traffic []admin.IdentityTraffic `json:"traffic"` // null without the right observe
	Groups  []client.GroupInfo      `json:"groups"`
	Silent  []string                `json:"silent_nodes,omitempty"`

	note string // shown in the title: an error, or why a part is missing
}

// load fetches one update. After an error, the view has the parts that were fetched before it.
func load(ctx context.Context, c *client.Client) (v view, err error) {
	if v.Topics, err = client.Collect(c.Topics().List(ctx, ">")); err != nil {
		return v, err
	}

	slices.SortStableFunc(v.Topics, func(a, b client.TopicInfo) int {
		return cmp.Or(cmp.Compare(b.BytesPerSecond, a.BytesPerSecond), cmp.Compare(b.Bytes, a.Bytes))
	})
	if v.Groups, err = client.Collect(c.Groups().ListWithLag(ctx)); err != nil {
		return v, err
	}

	slices.SortStableFunc(v.Groups, troubleFirst)

	// Ask the policy first, because a denied request would leave a line in the audit log at each update.
	if d, err := admin.New(c).Policy().Explain(ctx, "", "observe", ""); err != nil || !d.Allow {
		v.note = "to see identities, you need the permission observe"
		return v, err
	}

	v.Traffic, v.Silent, err = admin.New(c).Cluster().Traffic(ctx)
	if len(v.Silent) > 0 {
		v.note = "no response from " + strings.Join(v.Silent, ", ")
	}

	slices.SortFunc(v.Traffic, protocol.BusiestFirst)
	return v, err
}

// troubleFirst sorts groups with dead jobs before those that are only behind, because a screen shows few of them.
func troubleFirst(a, b client.GroupInfo) int {
	return cmp.Or(cmp.Compare(min(b.Lag.Dead, 1), min(a.Lag.Dead, 1)), cmp.Compare(b.Lag.Records, a.Lag.Records))
}

// screen returns what replaces the content of a terminal. It overwrites each line, so nothing flickers.
func (v *view) screen(width, height int) string {
	const home, clearLine, clearRest = "\x1b[H", "\x1b[K", "\x1b[J"
	width = cmp.Or(width, 80) - 1

	var text strings.Builder
	for _, line := range v.lines(width, cmp.Or(height, 24)-1) {
		fmt.Fprintf(&text, "%.*s%s\n", width, line, clearLine)
	}
	return home + text.String() + clearRest
}

// lines formats the view in about height lines of the given width. For both, 0 means no limit.
func (v *view) lines(width, height int) []string {
	const frameLines = 7 // the title, and an empty line and a heading for each table

	// All tables share one limit of rows, which is lowered until they fit. So short tables leave their room to the others.
	rowsMax := max(len(v.Topics), len(v.Traffic), len(v.Groups))
	for height > 0 && rowsMax > 1 &&
		frameLines+min(len(v.Topics), rowsMax)+min(len(v.Traffic), rowsMax)+min(len(v.Groups), rowsMax) > height {
		rowsMax--
	}

	topics := &cli.Table{
		Head:     []string{"TOPIC", "IN/S", "RECORDS/S", "STORED", "TIERED", "RECORDS"},
		Optional: []string{"STORED", "RECORDS", "TIERED"},
	}
	for _, t := range v.Topics[:min(len(v.Topics), rowsMax)] {
		topics.Add(t.Name, cli.Bytes(t.BytesPerSecond), fmt.Sprintf("%.1f", t.RecordsPerSecond), cli.Bytes(t.Bytes),
			cli.Bytes(t.TieredBytes), t.Records)
	}

	identities := &cli.Table{
		Head:     []string{"IDENTITY", "PUBLISH/S", "READ/S", "CONNS", "THROTTLED"},
		Optional: []string{"CONNS"},
	}
	for _, t := range v.Traffic[:min(len(v.Traffic), rowsMax)] {
		identities.Add(t.Identity, cli.Bytes(t.Publish.BytesPerSecond), cli.Bytes(t.Read.BytesPerSecond), t.Connections,
			cli.YesNo(t.Publish.Throttled || t.Read.Throttled))
	}

	groups := &cli.Table{
		Head:     []string{"GROUP", "LAG", "AGE", "MEMBERS", "DEAD", "ISSUES"},
		Optional: []string{"AGE"},
	}
	for _, g := range v.Groups[:min(len(v.Groups), rowsMax)] {
		groups.Add(append([]any{g.Name}, group.LagCells(&g)...)...)
	}

	title := fmt.Sprintf("%s  topics: %d  identities: %d  groups: %d  %s", v.Time.Format(time.TimeOnly), len(v.Topics),
		len(v.Traffic), len(v.Groups), cli.Printable(v.note))
	lines := []string{strings.TrimSpace(title)}
	for _, t := range []*cli.Table{topics, identities, groups} {
		lines = append(append(lines, ""), t.Lines(width)...)
	}
	return lines
}

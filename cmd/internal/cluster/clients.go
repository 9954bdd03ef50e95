package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// clientsJSON is what the command clients prints.
type clientsJSON struct {
	Clients []client.Connection `json:"clients"`
	Silent  []string            `json:"silent_nodes"`
}

// NewClientsCommand makes the command that lists client connections.
func NewClientsCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "clients", Short: "List the clients that are connected to any node",
		Long: `List the client connections of all nodes, those that expire soonest first. A connection expires with
its certificate, or earlier if the policy sets a maximum age. This needs the right 'observe'.

If a node does not answer, the clients of the others are listed and the exit code is 1.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			list, silent, err := c.Cluster().Clients(ctx)
			if err != nil {
				return err
			}
			return showClients(a, list, silent)
		})}
}

func showClients(a *cli.App, list []client.Connection, silent []string) error {
	slices.SortStableFunc(list, func(a, b client.Connection) int {
		return cmp.Or(a.Expires.Compare(b.Expires), cmp.Compare(a.Principal, b.Principal))
	})
	out := clientsJSON{append([]client.Connection{}, list...), append([]string{}, silent...)}
	t := &cli.Table{Head: []string{"IDENTITY", "NODE", "FROM", "VERSION", "KEY_EXCHANGE", "EXPIRES"}}
	for _, c := range list {
		t.Add(c.Principal, c.Node, c.RemoteAddr, cli.OrDash(c.Name), c.Group, c.Expires.UTC().Format(time.RFC3339))
	}
	if err := a.Print(out, t); err != nil || len(silent) == 0 {
		return err
	}
	return fmt.Errorf("the list is incomplete: no answer from %s; see: waxwing cluster status", strings.Join(silent, ", "))
}

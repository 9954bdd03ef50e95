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
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// clientsJSON is what the command clients prints.
type clientsJSON struct {
	Clients []admin.Connection      `json:"clients"`
	Traffic []admin.IdentityTraffic `json:"traffic"`
	Silent  []string                `json:"silent_nodes"`
}

// NewClientsCommand makes the command that lists client connections.
func NewClientsCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "clients", Short: "List client connections on all nodes",
		Long: `List the client connections on all nodes, ordered by expiry time, soonest first. A connection
expires with its certificate, or earlier if the policy sets a maximum age. Requires the 'observe'
permission.

PUBLISH/S and READ/S are bytes per second for the whole identity, across all nodes and protocols. An
identity with recent traffic is listed even if it has no open connection.

If a node does not respond, the command lists the clients of the other nodes and exits with code 1.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			list, silent, err := admin.New(c).Cluster().Clients(ctx)
			if err != nil {
				return err
			}
			traffic, missing, err := admin.New(c).Cluster().Traffic(ctx)
			if err != nil {
				return err
			}
			return showClients(a, list, traffic, slices.Compact(slices.Sorted(slices.Values(append(silent, missing...)))))
		})}
}

// showClients prints the connections with the traffic of their identities. silent are the nodes that did not answer; if
// there are any, it fails after printing.
func showClients(a *cli.App, list []admin.Connection, traffic []admin.IdentityTraffic, silent []string) error {
	slices.SortStableFunc(list, func(a, b admin.Connection) int {
		return cmp.Or(a.Expires.Compare(b.Expires), cmp.Compare(a.Principal, b.Principal))
	})

	// Appending to empty slices makes the JSON have [] instead of null.
	out := clientsJSON{append([]admin.Connection{}, list...), append([]admin.IdentityTraffic{}, traffic...),
		append([]string{}, silent...)}
	t := &cli.Table{
		Head: []string{"IDENTITY", "NODE", "FROM", "VERSION", "KEY_EXCHANGE", "EXPIRES", "PUBLISH/S",
			"READ/S"},
		Optional: []string{"NODE", "PUBLISH/S", "READ/S", "EXPIRES", "VERSION", "KEY_EXCHANGE"},
	}
	byIdentity := map[string]admin.IdentityTraffic{}
	for _, rates := range traffic {
		byIdentity[rates.Identity] = rates
	}

	for _, c := range list {
		rates := byIdentity[c.Principal]
		t.Add(c.Principal, c.Node, c.RemoteAddr, cli.OrDash(c.Name), c.Group, c.Expires.UTC().Format(time.RFC3339),
			cli.Bytes(rates.Publish.BytesPerSecond), cli.Bytes(rates.Read.BytesPerSecond))
	}

	// An identity can have recent traffic without an open connection.
	for _, rates := range traffic {
		if rates.Connections == 0 && rates.Publish.BytesPerSecond+rates.Read.BytesPerSecond > 0 {
			t.Add(rates.Identity, "-", "-", "-", "-", "-",
				cli.Bytes(rates.Publish.BytesPerSecond), cli.Bytes(rates.Read.BytesPerSecond))
		}
	}

	if err := a.Print(out, t); err != nil || len(silent) == 0 {
		return err
	}
	return fmt.Errorf("the list is incomplete: no response from %s; see: waxwing cluster status",
		strings.Join(silent, ", "))
}

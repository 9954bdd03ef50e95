package topic

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// NewTransactionCommand returns `waxwing transaction`.
func NewTransactionCommand(a *cli.App) *cobra.Command {
	return cli.CommandGroup("transaction", "List and abort open Kafka transactions",
		newTransactionList(a), newTransactionAbort(a))
}

func newTransactionList(a *cli.App) *cobra.Command {
	var name string
	c := &cobra.Command{Use: "ls", Short: "List open transactions", Args: cli.Args(cobra.NoArgs),
		Long: `List open transactions. Readers of the affected partitions wait until a transaction ends, which
happens no later than its DEADLINE. Listing the transactions of other identities requires the
'observe' or 'admin' permission.`,
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			list := []admin.TransactionInfo{}
			t := &cli.Table{
				Head:     []string{"ID", "IDENTITY", "BEGAN", "DEADLINE", "PARTITIONS", "TOPICS"},
				Optional: []string{"BEGAN", "TOPICS", "DEADLINE", "PARTITIONS"},
			}
			for info, err := range admin.New(c).Transactions(ctx, name) {
				if err != nil {
					return err
				}
				list = append(list, info)
				t.Add(info.ID, info.Identity, info.Began.UTC().Format(time.RFC3339), info.Deadline.UTC().Format(time.RFC3339),
					info.Partitions, strings.Join(info.Topics, ","))
			}

			return a.Print(list, t)
		})}

	c.Flags().StringVar(&name, "topic", "", "list only transactions with records in this `topic`")
	return c
}

func newTransactionAbort(a *cli.App) *cobra.Command {
	var identity string
	c := &cobra.Command{Use: "abort ID", Short: "Abort an open transaction", Args: cli.Args(cobra.ExactArgs(1)),
		Long: `Abort the open transaction with the given transactional ID. Its records are never made visible, and
its producer receives an error. The producer can still begin a new transaction. To prevent that,
revoke its certificate or remove its 'transact' permission.`,
		RunE: a.Connected(func(ctx context.Context, c *client.Client, args []string) error {
			return admin.New(c).AbortTransaction(ctx, args[0], identity)
		})}
	c.Flags().StringVar(&identity, "identity", "",
		"the producer's `identity`, if several identities use this transactional ID")
	return c
}

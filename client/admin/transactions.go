package admin

import (
	"context"
	"iter"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TransactionInfo describes an open transaction of a Kafka producer. Subscriptions and groups wait for it in the
// partitions that it has written to.
//
// For its fields, see [protocol.TransactionInfo].
type TransactionInfo = protocol.TransactionInfo

// Transactions iterates over the open transactions with records in a topic, sorted by ID. An empty topic stands for all
// topics. Seeing those of other identities needs the permission "observe" or "admin". An error ends the iteration.
func (c *Client) Transactions(ctx context.Context, topic string) iter.Seq2[TransactionInfo, error] {
	return rpc.Pages(func(from *string) ([]TransactionInfo, bool, error) {
		page, err := rpc.Call[*protocol.Transactions](ctx, c.caller, "list transactions", topic, rpc.Again,
			&protocol.TransactionList{Topic: topic, From: *from, After: c.caller.After(false)})
		if err != nil {
			return nil, false, err
		}
		*from = page.Next
		return page.Entries, page.Next != "", nil
	})
}

// AbortTransaction aborts the transaction that is open under a transactional id; if there is none, the error is
// client.ErrNotFound. identity may be empty unless several identities have one. It needs the permission "admin".
func (c *Client) AbortTransaction(ctx context.Context, id, identity string) error {
	return rpc.Change(ctx, c.caller, "abort transaction", id, rpc.Once,
		&protocol.TransactionAbort{ID: id, Identity: identity})
}

package client

import (
	"context"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Right is one permission that an identity is granted or denied.
//
// For its fields, see [protocol.Right].
type Right = protocol.Right

// Identity is how the broker sees this connection.
//
// For its fields, see [protocol.Identity].
type Identity = protocol.Identity

// WhoAmI asks the broker how it sees this connection.
func (c *Client) WhoAmI(ctx context.Context) (Identity, error) {
	return rpc.Value(rpc.Call[*protocol.Identity](ctx, caller{c}, "whoami", "", rpc.Again, &protocol.WhoAmI{}))
}

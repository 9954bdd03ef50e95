package membership

import (
	"context"
	"log/slog"

	"github.com/waxwing-mq/waxwing/cluster/internal/control"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
)

// Options are what most types of this package need.
type Options struct {
	Node    *raftnode.Node
	View    func() *state.View                                                  // the state as last applied
	Propose func(ctx context.Context, cmd []byte) (apply.Result, uint64, error) // cluster.Replica.ProposeAndWait
	Control *control.Client                                                     // nil = single node
	Logger  *slog.Logger

	// ReplaceLost and AcceptNew let the leader change members without an admin; see cluster.PeerOptions. Audit logs these
	// changes.
	ReplaceLost, AcceptNew bool
	Audit                  *slog.Logger
}

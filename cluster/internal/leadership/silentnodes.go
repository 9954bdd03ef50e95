package leadership

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/logrepeat"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// silentAfter is for how long a node may not answer without a warning. A quick restart causes none.
const silentAfter = 5 * time.Second

var errUnanswered = errors.New("its links are open, and requests wait")

// SilenceReporter makes the leader log when another node falls silent, now and then while it is, and when it is back.
type SilenceReporter struct {
	Node     *raftnode.Node
	Progress *transport.Progress
	Logger   *slog.Logger
}

// silence is what a leader knows of a node's last answer.
type silence struct {
	lastAnswer time.Time
	length     time.Duration // counted in checks, so that a pause of this process adds nothing
}

// Run reports until ctx ends.
func (r *SilenceReporter) Run(ctx context.Context) { r.Node.Leader().Lead(ctx, r.lead) }

func (r *SilenceReporter) lead(ctx context.Context) {
	var before map[string]silence
	for range tick.Aligned(ctx, healthInterval) {
		now := map[string]silence{}
		for _, s := range raftnode.Without(r.Node.Servers(), r.Node.ID()) {
			node := string(s.ID)
			now[node] = r.check(node, before[node])
		}
		before = now
	}
}

// check logs what has changed since the last check of a node.
func (r *SilenceReporter) check(node string, s silence) silence {
	progress := r.Progress.Of(node)
	if progress.At.After(s.lastAnswer) {
		if s.length >= silentAfter {
			r.Logger.Warn("a node is responding again", "peer", node, "after", s.length.String())
		}
		return silence{lastAnswer: progress.At}
	}

	s.length += healthInterval
	if s.length%logrepeat.Interval == silentAfter {
		r.Logger.Warn("a node does not respond; check its process, and the network to its peer port", "peer", node,
			"for", s.length.String(), "error", cmp.Or(progress.Err, errUnanswered))
	}
	return s
}

package session

import (
	"context"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Search runs a search of the topics when it is the turn of the caller's identity. search must not wait for anything.
//
// Patterns can make a search look at every topic. Hundreds of such requests at once would leave the state machine and
// raft so little CPU time that the node loses its leadership.
func (c *Caller) Search(search func()) {
	// The wait cannot be cancelled, or a client could skip it by disconnecting. So it cannot fail either.
	_ = c.Account.Searching.Acquire(context.Background(), 1)
	defer c.Account.Searching.Release(1)

	search()
}

// Refuses is cluster.Replica.Refuses. The dry run of a costly command waits for the turn of the identity.
func (c *Caller) Refuses(auth cluster.AuthVersion, cmd []byte) (apply.Result, bool) {
	// Commits must not wait behind searches. Nor must a revocation, because the thief may have the admin's identity.
	if !state.IsCostly(cmd) {
		return c.Node.Replica.Refuses(auth, cmd)
	}

	return c.Node.Replica.RefusesInTurn(c.Search, auth, cmd)
}

// TopicsOf returns the topics that a group consumes, by name. It includes those that the caller may not see.
func (c *Caller) TopicsOf(view *state.View, spec *protocol.GroupSpec) (topics []*topicstate.Topic) {
	c.Search(func() {
		view.TopicsOf(spec, func(t *topicstate.Topic) bool {
			topics = append(topics, t)
			return true
		})
	})

	return topics
}

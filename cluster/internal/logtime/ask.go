package logtime

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// lastAnswerWait is the grace for callers that must not wait for a dead node. A living one gets a moment, because it
// would log a broken handshake.
const lastAnswerWait = 500 * time.Millisecond

// askEach calls ask for all servers at once, and waits for the calls. Once a call reports that enough servers have
// answered, the context of the others ends after grace.
func askEach(ctx context.Context, servers []raft.Server, grace time.Duration,
	ask func(context.Context, raft.Server) (enough bool)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var first sync.Once
	var giveUp *time.Timer
	var requests sync.WaitGroup
	for _, server := range servers {
		requests.Go(func() {
			if ask(ctx, server) {
				first.Do(func() { giveUp = time.AfterFunc(grace, cancel) })
			}
		})
	}

	requests.Wait()
	if giveUp != nil {
		giveUp.Stop()
	}
}

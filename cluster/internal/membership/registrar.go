package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/internal/leadership"
	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
)

// Registrar writes the nodes' descriptions of themselves into the replicated state, while this node leads.
type Registrar struct {
	options   Options
	directory *Directory
	clock     *logtime.Clock
	lock      leadership.Lock
}

// NewRegistrar makes a registrar.
func NewRegistrar(o Options, d *Directory, c *logtime.Clock, lock leadership.Lock) *Registrar {
	return &Registrar{options: o, directory: d, clock: c, lock: lock}
}

// Run registers nodes until ctx ends.
func (r *Registrar) Run(ctx context.Context) {
	leaderTask{r.lock, r.directory.changed, r.registerAll,
		"registering the details of nodes failed; retrying; if this repeats, see: waxwing cluster status"}.run(ctx, r.options)
}

// registerAll registers the nodes in raft's configuration.
func (r *Registrar) registerAll(ctx context.Context) (err error) {
	if r.clock.NowMs() == 0 {
		return nil // a new cluster can write no entry before log time has begun
	}

	var errs []error
	for _, s := range r.options.Node.Servers() {
		next, ok := r.directory.latest(string(s.ID))
		if !ok || cmp.Or(raftnode.Disk(s.Address), next.Disk) != next.Disk {
			continue // no hello yet, or one from another disk
		}

		if string(s.Address) == r.options.Node.ID() { // it was a single node; the Reconciler gives raft the address
			next.Peer = r.directory.join.Address(next.Node)
		} else if _, next.Peer, err = raftnode.SplitAddress(s.Address); err != nil {
			return err
		}
		errs = append(errs, r.register(ctx, next))
	}

	return errors.Join(errs...)
}

// register proposes the parts of a node's description that differ from the replicated state. It ignores a node that was
// removed, or whose disk was replaced.
func (r *Registrar) register(ctx context.Context, next memberstate.Member) error {
	old, _ := r.options.View().Member(next.Node)
	if old.Removed || old.Retired(next.Disk) {
		return nil
	}

	// The recorded address wins, because an admin may just have changed it, and raft's configuration follows later.
	next.Peer = cmp.Or(old.Peer, next.Peer)

	// Take over the fields that a hello does not decide, so that the comparison sees only real changes. The key has a
	// command of its own.
	key := next.EncryptionKey
	next.AtMs = old.AtMs
	next.Standby = old.Standby
	next.Former = old.Former
	next.EncryptionKey = old.EncryptionKey

	var cmds [][]byte
	if next != old {
		cmds = append(cmds, state.Encode(&memberstate.SetMember{Member: next}))
	}

	if key != (memberstate.EncryptionKey{}) && key != old.EncryptionKey {
		cmds = append(cmds, state.Encode(&memberstate.SetEncryptionKey{Node: next.Node, Key: key}))
	}

	for _, cmd := range cmds {
		result, _, err := r.options.Propose(ctx, cmd)
		if err == nil && !result.Status.Done() {
			err = fmt.Errorf("node %s: %s", next.Node, result.Text)
		}
		if err != nil {
			return err
		}
	}

	return nil
}

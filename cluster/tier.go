package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/doubt"
	"github.com/waxwing-mq/waxwing/cluster/internal/offloader"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TierUploadsDefault is the default of Options.TierUploads.
const TierUploadsDefault = offloader.UploadsDefault

// openTier makes the log that readers use, and the offloader if there is a bucket.
func (g *Replica) openTier() {
	o := &g.options
	records := tier.Options{Local: o.Log, View: g.View, CacheBytes: o.TierCacheBytes, Logger: o.Logger}
	if o.Archive != nil {
		records.Bucket = o.Archive.Bucket
	}
	g.records = tier.NewLog(records)
	if o.Archive == nil {
		return
	}

	guard := &doubt.Guard{Bucket: o.Archive.Bucket, Keep: o.Archive.Keep, View: g.View, NowMs: g.clock.NowMs,
		Logger: o.Logger, Propose: g.ProposeAndWait}
	g.offloader = offloader.New(offloader.Options{Log: g.records, View: g.View, NowMs: g.clock.NowMs,
		Propose: g.ProposeAndWait, Logger: o.Logger, Keep: o.Archive.Keep, RetainEvery: o.RetainEvery,
		Uploads: o.TierUploads, OtherDiskShort: func() bool { return g.network.health.OtherDisks().Short },
		Guard: guard, FoundByMajority: g.foundByMajority,
		InspectArchive: func(ctx context.Context) error { return g.archiver.Inspect(ctx) }})
}

// Records returns the log from which clients read: this node's disk, and the tier before it.
func (g *Replica) Records() *tier.Log { return g.records }

// TierStatus describes the tier as this node sees it. It is nil if there is nothing to say about it.
func (g *Replica) TierStatus() *protocol.TierStatus {
	s := g.offloader.Describe(g.records.TierStatus())
	if a := g.archiver.Status(); s != nil && s.Error == "" && g.archiver.Halted() && a != nil && a.Error != "" {
		s.Error = "nothing is offloaded until the archive works: " + a.Error
	}
	if s != nil && s.Error == "" && g.offloader != nil && g.IsLeader() {
		if stopped := g.offloader.Guard.Problem(); stopped != nil {
			s.Error = stopped.Error()
		}
	}
	return s
}

// findTimeout is how long a node may take to look for some objects.
const findTimeout = 20 * time.Second

// foundByMajority is offloader.Options.FoundByMajority.
func (g *Replica) foundByMajority(ctx context.Context, names []string) error {
	for some := range slices.Chunk(names, protocol.TierFindMax) {
		if err := g.askVoters(ctx, some); err != nil {
			return err
		}
	}

	return nil
}

// askVoters returns as soon as this node and a majority have found the objects.
func (g *Replica) askVoters(ctx context.Context, names []string) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()

	voters := g.node.Voters()
	answers := make(chan error, len(voters))
	for _, s := range voters {
		if string(s.ID) == g.options.NodeID {
			answers <- nil // This node looks below, also if it has no vote.
		} else {
			asking.Go(func() { answers <- g.network.control.Find(ctx, s.Address, names) })
		}
	}

	if err := g.records.Find(ctx, names); err != nil {
		return err
	}

	var found int
	var refusal error
	for range voters {
		if err := <-answers; err != nil {
			refusal = cmp.Or(refusal, err)
			continue
		}

		found++
		if found > len(voters)/2 {
			return nil
		}
	}

	return fmt.Errorf("only %d of %d voters find what node %s has just written; give all nodes the same bucket: %w",
		found, len(voters), g.options.NodeID, refusal)
}

// ConfirmLoss returns nil if the cluster's bucket can give none of the records of a range in a partition's tier.
func (g *Replica) ConfirmLoss(ctx context.Context, p *state.Partition, lost state.OffsetRange) error {
	if g.offloader == nil {
		return errNoBucket
	}

	return g.offloader.ConfirmLoss(ctx, p, lost)
}

var errNoBucket = errors.New("this node has no archive.url")

// ErrUnknownCluster says that the bucket has no objects of a cluster.
var ErrUnknownCluster = offloader.ErrUnknownCluster

// RemoveClusterObjects deletes, for some seconds, objects that a restored cluster has left in the bucket. It reports
// whether there are more. An *OutcomeError says that the leader has not confirmed the caller's right.
func (g *Replica) RemoveClusterObjects(ctx context.Context, auth AuthVersion, cluster string,
	withArchive bool) (deleted uint64, more bool, _ error) {
	if g.offloader == nil {
		return 0, false, errNoBucket
	}

	// No command passes the leader, which would refuse one under an old policy.
	if err := g.ConfirmAuthVersion(ctx, auth); err != nil {
		return 0, false, propose.RejectedBy(err)
	}

	return g.offloader.RemoveCluster(ctx, cluster, withArchive)
}

// Resumption returns the command with which an administrator lets the cluster delete in its bucket again.
func (g *Replica) Resumption(ctx context.Context, by string) (*state.ResumeDeletions, error) {
	if g.offloader == nil {
		return nil, errNoBucket
	}

	if cmd := state.Encode(&state.ResumeDeletions{}); g.View().NeedsUpgrade(cmd) {
		return nil, g.needsVersion("this", state.CommandSince(byte(state.CommandKind(cmd))))
	}

	return g.offloader.Guard.Resumption(ctx, by)
}

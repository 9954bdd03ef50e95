package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/cloneguard"
	"github.com/waxwing-mq/waxwing/cluster/internal/offloader"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TierUploadsDefault is the default of Options.TierUploads.
const TierUploadsDefault = offloader.UploadsDefault

// openTier makes the log that readers use, and the offloader if there is a bucket.
func (r *Replica) openTier() {
	o := &r.options
	records := tier.Options{Local: o.Log, View: r.View, CacheBytes: o.TierCacheBytes, Logger: o.Logger}
	if o.Archive != nil {
		records.Bucket = o.Archive.Bucket
	}
	r.records = tier.NewLog(records)
	if o.Archive == nil {
		return
	}

	guard := &cloneguard.Guard{Bucket: o.Archive.Bucket, Keep: o.Archive.Keep, View: r.View, NowMs: r.clock.NowMs,
		Logger: o.Logger, Propose: r.ProposeAndWait}
	r.offloader = offloader.New(offloader.Options{Log: r.records, View: r.View, NowMs: r.clock.NowMs,
		Propose: r.ProposeAndWait, Logger: o.Logger, Keep: o.Archive.Keep, RetainEvery: o.RetainEvery,
		Uploads: o.TierUploads, OtherDiskShort: func() bool { return r.network.health.OtherDisks().Short },
		Guard: guard, FoundByMajority: r.foundByMajority,
		InspectArchive: func(ctx context.Context) error { return r.archiver.Inspect(ctx) }})
}

// Records returns the log from which clients read. It covers this node's disk and the older records in the bucket.
func (r *Replica) Records() *tier.Log { return r.records }

// TierStatus describes the tier as this node sees it. It is nil if there is nothing to say about it.
func (r *Replica) TierStatus() *protocol.TierStatus {
	s := r.offloader.Describe(r.records.TierStatus())
	archive := r.archiver.Status()
	if s == nil || s.Error != "" {
		return s
	}

	archiveFails := archive != nil && archive.Error != ""
	if r.archiver.Halted() && archiveFails {
		s.Error = "no records move to the bucket until the archive works: " + archive.Error
	} else if r.offloader != nil && r.IsLeader() {
		if stopped := r.offloader.Guard.Problem(); stopped != nil {
			s.Error = stopped.Error()
		}
	}
	return s
}

// findTimeout is how long a node may take to look for some objects.
const findTimeout = 20 * time.Second

// foundByMajority returns nil if a majority of the voters finds the named objects in their buckets.
func (r *Replica) foundByMajority(ctx context.Context, names []string) error {
	for some := range slices.Chunk(names, protocol.TierFindMax) {
		if err := r.askVoters(ctx, some); err != nil {
			return err
		}
	}

	return nil
}

// askVoters returns nil as soon as this node and a majority of the voters have found the objects. Each node has its own
// bucket settings, so this shows that the leader has written to the bucket that the others read.
func (r *Replica) askVoters(ctx context.Context, names []string) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel() // runs before the wait above, and ends the requests to slow voters

	voters := r.node.Voters()
	answers := make(chan error, len(voters))
	for _, s := range voters {
		if string(s.ID) == r.options.NodeID {
			answers <- nil // this node is checked below, even if it is no voter
		} else {
			asking.Go(func() { answers <- r.network.control.Find(ctx, s.Address, names) })
		}
	}

	if err := r.records.Find(ctx, names); err != nil {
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
		found, len(voters), r.options.NodeID, refusal)
}

// ConfirmLoss returns nil if none of the tiered records in a range can be read from the cluster's bucket.
func (r *Replica) ConfirmLoss(ctx context.Context, p *topicstate.Partition, lost topic.OffsetRange) error {
	if r.offloader == nil {
		return errNoBucket
	}

	return r.offloader.ConfirmLoss(ctx, p, lost)
}

var errNoBucket = errors.New("this node has no archive.url")

// ErrUnknownCluster says that the bucket has no objects of a cluster.
var ErrUnknownCluster = offloader.ErrUnknownCluster

// RemoveClusterObjects deletes objects that a restored cluster has left in the bucket. It works for a few seconds, and
// reports whether objects remain. An *OutcomeError says that the leader has not confirmed the caller's right.
func (r *Replica) RemoveClusterObjects(ctx context.Context, auth AuthVersion, cluster string,
	withArchive bool) (deleted uint64, more bool, _ error) {
	if r.offloader == nil {
		return 0, false, errNoBucket
	}

	// The leader normally catches an outdated policy when it gets the command. There is no command here, so ask it.
	if err := r.ConfirmAuthVersion(ctx, auth); err != nil {
		return 0, false, propose.RejectedBy(err)
	}

	return r.offloader.RemoveCluster(ctx, cluster, withArchive)
}

// ResumeCommand returns the command with which an administrator lets the cluster delete in its bucket again.
func (r *Replica) ResumeCommand(ctx context.Context, by string) (*state.ResumeDeletions, error) {
	if r.offloader == nil {
		return nil, errNoBucket
	}

	return r.offloader.Guard.ResumeCommand(ctx, by)
}

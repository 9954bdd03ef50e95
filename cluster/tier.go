package cluster

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/cluster/internal/offloader"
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
	if g.records = tier.NewLog(records); o.Archive == nil {
		return
	}
	g.offloader = offloader.New(offloader.Options{Log: g.records, View: g.View, NowMs: g.clock.NowMs,
		Propose: g.ProposeAndWait, Logger: o.Logger, Keep: o.Archive.Keep, RetainEvery: o.RetainEvery,
		Uploads: o.TierUploads, OtherDiskShort: func() bool { return g.network.health.OtherDisks().Short },
		Finders: g.markerFinders})
}

// Records returns the log from which clients read: this node's disk, and the tier before it.
func (g *Replica) Records() *tier.Log { return g.records }

// TierStatus describes the tier as this node sees it. It is nil if there is nothing to say about it.
func (g *Replica) TierStatus() *protocol.TierStatus {
	s := g.offloader.Describe(g.records.TierStatus())
	if a := g.archiver.Status(); s != nil && s.Error == "" && g.archiver.Halted() && a != nil && a.Error != "" {
		s.Error = "nothing is offloaded until the archive works: " + a.Error
	}
	return s
}

// markerFinders is offloader.Options.Finders.
func (g *Replica) markerFinders(ctx context.Context, id string) (voters, others int) {
	var asking sync.WaitGroup
	var found atomic.Int64
	all := g.node.Voters()
	for _, s := range all {
		if string(s.ID) == g.options.NodeID || g.network.control == nil {
			continue
		}
		asking.Go(func() {
			answer, err := g.network.control.State(ctx, s.Address)
			if err == nil && answer.Figures.Tier != nil && answer.Figures.Tier.Marker == id &&
				answer.Figures.ArchiveSettings == g.archiver.SettingsID() { // a copy of the bucket has the marker, too
				found.Add(1)
			}
		})
	}
	asking.Wait()
	return len(all), int(found.Load())
}

package offloader

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Offloading to a bucket that only the leader sees would turn three copies of a record into one. Equal settings do not
// prove that the nodes share a bucket. Nor does the marker, because a copy of the bucket has it, too. The only proof is
// that the other nodes find an object that was just written.

const markerText = "The folder tier has the only copy of records of a Waxwing cluster. Do not delete anything in it.\n"

// checkMarker returns nil if the bucket has the marker of the tier, or if there is no tier.
func (o *Offloader) checkMarker(ctx context.Context) error {
	id := o.View().Tiering().ID
	if id == "" {
		return nil
	}

	return o.Log.Store.CheckMarker(ctx, id)
}

// prepareBucket checks, before any large upload, that the bucket has the marker and that a majority of the voters
// shares it. While no record is tiered, it begins a new tier in a bucket without the marker.
func (t *term) prepareBucket(ctx context.Context) error {
	err := tier.ErrNoMarker
	if id := t.View().Tiering().ID; id != "" {
		err = t.Log.Store.CheckMarker(ctx, id)
	}
	if _, partitions := t.View().TierBytes(); partitions == 0 && errors.Is(err, tier.ErrNoMarker) {
		err = t.beginTiering(ctx)
	}
	if err != nil || t.bucketShared {
		return err
	}

	_, err = t.probe(ctx)
	t.bucketShared = err == nil
	return err
}

// beginTiering gives the tier a new ID, because another bucket may have the marker of the last one.
func (t *term) beginTiering(ctx context.Context) error {
	id := rand.Text()
	if _, err := t.propose(ctx, state.Encode(&state.BeginTiering{ID: id})); err != nil {
		return err
	}

	return failpoint.Step("tier.marker", func() error {
		return t.Log.Store.Bucket.Put(ctx, tier.MarkerName(id), strings.NewReader(markerText))
	})
}

// confirm returns nil if a majority finds objects that this leader has just written.
func (t *term) confirm(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}

	err := t.FoundByMajority(ctx, names)
	t.bucketShared = err == nil
	return err
}

// probe writes a small object, and returns its name if a majority finds it.
func (o *Offloader) probe(ctx context.Context) (name string, _ error) {
	if err := o.checkMarker(ctx); err != nil {
		return "", err
	}

	name, err := o.writer().Probe(ctx)
	if err != nil {
		return "", err
	}

	return name, o.FoundByMajority(ctx, []string{name})
}

// ConfirmLoss is tier.Store.ConfirmLoss, on a node that has the same bucket as a majority. Any node may call it.
func (o *Offloader) ConfirmLoss(ctx context.Context, p *topicstate.Partition, lost topic.OffsetRange) error {
	if _, err := o.probe(ctx); err != nil {
		return err
	}
	if err := o.Log.Store.ConfirmLoss(ctx, p, lost); err != nil {
		return err
	}

	// A mount may have gone meanwhile.
	return o.checkMarker(ctx)
}

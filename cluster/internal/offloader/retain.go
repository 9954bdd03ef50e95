package offloader

import (
	"context"
	"math"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// slackPart is the part of a limit by which a tier may exceed it. Finding a cut costs requests.
const slackPart = 100

// retain applies the limits of age and size where they end in the bucket. Other cuts need no bucket, and are left to
// package retention. After those, it counts the bytes that are left.
func (t *term) retain(ctx context.Context) error {
	view, nowMs := t.View(), t.NowMs()
	if view.Tiering().ID == "" {
		return nil
	}

	var due []topic.PartitionID
	for p := range view.Partitions() {
		if p.Tier == nil {
			continue
		}

		spec := &view.TopicByIncarnation(p.Incarnation).Spec
		local, tiered := t.Log.PartitionBytes(p.ID)
		if spec.MaxAge > 0 && p.Tier.FirstMs < view.ExpiryMs(nowMs, spec.MaxAge)-spec.MaxAge.Milliseconds()/slackPart ||
			spec.MaxBytes > 0 && local+tiered > spec.MaxBytes+spec.MaxBytes/slackPart ||
			p.Tier.Counted != p.Tier.Gone(p.Low) {
			due = append(due, p.ID)
		}
	}

	_, err := t.change(ctx, due, func(w *tier.Writer, p *state.Partition) (*state.TierChange, error) {
		if p.Tier == nil {
			return nil, nil
		}
		return t.cut(ctx, w, *p)
	})
	return err
}

// cut returns the change that deletes what is beyond the limits, or nil.
func (t *term) cut(ctx context.Context, w *tier.Writer, p state.Partition) (c *state.TierChange, err error) {
	spec := &w.View.TopicByIncarnation(p.Incarnation).Spec
	keep := uint64(math.MaxUint64)
	c = tier.ChangeOf(&p)
	oldLow := p.Low
	if spec.MaxAge > 0 {
		if p.Low, c.FirstMs, err = t.Log.TimeInTier(ctx, "", &p, w.View.ExpiryMs(w.NowMs, spec.MaxAge)); err != nil {
			return nil, err
		}
	}
	if spec.MaxBytes > 0 {
		local, _ := t.Log.PartitionBytes(p.ID)
		counted, err := t.Log.CountBytes(p.ID) // the estimate is too high if the records that have moved were larger
		if err != nil {
			return nil, err
		}
		keep = spec.MaxBytes - min(local, counted, spec.MaxBytes)
	}

	c.Low, c.Bytes, err = t.Log.Store.Keep(ctx, &p, keep)
	c.Counted = p.Tier.Gone(c.Low)
	if err != nil || c.Low == oldLow && c.Counted == p.Tier.Counted && c.FirstMs == p.Tier.FirstMs {
		return nil, err
	}

	return c, nil
}

package offloader

import (
	"context"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// A tier may exceed a retention limit by 1/slackDivisor, because finding the new low offset costs requests.
const slackDivisor = 100

// retain applies the limits of age and size to records in the bucket. If a limit also deletes local records, package
// retention applies it, which needs no bucket. retain also recounts the size of tiers that something else has trimmed.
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
		slackMs := spec.MaxAge.Milliseconds() / slackDivisor
		tooOld := spec.MaxAge > 0 && p.Tier.FirstMs < view.ExpiryMs(nowMs, spec.MaxAge)-slackMs
		tooLarge := spec.MaxBytes > 0 && local+tiered > spec.MaxBytes+spec.MaxBytes/slackDivisor
		sizeIsStale := p.Tier.Counted != p.Tier.Gone(p.Low) // only the bucket knows the sizes of blocks
		if tooOld || tooLarge || sizeIsStale {
			due = append(due, p.ID)
		}
	}

	_, err := t.change(ctx, due, func(w *tier.Writer, p *topicstate.Partition) (*tierstate.TierChange, error) {
		// This is a newer view, in which the tier may be gone.
		if p.Tier == nil {
			return nil, nil
		}
		return t.applyRetention(ctx, w, *p)
	})
	return err
}

// applyRetention returns the change that deletes the tiered records beyond the topic's limits, and updates the size of
// the tier. It returns nil if nothing would change.
func (t *term) applyRetention(ctx context.Context, w *tier.Writer, p topicstate.Partition) (c *tierstate.TierChange,
	err error) {
	spec := &w.View.TopicByIncarnation(p.Incarnation).Spec
	keep := uint64(math.MaxUint64)
	c = tier.ChangeOf(&p)
	oldLow := p.Low

	// p is a copy. Raising its Low makes the size limit below start from the records that the age limit keeps.
	if spec.MaxAge > 0 {
		p.Low, c.FirstMs, err = t.Log.TimeInTier(ctx, "", &p, w.View.ExpiryMs(w.NowMs, spec.MaxAge))
		if err != nil {
			return nil, err
		}
	}

	// The tier may keep as much of the size limit as the local records leave. Their estimated size is too high if the
	// offloaded records were larger, which would delete too much. So count them as well, and use the lower number.
	if spec.MaxBytes > 0 {
		local, _ := t.Log.PartitionBytes(p.ID)
		counted, err := t.Log.Local.CountBytes(p.ID)
		if err != nil {
			return nil, err
		}
		keep = spec.MaxBytes - min(local, counted, spec.MaxBytes)
	}

	c.Low, c.Bytes, err = t.Log.Store.Keep(ctx, &p, keep)
	c.Counted = p.Tier.Gone(c.Low)
	unchanged := c.Low == oldLow && c.Counted == p.Tier.Counted && c.FirstMs == p.Tier.FirstMs
	if err != nil || unchanged {
		return nil, err
	}

	return c, nil
}

package offloader

import (
	"context"
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	markEveryMax = 24 * time.Hour
	lostAfter    = 7 // missed marks; until then a bucket may come back, so that its deleted records are swept
	erasesEach   = 4 // partitions for each upload, between two rounds
)

// markEvery is the time between two marks, each of which a sweep follows.
func (o *Offloader) markEvery() time.Duration { return min(markEveryMax, o.Keep/2) }

func (t *term) markDue() bool {
	s := t.View().Tiering()
	return s.ID != "" && t.NowMs()-s.LastMark().TimeMs >= t.markEvery().Milliseconds()
}

// mark takes the next step towards a mark. First, objects that begin with deleted records are replaced, a few at a
// time, so that the mark does not lead to them.
func (t *term) mark(ctx context.Context) error {
	if t.erasing == nil {
		for p := range t.View().Partitions() {
			if p.Tier != nil {
				t.erasing = append(t.erasing, p.ID)
			}
		}
	}
	if _, partitions := t.View().TierBytes(); partitions == 0 {
		t.erasing = nil
	}
	before := t.View().Tiering()
	switch err := t.Log.Store.CheckMarker(ctx, before.ID); {
	case errors.Is(err, tier.ErrNoMarker) && t.erasing == nil && // no record is left there, so it is no loss
		t.NowMs()-before.LastMark().TimeMs > lostAfter*t.markEvery().Milliseconds():
		_, err = t.propose(ctx, state.Encode(&state.BeginTiering{}))
		return err
	case err != nil:
		return err
	}
	if err := t.prepareBucket(ctx); err != nil {
		return err
	}

	some := t.erasing[:min(len(t.erasing), erasesEach*t.Uploads)]
	_, err := t.change(ctx, some, func(w *tier.Writer, p *state.Partition) (*state.TierChange, error) {
		if p.Tier == nil {
			return nil, nil
		}
		return w.Erase(ctx, p, t.Log.Scheduler().Task(t.isBehind).Yield)
	})
	if errors.Is(err, storage.ErrCorrupt) { // trying again would not help, and would hold up all sweeps
		t.Logger.Error("deleted records stay in the bucket, because their object cannot be read", "error", err)
	} else if err != nil {
		return err
	}
	t.erasing = t.erasing[len(some):]
	if len(t.erasing) > 0 {
		return nil
	}
	t.erasing = nil
	return t.addMark(ctx)
}

// addMark uploads a mark and commits it. A sweep follows, which must not check and lock the objects of a wrong bucket.
func (t *term) addMark(ctx context.Context) error {
	w := t.writer()
	mark, err := w.Mark(ctx)
	if err != nil {
		return err
	}

	if err := t.confirm(ctx, []string{tier.Name(0, mark.Part.TierObject)}); err != nil {
		return err
	}

	s := w.View.Tiering()
	_, err = t.propose(ctx, state.Encode(&state.MarkTiers{ID: s.ID, Add: mark, Forget: leastUseful(s.Marks)}))
	return err
}

// leastUseful returns the mark whose neighbours are closest, if there is no room for another one. Its objects then wait
// for the next mark.
func leastUseful(marks []state.TierMark) []uint64 {
	if len(marks) < state.TierMarksMax {
		return nil
	}
	gap := func(i int) int64 { return marks[i+1].TimeMs - marks[i-1].TimeMs }
	least := 1
	for i := 2; i < len(marks)-1; i++ {
		if gap(i) < gap(least) {
			least = i
		}
	}
	return []uint64{marks[least].Index}
}

package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/tier"
)

// ErrTierDamaged means that an entry can be restored, but not all of its tiered records can be read then.
var ErrTierDamaged = errors.New("objects in tiered storage are missing or corrupt")

// Tiered describes the records of a state that are only in the bucket. A restore does not copy them.
type Tiered struct {
	Marker  string  `json:"marker"`  // name of the marker object that identifies the bucket
	Records uint64  `json:"records"` // number of offsets, without those given up as lost
	Bytes   uint64  `json:"bytes"`
	Ranges  []Range `json:"ranges"` // sorted by topic and partition
}

// tieredOf describes the tiered records of a state. It returns nil if there are none.
func tieredOf(view *state.View) *Tiered {
	t := &Tiered{Marker: tier.MarkerName(view.Tiering().ID)}
	for p := range view.Partitions() {
		if p.Tier != nil {
			t.Records += uint64(p.Tier.End - p.Tier.Gone(p.Low))
			t.Bytes += p.Tier.Bytes
			t.Ranges = append(t.Ranges, Range{p.Topic, p.Index, p.Low, p.Tier.End - 1})
		}
	}

	if t.Ranges == nil {
		return nil
	}

	slices.SortFunc(t.Ranges, Range.compare)
	return t
}

// TierCheck says how much of the tier is checked. Each includes those before it.
type TierCheck string

// The checks.
const (
	TierMarker   TierCheck = "marker"   // the bucket has the marker object
	TierSizes    TierCheck = "sizes"    // every needed object exists with the right size
	TierContents TierCheck = "contents" // every needed object is read and verified
)

// TierReport is the result of a check.
type TierReport struct {
	*Tiered
	Checked     TierCheck    `json:"checked"`
	MarkerError string       `json:"marker_error,omitempty"` // why the marker was not found
	Damaged     []TierDamage `json:"damaged,omitempty"`      // by topic, partition and offset
}

// TierDamage is a range of records that cannot be read because one object is missing or damaged.
type TierDamage struct {
	Range
	Object  string `json:"object"`
	Problem string `json:"problem"` // such as "is missing"
}

// checkTier checks the tiered records of the state, if it has any, and adds the result to the report. It returns
// ErrTierDamaged if objects are missing or damaged. With TierMarker it looks only for the object that identifies the
// tier's bucket, and never fails, because a finished restore does not depend on the bucket.
func (r *replayer) checkTier(ctx context.Context, check TierCheck) error {
	view := r.machine.View()
	report := &TierReport{Tiered: tieredOf(view), Checked: check}
	if report.Tiered == nil {
		return nil
	}

	r.report.Tier = report
	store := tier.NewStore(r.Catalog.Bucket, r.machine.View, 0)
	switch err := store.CheckMarker(ctx, view.Tiering().ID); {
	case errors.Is(err, tier.ErrNoMarker):
		report.MarkerError = report.Marker +
			" is missing, so nodes do not accept this bucket; copy the whole tier/ directory into it from the original bucket"
	case err != nil && check == TierMarker:
		report.MarkerError = err.Error()
	case err != nil:
		return fmt.Errorf("check tiered storage: %w", err)
	}

	if check == TierMarker {
		return nil
	}

	damage, err := store.Check(ctx, check == TierContents, func(done uint64) {
		r.Progress(ArchiveTier, min(done, report.Bytes), report.Bytes)
	})
	if err != nil {
		return fmt.Errorf("check tiered storage: %w", err)
	}

	report.Damaged = joinDamage(view, damage)
	if len(report.Damaged) > 0 || report.MarkerError != "" {
		return ErrTierDamaged
	}
	return nil
}

// joinDamage sorts damage, and joins the adjacent ranges of an object.
func joinDamage(view *state.View, damage []tier.Damage) (joined []TierDamage) {
	var all []TierDamage
	for _, d := range damage {
		p, _ := view.Partition(d.Partition)
		all = append(all, TierDamage{Range{p.Topic, p.Index, d.From, d.End - 1}, d.Object, d.Problem})
	}

	slices.SortFunc(all, func(a, b TierDamage) int { return a.compare(b.Range) })
	for _, d := range all {
		if n := len(joined) - 1; n >= 0 && joined[n].Object == d.Object && joined[n].Last+1 == d.First {
			joined[n].Last = d.Last
		} else {
			joined = append(joined, d)
		}
	}
	return joined
}

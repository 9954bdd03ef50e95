package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
)

// ErrTierDamaged means that an entry can be restored, but not all of its tiered records can be read then.
var ErrTierDamaged = errors.New("objects of the tier are missing or damaged")

// Tiered describes the records of a state that only the bucket has. No restore copies them.
type Tiered struct {
	Marker  string  `json:"marker"`  // the name of an object in that bucket
	Records uint64  `json:"records"` // counts offsets that were not given up
	Bytes   uint64  `json:"bytes"`
	Ranges  []Range `json:"ranges"` // by topic and partition
}

// tieredOf returns nil if there are no such records.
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
	TierMarker   TierCheck = "marker"
	TierSizes    TierCheck = "sizes" // of all objects that the records need
	TierContents TierCheck = "contents"
)

// TierReport is the result of a check.
type TierReport struct {
	*Tiered
	Checked     TierCheck    `json:"checked"`
	MarkerError string       `json:"marker_error,omitempty"` // why the marker was not found
	Damaged     []TierDamage `json:"damaged,omitempty"`      // by topic, partition and offset
}

// TierDamage are records that cannot be read because of one object.
type TierDamage struct {
	Range
	Object  string `json:"object"`
	Problem string `json:"problem"` // such as "is missing"
}

// checkTier adds the tier to the report, if the state has one. With TierMarker it never fails.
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
		report.MarkerError = report.Marker + " is missing, so nodes do not accept this bucket; they need all of the folder tier"
	case err != nil && check == TierMarker:
		report.MarkerError = err.Error()
	case err != nil:
		return fmt.Errorf("check the tier: %w", err)
	}

	if check == TierMarker {
		return nil
	}

	damage, err := store.Check(ctx, check == TierContents, func(done uint64) {
		r.Progress(ArchiveTier, min(done, report.Bytes), report.Bytes)
	})
	if err != nil {
		return fmt.Errorf("check the tier: %w", err)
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

package plan_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/storage/plan"
)

// TestResolve: what a start keeps of the segments that it finds.
func TestResolve(t *testing.T) {
	one := plan.ID{1, 1, 0}
	two := plan.ID{2, 2, 0}
	three := plan.ID{3, 3, 0}
	merged := plan.ID{1, 2, 1}
	for name, c := range map[string]struct {
		found  []plan.Folder
		listed int
		keep   []int
	}{
		"nothing":                  {},
		"in any order":             {[]plan.Folder{{three, true}, {one, true}, {two, true}}, 3, []int{1, 2, 0}},
		"sealed, not listed yet":   {[]plan.Folder{{one, true}, {two, false}}, 1, []int{0, 1}},
		"merged, not listed yet":   {[]plan.Folder{{one, true}, {two, true}, {merged, false}}, 2, []int{0, 1}},
		"merged, an input is left": {[]plan.Folder{{two, false}, {merged, true}}, 1, []int{1}},
		"repaired":                 {[]plan.Folder{{one, false}, {one, true}}, 1, []int{1}},
		"no MANIFEST":              {[]plan.Folder{{two, false}, {merged, false}, {three, false}}, 0, []int{1, 2}},
		"outdated MANIFEST":        {[]plan.Folder{{two, true}, {merged, false}}, 2, []int{1}},
	} {
		if keep := plan.Resolve(c.found, c.listed); !slices.Equal(keep, c.keep) {
			t.Errorf("%s: keep %v, want %v", name, keep, c.keep)
		}
	}
}

// TestMissingRange finds what is missing between segments, at the end and at the beginning.
func TestMissingRange(t *testing.T) {
	for name, c := range map[string]struct {
		low, next int64
		spans     []plan.Span
		tail      plan.Span
		want      string
	}{
		"nothing written":         {want: "none"},
		"all in segments":         {0, 9, []plan.Span{{0, 4}, {4, 9}}, plan.Span{}, "none"},
		"all in memory":           {3, 9, nil, plan.Span{Base: 3, Next: 9}, "none"},
		"segment, then memory":    {0, 9, []plan.Span{{0, 4}}, plan.Span{Base: 2, Next: 9}, "none"},
		"the first is missing":    {0, 9, []plan.Span{{4, 9}}, plan.Span{}, "0-4 before 0"},
		"one between is missing":  {0, 9, []plan.Span{{0, 2}, {2, 4}, {6, 9}}, plan.Span{}, "4-6 before 2"},
		"the newest are missing":  {0, 9, []plan.Span{{0, 4}}, plan.Span{}, "4-9 before -1"},
		"memory begins behind it": {0, 9, []plan.Span{{0, 4}}, plan.Span{Base: 5, Next: 9}, "4-9 before -1"},
		"missing, but trimmed":    {4, 9, []plan.Span{{0, 1}, {4, 9}}, plan.Span{}, "none"},
		"trimmed to a middle":     {6, 9, []plan.Span{{0, 2}, {4, 9}}, plan.Span{}, "none"},
	} {
		got := "none"
		if gap, before, ok := plan.MissingRange(c.low, c.next, c.spans, c.tail); ok {
			got = fmt.Sprintf("%d-%d before %d", gap.Base, gap.Next, before)
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// TestLog: from where the raft log stays, and which logs may start beside which segments.
func TestLog(t *testing.T) {
	for _, c := range [][4]uint64{ // from, point, window, want
		{1, 5, 10, 1}, {1, 500, 10, 1}, {101, 500, 10, 100}, {495, 500, 10, 490}, {500, 500, 1024, 1},
		{1500, 1501, 1024, 477}, {0, 3, 0, 1},
	} {
		if got := plan.KeepLog(c[0], c[1], c[2]); got != c[3] {
			t.Errorf("segment of entries %d to %d, window %d: keep from %d, want %d", c[0], c[1], c[2], got, c[3])
		}
	}

	failed := errors.New("the disk says no")
	for name, c := range map[string]struct {
		first, last, index, term uint64
		at                       uint64
		err                      error
		want                     plan.Fit
	}{
		"both empty":              {want: plan.Fits},
		"no segment":              {first: 1, last: 9, want: plan.Fits},
		"no segment, begins late": {first: 2, last: 9, want: plan.NoSegment},
		"holds the point":         {first: 3, last: 9, index: 5, term: 2, at: 2, want: plan.Fits},
		"ends at the point":       {first: 3, last: 5, index: 5, term: 2, at: 2, want: plan.Fits},
		"begins at the point":     {first: 5, last: 9, index: 5, term: 2, at: 2, want: plan.Fits},
		"another term":            {first: 3, last: 9, index: 5, term: 2, at: 3, want: plan.OtherTerm},
		"ends before":             {first: 3, last: 4, index: 5, term: 2, want: plan.EndsEarly},
		"empty":                   {index: 5, term: 2, want: plan.EndsEarly},
		"begins behind":           {first: 6, last: 9, index: 5, term: 2, want: plan.BeginsLate},
		"cannot be read":          {first: 3, last: 9, index: 5, term: 2, err: failed},
	} {
		got, err := plan.FitLog(c.first, c.last, c.index, c.term, func() (uint64, error) { return c.at, c.err })
		if got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}

// TestMerge: which run of old segments is merged.
func TestMerge(t *testing.T) {
	const segmentBytes = 800
	u := func(bytes, live uint64) plan.Usage { return plan.Usage{Bytes: bytes, Live: live} }
	times := func(n int, u plan.Usage) (list []plan.Usage) { return slices.Repeat([]plan.Usage{u}, n) }
	join := func(lists ...[]plan.Usage) []plan.Usage { return slices.Concat(lists...) }
	full := u(800, 800)
	small := u(50, 50)
	half := u(800, 300)
	fixed := plan.Usage{Bytes: 800, Live: 100, Fixed: true}

	for name, c := range map[string]struct {
		old      []plan.Usage
		from, to int
	}{
		"nothing":                            {nil, 0, 0},
		"all full":                           {times(9, full), 0, 0},
		"one half dead":                      {join(times(2, full), times(1, half), times(2, full)), 2, 3},
		"neighbours that fit":                {join(times(2, full), times(3, half)), 2, 4},
		"the first run, not the longest":     {join(times(1, half), times(1, full), times(2, half)), 0, 1},
		"a fixed one ends a run":             {join(times(1, half), []plan.Usage{fixed}, times(1, half)), 0, 1},
		"fixed ones only":                    {times(3, fixed), 0, 0},
		"seven small ones":                   {times(7, small), 0, 0},
		"eight small ones":                   {times(8, small), 0, 8},
		"eight small ones behind a full one": {join(times(1, full), times(8, small)), 1, 9},
		"eight behind three and a full one":  {join(times(3, small), times(1, full), times(9, small)), 4, 13},
		"of any size, if it fits":            {join(times(7, small), times(1, u(300, 300))), 0, 8},
		"none doubles the largest":           {join(times(7, small), times(1, u(400, 400))), 0, 0},
		"a fixed one ends small ones":        {join(times(7, small), []plan.Usage{fixed}, times(7, small)), 0, 0},
		"so many as fit":                     {times(40, u(90, 90)), 0, 8},
	} {
		if from, to := plan.Run(c.old, segmentBytes); from != c.from || to != c.to {
			t.Errorf("%s: %d to %d, want %d to %d", name, from, to, c.from, c.to)
		}
	}

	if plan.Old(1) != 0 || plan.Old(2) != 0 || plan.Old(5) != 3 {
		t.Error("the newest two are not kept")
	}
	if plan.Live(0, 1e9, 1e9, 100) != 0 || plan.Live(0, 1e9, 1e9-1, 100) == 0 {
		t.Error("dead is what has nothing to read and may go")
	}
}

// TestMerged: which merges fit a layout.
func TestMerged(t *testing.T) {
	l := plan.Layout{Segments: []plan.ID{{1, 2, 1}, {4, 4, 0}, {5, 5, 0}, {6, 6, 0}}, Generation: 1}
	for name, c := range map[string]struct {
		merge plan.Merge
		want  int // segments afterwards; 0 = refused
	}{
		"over a gap":         {plan.Merge{Output: plan.ID{1, 4, 2}, Inputs: l.Segments[:2]}, 3},
		"deletion":           {plan.Merge{Output: plan.ID{1, 4, 2}}, 2},
		"sort of the newest": {plan.Merge{Output: plan.ID{6, 6, 2}, Inputs: l.Segments[3:], Checkpoint: true}, 4},
		"repeat":             {plan.Merge{Output: plan.ID{4, 4, 1}}, 0},
		"half a segment":     {plan.Merge{Output: plan.ID{2, 4, 2}}, 0},
		"no segment":         {plan.Merge{Output: plan.ID{3, 3, 2}}, 0},
		"backwards":          {plan.Merge{Output: plan.ID{6, 1, 2}}, 0},
		"input outside":      {plan.Merge{Output: plan.ID{4, 4, 2}, Inputs: l.Segments[:2]}, 0},
		"needed checkpoint":  {plan.Merge{Output: plan.ID{5, 5, 2}}, 0},
	} {
		got, err := l.Merged(&c.merge)
		if (err != nil) != (c.want == 0) || err == nil && len(got.Segments) != c.want {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}

// TestMergesWaitForRetention: an expiring segment is not rewritten, unless the disk holds too much besides live data.
// Then merges are also behind.
func TestMergesWaitForRetention(t *testing.T) {
	const full = 100
	for name, c := range map[string]struct {
		live                     []uint64 // of full segments
		expiring, merges, behind bool
	}{
		"it stays":         {[]uint64{40, full}, false, true, false},
		"it expires":       {[]uint64{40, full}, true, false, false},
		"too much is dead": {[]uint64{10, 10, 10}, true, true, true},
	} {
		r := plan.Replica{Old: 9, Complete: true, Expiring: func(plan.ID) bool { return c.expiring },
			Usage: func(id plan.ID) plan.Usage { return plan.Usage{Bytes: full, Live: c.live[id.Last-1]} }}
		for i := range uint64(len(c.live)) {
			r.Sealed = append(r.Sealed, plan.ID{First: i + 1, Last: i + 1})
		}

		r.Layout.Segments = r.Sealed
		merges, sorts := r.Choose(full) != nil, r.ChooseSort(func(plan.ID) bool { return true }) != nil
		if merges != c.merges || sorts == c.expiring || r.Behind(full) != c.behind {
			t.Errorf("%s: merges %v, sorts %v, behind %v", name, merges, sorts, r.Behind(full))
		}
	}
}

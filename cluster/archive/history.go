package archive

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
)

// ErrHistories means that two writers with one cluster ID have archived different entries at the same index.
var ErrHistories = errors.New("the archive has more than one history, because a copy of a data directory was started")

// Fingerprint identifies an entry together with all entries before it. It is a hash of timeline.Chain. Unlike the chain
// it can be public, because it does not let anybody test a guess of what a small entry holds.
type Fingerprint uint64

// FingerprintOf returns the fingerprint of an entry, given the chain after that entry.
func FingerprintOf(index uint64, c timeline.Chain) Fingerprint {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, index), uint64(c)))
	return Fingerprint(binary.BigEndian.Uint64(sum[:]))
}

// point is a position in one history. Each log object begins at the point where another ends, unless it follows a gap.
type point struct {
	index       uint64
	fingerprint Fingerprint
}

func (l Log) start() point  { return point{l.First - 1, l.Before} }
func (l Log) end() point    { return point{l.Last, l.After} }
func (b Base) point() point { return point{b.From, b.Fingerprint} }

// tip is an object that no log object continues. Every writer leaves one, and so does each gap or deposed leader.
type tip struct {
	point
	name   string
	timeMs int64
}

// history is a tip and the log objects that lead to it, like a branch in version control.
type history struct {
	tip
	path     []Log          // the newest first
	points   map[point]bool // the points of path, and of the paths of older tips that are part of this history
	disputed bool           // another history has a different entry at the same index
}

// Choose returns the catalog of one history. id is a fingerprint, in hexadecimal, that only this history has. If id is
// "", no histories may contradict each other; otherwise the error wraps ErrHistories and lists them. Choose reads up to
// two objects for each tip (an object that no log object continues) except the newest.
func (c *Catalog) Choose(ctx context.Context, id string) (*Catalog, error) {
	all, err := c.histories(ctx)
	if err != nil {
		return nil, err
	}

	// The operator must choose among the oldest disputed history and all newer ones. A newer one counts even if it is not
	// disputed itself: it follows a gap, so it may continue either side.
	rivals := all
	for len(rivals) > 0 && !rivals[len(rivals)-1].disputed {
		rivals = rivals[:len(rivals)-1]
	}

	if id == "" && len(rivals) == 0 {
		return c, nil
	}

	// An id that is empty or not hexadecimal leaves the fingerprint 0, which matches no history.
	var fingerprint Fingerprint
	_, _ = fmt.Sscanf(id, "%x", &fingerprint)
	hasFingerprint := func(p point) bool { return p.fingerprint == fingerprint }
	matching := slices.DeleteFunc(slices.Clone(all), func(h *history) bool {
		return !slices.ContainsFunc(slices.Collect(maps.Keys(h.points)), hasFingerprint)
	})

	switch {
	case len(rivals) == 0 && len(matching) == 0:
		return nil, fmt.Errorf("the archive has only one history, and %q is not a part of it; leave out --history", id)
	case len(rivals) == 0:
		return c, nil
	case len(matching) != 1 || !slices.Contains(rivals, matching[0]):
		return nil, choiceError(rivals)
	}

	// Drop only the objects that belong to a rival alone. The common past stays, and so do older histories.
	unwanted := func(p point) bool {
		return !matching[0].points[p] && slices.ContainsFunc(rivals, func(h *history) bool { return h.points[p] })
	}
	chosen := &Catalog{Reader: c.Reader, Cluster: c.Cluster, History: id, whole: cmp.Or(c.whole, c),
		bases: slices.DeleteFunc(slices.Clone(c.bases), func(b Base) bool { return unwanted(b.point()) }),
		logs:  slices.DeleteFunc(slices.Clone(c.logs), func(l Log) bool { return unwanted(l.end()) })}
	chosen.findPeriods()
	return chosen, nil
}

// choiceError returns the error that asks the operator to choose one of the histories.
func choiceError(rivals []*history) error {
	var list strings.Builder
	for _, h := range rivals {
		fmt.Fprintf(&list, "\n  --history %016x    up to entry %d (%s)", h.fingerprint, h.index, timeText(h.timeMs))
	}
	return fmt.Errorf("%w; look at each with 'archive ls', and choose one:%s", ErrHistories, &list)
}

// histories groups the objects into histories, and returns them with the newest first. Two histories that a gap
// separates have no index in common, so they cannot be compared and do not dispute each other.
func (c *Catalog) histories(ctx context.Context) (list []*history, _ error) {
	// The names link the log objects. If several end at one point, the first one wins, which reaches back furthest.
	endingAt := map[point]Log{}
	continued := map[point]bool{}
	for _, l := range slices.Backward(c.logs) {
		endingAt[l.end()] = l
		continued[l.start()] = true
	}

	// A tip is an object that no log object continues. Each one may be the end of a history.
	var tips []tip
	for _, l := range c.logs {
		tips = append(tips, tip{l.end(), l.Name(c.Cluster), l.TimeMs})
	}
	for _, b := range c.bases {
		tips = append(tips, tip{b.point(), b.Name(c.Cluster), b.TimeMs})
	}
	tips = slices.DeleteFunc(tips, func(t tip) bool { return continued[t.point] })

	// Take the newest tip first, so that each tip is compared with the histories that may contain its entry.
	slices.SortStableFunc(tips, func(a, b tip) int { return cmp.Compare(b.index, a.index) })
	for _, t := range tips {
		own := &history{tip: t, points: map[point]bool{t.point: true}}
		for l, ok := endingAt[t.point]; ok; l, ok = endingAt[l.start()] {
			own.path = append(own.path, l)
			own.points[l.start()] = true
		}

		same, others, err := c.compare(ctx, t, list)
		if err != nil {
			return nil, err
		}
		if same != nil {
			// The tip is not a fork. For example, a deposed leader wrote it, and the next one wrote the same entries again.
			maps.Copy(same.points, own.points)
			continue
		}

		for _, h := range others {
			h.disputed, own.disputed = true, true
		}
		list = append(list, own)
	}

	return list, nil
}

// compare returns the history in list that a tip is part of. If there is none, it returns the histories that have a
// different entry at the tip's index. An object that cannot be verified contradicts nothing; a restore that needs it
// will report it.
func (c *Catalog) compare(ctx context.Context, t tip, list []*history) (same *history, others []*history, _ error) {
	for _, h := range list {
		fingerprint, known, err := c.fingerprintAt(ctx, h, t.index)
		switch {
		case ignoreUnusable(err) != nil:
			return nil, nil, err
		case known && fingerprint == t.fingerprint:
			return h, nil, nil
		case known:
			others = append(others, h)
		}
	}

	if len(others) == 0 {
		return nil, nil, nil
	}

	// So far only the tip's name was used, which anybody with write access to the bucket could have made up. It counts as
	// a contradiction only if a node has signed it.
	body, err := c.Bucket.Get(ctx, t.name, 0, -1)
	if err == nil {
		defer body.Close()
		err = CheckHead(t.name, body, c.Trust)
	}
	if err != nil {
		return nil, nil, ignoreUnusable(err)
	}
	return nil, others, nil
}

// fingerprintAt returns the fingerprint of an entry in a history. known is false if the history lacks the entry.
func (c *Catalog) fingerprintAt(ctx context.Context, h *history, index uint64) (_ Fingerprint, known bool, _ error) {
	i := slices.IndexFunc(h.path, func(l Log) bool { return l.First-1 <= index && index <= l.Last })
	switch {
	case index == h.index:
		return h.fingerprint, true, nil
	case i < 0:
		return 0, false, nil
	case index < h.path[i].First:
		return h.path[i].Before, true, nil
	}

	// Names have only the fingerprints at the ends of an object. One in between needs the object's content.
	entries, err := c.readLog(ctx, h.path[i])
	if err != nil {
		return 0, false, err
	}
	return FingerprintOf(index, entries[index-h.path[i].First].Chain), true, nil
}

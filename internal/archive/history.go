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

	"github.com/waxwing-mq/waxwing/internal/state"
)

// ErrHistories means that two writers with one cluster ID have archived different entries at the same index.
var ErrHistories = errors.New("the archive has more than one history, because a copy of a data folder was started")

// Mark identifies an entry with all that came before it. Unlike the chain it can be public: it does not let anybody
// test a guess of what a small entry holds.
type Mark uint64

// MarkOf returns the mark of an entry from the chain after it.
func MarkOf(index uint64, c state.Chain) Mark {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, index), uint64(c)))
	return Mark(binary.BigEndian.Uint64(sum[:]))
}

// point is where log objects meet. Each begins at the point at which another one ends, unless it follows a gap.
type point struct {
	index uint64
	mark  Mark
}

func (l Log) start() point  { return point{l.First - 1, l.Before} }
func (l Log) end() point    { return point{l.Last, l.After} }
func (b Base) point() point { return point{b.From, b.Mark} }

// tip is an object that no log object continues. Every writer leaves one, and so does each gap or deposed leader.
type tip struct {
	point
	name   string
	timeMs int64
}

// history is a tip with all that leads to it.
type history struct {
	tip
	path     []Log          // the newest first
	points   map[point]bool // on the path, and on those of tips that agree with it
	disputed bool           // another history has other entries
}

// Choose returns the catalog of one history: the one that has the mark with the text id. With "" there must be only
// one, or the error wraps ErrHistories and lists them. It reads two objects for each tip that is not the newest.
func (c *Catalog) Choose(ctx context.Context, id string) (*Catalog, error) {
	all, err := c.histories(ctx)
	if err != nil {
		return nil, err
	}

	rivals := all // a history that is newer than a dispute may continue either side, after a gap
	for len(rivals) > 0 && !rivals[len(rivals)-1].disputed {
		rivals = rivals[:len(rivals)-1]
	}

	if id == "" && len(rivals) == 0 {
		return c, nil
	}

	var mark Mark
	_, _ = fmt.Sscanf(id, "%x", &mark)
	having := slices.DeleteFunc(slices.Clone(all), func(h *history) bool {
		return !slices.ContainsFunc(slices.Collect(maps.Keys(h.points)), func(p point) bool { return p.mark == mark })
	})

	switch {
	case len(rivals) == 0 && len(having) == 0:
		return nil, fmt.Errorf("the archive has only one history, and %q is not a part of it; leave out --history", id)
	case len(rivals) == 0:
		return c, nil
	case len(having) != 1 || !slices.Contains(rivals, having[0]):
		return nil, choiceOf(rivals)
	}

	unwanted := func(p point) bool {
		return !having[0].points[p] && slices.ContainsFunc(rivals, func(h *history) bool { return h.points[p] })
	}
	chosen := &Catalog{Reader: c.Reader, Cluster: c.Cluster, History: id, whole: cmp.Or(c.whole, c),
		bases: slices.DeleteFunc(slices.Clone(c.bases), func(b Base) bool { return unwanted(b.point()) }),
		logs:  slices.DeleteFunc(slices.Clone(c.logs), func(l Log) bool { return unwanted(l.end()) })}
	chosen.findPeriods()
	return chosen, nil
}

func choiceOf(rivals []*history) error {
	var list strings.Builder
	for _, h := range rivals {
		fmt.Fprintf(&list, "\n  --history %016x    up to entry %d (%s)", h.mark, h.index, timeText(h.timeMs))
	}
	return fmt.Errorf("%w; look at each with 'archive ls', and choose one:%s", ErrHistories, &list)
}

// histories returns the histories, the newest first. Those that a gap separates cannot be compared.
func (c *Catalog) histories(ctx context.Context) (list []*history, _ error) {
	ending := map[point]Log{}
	continued := map[point]bool{}
	for _, l := range slices.Backward(c.logs) {
		ending[l.end()], continued[l.start()] = l, true
	}

	var tips []tip
	for _, l := range c.logs {
		tips = append(tips, tip{l.end(), l.Name(c.Cluster), l.TimeMs})
	}

	for _, b := range c.bases {
		tips = append(tips, tip{b.point(), b.Name(c.Cluster), b.TimeMs})
	}

	tips = slices.DeleteFunc(tips, func(t tip) bool { return continued[t.point] })
	slices.SortStableFunc(tips, func(a, b tip) int { return cmp.Compare(b.index, a.index) })
	for _, t := range tips {
		own := &history{tip: t, points: map[point]bool{t.point: true}}
		for l, ok := ending[t.point]; ok; l, ok = ending[l.start()] {
			own.path, own.points[l.start()] = append(own.path, l), true
		}

		same, others, err := c.compare(ctx, t, list)
		if err != nil {
			return nil, err
		}
		if same != nil {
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

// compare returns a history that a tip is a part of, or else those that have another entry at its index. An object
// that cannot be verified contradicts nothing; a restore that needs it will report it.
func (c *Catalog) compare(ctx context.Context, t tip, list []*history) (same *history, others []*history, _ error) {
	for _, h := range list {
		mark, known, err := c.markAt(ctx, h, t.index)
		switch {
		case unlessUseless(err) != nil:
			return nil, nil, err
		case known && mark == t.mark:
			return h, nil, nil
		case known:
			others = append(others, h)
		}
	}

	if len(others) == 0 {
		return nil, nil, nil
	}

	body, err := c.Bucket.Get(ctx, t.name, 0, -1)
	if err == nil {
		defer body.Close()
		err = CheckHead(t.name, body, c.Trust)
	}
	if err != nil {
		return nil, nil, unlessUseless(err)
	}
	return nil, others, nil
}

// markAt returns the mark of an entry in a history, if that has the entry.
func (c *Catalog) markAt(ctx context.Context, h *history, index uint64) (_ Mark, known bool, _ error) {
	i := slices.IndexFunc(h.path, func(l Log) bool { return l.First-1 <= index && index <= l.Last })
	switch {
	case index == h.index:
		return h.mark, true, nil
	case i < 0:
		return 0, false, nil
	case index < h.path[i].First:
		return h.path[i].Before, true, nil
	}

	entries, err := c.readLog(ctx, h.path[i])
	if err != nil {
		return 0, false, err
	}
	return MarkOf(index, entries[index-h.path[i].First].Chain), true, nil
}

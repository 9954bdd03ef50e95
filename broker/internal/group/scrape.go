package group

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// scrapeSteps limits the work of a scrape. A pattern takes one step, and so does each topic that it is compared with.
	scrapeSteps    = 500_000
	partitionSteps = 4

	// equalPartsDivisor gives the part of a creator's steps that its groups share equally.
	equalPartsDivisor = 8
)

// scrape measures the lag of all groups, with a limited number of series, steps and reads. The creators of the groups
// get equal parts of all three, so that no tenant can crowd the others out.
type scrape struct {
	*LagReader
	figures  map[string]*groupFigures // by label
	creators []*scrapedCreator        // by the age of their oldest native group
	measured []*measuredGroup
}

// scrapedCreator has the groups that one identity has created, as far as the scrape has not finished them.
type scrapedCreator struct {
	labelled []Any // those with series of their own
	others   []Any
	lags     []func() // Each adds the lag in one partition to the figures of its group.
}

// measuredGroup is a group for which the scrape had enough steps.
type measuredGroup struct {
	Any
	lag     Lag
	figures *groupFigures
}

// newScrape chooses the groups that get series of their own. The creators take turns, and each begins with its oldest
// native groups, so that a new group rarely takes the series of another one.
func newScrape(reader *LagReader) *scrape {
	s := &scrape{LagReader: reader, figures: map[string]*groupFigures{otherGroups: {}}}

	byName := map[string]*scrapedCreator{}
	add := func(createdBy string, g Any) {
		if byName[createdBy] == nil {
			byName[createdBy] = &scrapedCreator{}
			s.creators = append(s.creators, byName[createdBy])
		}
		byName[createdBy].others = append(byName[createdBy].others, g)
	}

	byAge := func(a, b *groupstate.Group) int { return cmp.Compare(a.ID, b.ID) }
	for _, g := range slices.SortedFunc(s.view.Groups(""), byAge) {
		add(g.CreatedBy, Any{Native: g})
	}
	for g := range s.view.KafkaGroups("") {
		add(g.CreatedBy, Any{Kafka: g})
	}

	inTurns(s.creators, func(c *scrapedCreator) (more bool) {
		if len(c.others) == 0 || len(s.figures) > groupSeries {
			return false
		}

		g := c.others[0]
		c.others = c.others[1:]
		c.labelled = append(c.labelled, g)
		if g.Name() != otherGroups {
			s.figures[string(g.Name())] = &groupFigures{leftOut: true}
		}
		return true
	})

	return s
}

// measure fills s.measured.
func (s *scrape) measure() {
	divide(scrapeSteps, slices.Clone(s.creators), s.addCreator)

	// The random order keeps the same groups from using up the reads every time.
	shuffle(s.creators)
	for _, c := range s.creators {
		shuffle(c.lags)
	}

	inTurns(s.creators, func(c *scrapedCreator) (more bool) {
		if len(c.lags) == 0 {
			return false
		}

		c.lags[0]()
		c.lags = c.lags[1:]
		return true
	})
}

// addCreator adds the groups of a creator, first those with series of their own. It returns the steps that are left.
func (s *scrape) addCreator(c *scrapedCreator, steps int) (left int, finished bool) {
	add := func(g Any, steps int) (int, bool) { return s.addGroup(c, g, steps) }

	// Equal parts keep one large group from starving the small ones. But they are wasted if they are too small for every
	// group, so most steps go to as many groups as fit, the oldest first.
	shared := steps / equalPartsDivisor
	unused, unfinished := divide(shared, c.labelled, add)
	c.labelled = unfinished
	steps -= shared - unused

	fits := func(g Any) (added bool) {
		steps, added = add(g, steps)
		return added
	}
	c.labelled = slices.DeleteFunc(c.labelled, fits)
	c.others = slices.DeleteFunc(c.others, fits)

	return steps, len(c.labelled)+len(c.others) == 0
}

// addGroup adds a group whole, or not at all if the steps are too few. It returns the steps that are left.
func (s *scrape) addGroup(c *scrapedCreator, g Any, steps int) (left int, finished bool) {
	if steps == 0 {
		return 0, false
	}

	m := &measuredGroup{Any: g, figures: cmp.Or(s.figures[string(g.Name())], s.figures[otherGroups])}
	var lags []func()
	tooWide := false

	if g.Native != nil {
		s.view.TopicsWithin(&g.Native.Spec, &steps, func(t *topicstate.Topic) bool {
			tooWide = partitionSteps*len(t.Partitions) > steps
			if tooWide {
				return false
			}

			steps -= partitionSteps * len(t.Partitions)
			for _, id := range t.Partitions {
				lags = append(lags, func() { s.addNative(m, id) })
			}
			return true
		})
	} else {
		for o := range s.view.KafkaPositions(g.Kafka) {
			steps -= partitionSteps
			if steps < 0 {
				break
			}
			lags = append(lags, func() { m.lag.Add(s.Kafka(o)) })
		}
	}

	if steps < 0 || tooWide {
		return max(steps, 0), false
	}

	m.figures.leftOut = false
	s.measured = append(s.measured, m)
	c.lags = append(c.lags, lags...)
	return steps, true
}

func (s *scrape) addNative(m *measuredGroup, id topic.PartitionID) {
	cursor, _ := s.view.Cursor(m.Native.ID, id)
	m.figures.retries += cursor.Retries
	m.figures.dead += cursor.Dead
	m.figures.expired += cursor.Skipped.Expired
	m.lag.Add(s.Native(m.Native, id))
}

// divide gives each item an equal part of the steps. The items for which that was too little then share what the others
// have left, and so on. It returns the steps that are left, and reuses the list for the items that have not finished.
func divide[T any](steps int, items []T, work func(item T, steps int) (left int, finished bool)) (int, []T) {
	for len(items) > 0 && steps >= len(items) {
		before := len(items)
		part := steps / before

		items = slices.DeleteFunc(items, func(item T) bool {
			left, finished := work(item, part)
			steps -= part - left
			return finished
		})
		if len(items) == before {
			break
		}
	}

	return steps, items
}

// inTurns calls step for each item in turn, again and again, until it has returned false for all of them.
func inTurns[T any](items []T, step func(T) (more bool)) {
	for left := slices.Clone(items); len(left) > 0; {
		left = slices.DeleteFunc(left, func(item T) bool { return !step(item) })
	}
}

func shuffle[T any](list []T) {
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
}

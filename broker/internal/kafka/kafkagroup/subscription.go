package kafkagroup

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/protocol/topicregex"
)

// searchTimeMax is how long a group matches topics against expressions before it serves its members again.
const searchTimeMax = 50 * time.Millisecond

// MayRead returns the check whether a topic may be assigned to an identity. The check must follow the newest policy
// that this node has applied, because a forbidden topic is not tried again until the policy changes.
type MayRead func(principal string) func(topic.Name) bool

// matchBytes is the memory that a member is charged for each topic that its expression matches. Each member pays, even
// if it shares its search, because that also limits the input of the assignor.
const matchBytes = 16

// advanceSearches continues the search for each expression in the group. It removes the members whose matches exceed a
// limit, and forgets the searches that no member needs. It reports whether a matching topic may have changed.
func (g *consumerGroup) advanceSearches(view *state.View) (changed bool) {
	needed := map[searchKey]*search{}
	deadline := time.Now().Add(searchTimeMax)

	// The oldest expression comes first, so that a member cannot take all the time by changing its own.
	members := slices.Clone(g.members)
	slices.SortStableFunc(members, func(a, b *member) int { return a.regexSince.Compare(b.regexSince) })

	for _, m := range members {
		key := m.searchKey()
		s := cmp.Or(needed[key], g.searches[key], &search{searchKey: key})
		if m.Regex != "" && s.advance(g.coordinator, view, deadline) {
			changed = true
		}

		if err := g.chargeMatches(m, max(len(s.done.matches), len(s.running.matches))); err != nil {
			g.refuse(m, err, "the regular expression of a Kafka consumer matches too many topics; narrow it")
		} else if m.Regex != "" {
			needed[key] = s
		}
	}

	g.searches = needed
	return changed
}

// chargeMatches counts a member's matching topics against the limits of its group and its identity.
func (g *consumerGroup) chargeMatches(m *member, matches int) error {
	growth := matches*matchBytes - m.matchedBytes
	if err := g.checkGrowth(m.Principal, growth, g.isRunning()); err != nil {
		return err
	}

	g.coordinator.memory.add(m.Principal, growth)
	m.matchedBytes += growth
	return nil
}

// searching reports whether a search has not caught up with a view.
func (g *consumerGroup) searching(view *state.View) bool {
	for _, s := range g.searches {
		if !s.upToDate(view) {
			return true
		}
	}

	return false
}

// unresolved reports whether the search for a member's expression has no first result yet.
func (g *consumerGroup) unresolved(m *member) bool {
	s := g.searches[m.searchKey()]
	return s != nil && !s.done.begun
}

// subscribedTopics returns the topics of each member, without missing, hidden and forbidden ones. It returns false
// while a loaded expression is unresolved, because a part of the topics would move partitions after a failover. A new
// expression just matches nothing until then, so it holds up no other member.
func (g *consumerGroup) subscribedTopics(view *state.View) (topics [][]*topicstate.Topic, complete bool) {
	topics = make([][]*topicstate.Topic, len(g.members))

	for i, m := range g.members {
		if m.regexSince.IsZero() && g.unresolved(m) {
			return nil, false
		}

		// In most groups all members have the same subscription.
		if i > 0 && m.searchKey() == g.members[i-1].searchKey() && slices.Equal(m.Subscribed, g.members[i-1].Subscribed) {
			topics[i] = topics[i-1]
			continue
		}

		names := m.Subscribed
		if s := g.searches[m.searchKey()]; s != nil {
			names = slices.Concat(names, s.done.matches)
		}
		topics[i] = readableTopics(view, names, g.coordinator.mayRead(m.Principal))
	}

	return topics, true
}

// readableTopics returns the named topics that exist and may be read, sorted by name and each once.
func readableTopics(view *state.View, names []topic.Name, mayRead func(topic.Name) bool) (topics []*topicstate.Topic) {
	for _, name := range names {
		t, ok := view.Topic(name)
		if ok && !topicstate.IsHidden(name) && mayRead(name) {
			topics = append(topics, t)
		}
	}

	slices.SortFunc(topics, func(a, b *topicstate.Topic) int { return cmp.Compare(a.Name, b.Name) })
	return slices.Compact(topics)
}

type searchKey struct{ principal, regex string }

func (m *member) searchKey() searchKey { return searchKey{m.Principal, m.Regex} }

// search follows the topics that match an expression and that an identity may read.
type search struct {
	searchKey
	done    scan // the last complete scan; zero until the first one ends
	running scan // zero between two scans
}

// scan is one pass over the topics that were visible when it began, so it ends even while topics keep appearing. It
// must not keep a view: a client could make many slow scans, each with another old state in memory.
type scan struct {
	begun           bool
	policyVersion   uint64
	topicsVersion   uint64              // the View.Generation
	nextIncarnation topic.Incarnation   // Topics from this one on were created later.
	importing       []topic.Incarnation // These topics were still hidden.

	last    topic.Name   // the last topic that was tried
	matches []topic.Name // sorted
}

func beginScan(view *state.View) scan {
	s := scan{begun: true, policyVersion: view.Policy().Version, topicsVersion: view.Generation(),
		nextIncarnation: view.NextIncarnation()}
	for imp := range view.Imports() {
		s.importing = append(s.importing, imp.ID)
	}

	return s
}

// covers reports whether a topic was visible when the scan began.
func (s *scan) covers(t *topicstate.Topic) bool {
	return t.Incarnation < s.nextIncarnation && !slices.Contains(s.importing, t.Incarnation)
}

func (s *search) upToDate(view *state.View) bool {
	return s.done.begun && s.done.policyVersion == view.Policy().Version && s.done.topicsVersion == view.Generation()
}

// advance starts a scan if topics or the policy have changed, and continues it until it ends or the deadline passes.
// It reports whether a matching topic may have changed.
func (s *search) advance(c *Coordinator, view *state.View, deadline time.Time) (changed bool) {
	if s.upToDate(view) || !time.Now().Before(deadline) {
		return false
	}

	// The owner of an expression pays for it, whoever has sent the request.
	if !c.hasTime(s.principal) {
		c.postponed()
		return false
	}
	defer c.chargeTime(s.principal, time.Now())

	// An identity gets one core, however many groups it has. Its other groups try again at their next heartbeat.
	_, busy := c.scanning.LoadOrStore(s.principal, nil)
	if busy {
		return false
	}
	defer c.scanning.Delete(s.principal)

	// The compiled form is far larger than the text, so it is not kept. The text was checked when the member sent it.
	compile := sync.OnceValue(func() func(topic.Name) bool {
		regex, _ := topicregex.Compile(s.regex)
		return regex.Match
	})

	// The right comes first, or the time of a match could reveal the name of a forbidden topic.
	mayRead := c.mayRead(s.principal)
	match := func(name topic.Name) bool { return mayRead(name) && compile()(name) }

	changes, known := view.TopicsChangedSince(s.done.topicsVersion)
	if known && s.done.begun && !s.running.begun && s.done.policyVersion == view.Policy().Version {
		return s.done.follow(changes, match, deadline)
	}

	run := &s.running
	if !run.begun {
		*run = beginScan(view)
	}
	sameRights := s.done.policyVersion == run.policyVersion
	inTime := true

	view.Topics(string(run.last), func(t *topicstate.Topic) bool {
		if !run.covers(t) {
			return true
		}

		var matches bool
		if sameRights && s.done.covers(t) {
			_, matches = slices.BinarySearch(s.done.matches, t.Name)
		} else {
			matches = match(t.Name)
		}
		if matches {
			run.matches = append(run.matches, t.Name)
		}

		run.last = t.Name
		inTime = time.Now().Before(deadline)
		return inTime
	})

	if inTime {
		s.done, s.running = s.running, scan{}
	}
	return inTime
}

// follow applies changes of topics to a complete scan, until the deadline passes. It reports whether one of them
// concerned a matching topic.
func (s *scan) follow(changes []topicstate.TopicChange, match func(topic.Name) bool,
	deadline time.Time) (changed bool) {
	for _, c := range changes {
		i, found := slices.BinarySearch(s.matches, c.Name)
		changed = changed || found

		switch {
		case found && c.Removed:
			s.matches = slices.Delete(s.matches, i, i+1)
		case !found && !c.Removed && c.Name != "" && match(c.Name):
			s.matches = slices.Insert(s.matches, i, c.Name)
			changed = true
		}

		s.topicsVersion++
		if !time.Now().Before(deadline) {
			break
		}
	}

	// Members are charged only for the length.
	if cap(s.matches) > 2*len(s.matches) {
		s.matches = append([]topic.Name(nil), s.matches...)
	}
	return changed
}

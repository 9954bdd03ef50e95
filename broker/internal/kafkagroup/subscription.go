package kafkagroup

import (
	"cmp"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/topicregex"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// searchTimeMax is how long a group matches topics against expressions before it serves its members again.
const searchTimeMax = 50 * time.Millisecond

// MayRead returns the check whether a topic may be assigned to an identity. The check must follow the newest policy
// that this node has applied, because a forbidden topic is not tried again until the policy changes.
type MayRead func(principal string) func(topic.Name) bool

// subscription is what a member asks to read.
type subscription struct {
	principal string
	names     []topic.Name
	regex     string // "" for none
}

// resolver finds the topics of the subscriptions in one group. The zero value is ready. The group's loop owns it.
type resolver struct {
	searches map[searchKey]*search // those that the last call of resolve needed
}

// resolve returns the topics of each subscription, sorted by name, without missing, hidden and forbidden ones. If
// complete is false, an expression needs more time and the lists may lack topics: call it again before using them.
func (r *resolver) resolve(view *state.View, mayRead MayRead, subs []subscription) (_ [][]*state.Topic, complete bool) {
	searches := map[searchKey]*search{}
	deadline := time.Now().Add(searchTimeMax)
	complete = true

	for _, sub := range subs {
		key := searchKey{sub.principal, sub.regex}
		if sub.regex == "" || searches[key] != nil {
			continue
		}

		s := cmp.Or(r.searches[key], &search{searchKey: key})
		s.advance(view, mayRead(sub.principal), deadline)
		searches[key] = s
		complete = complete && s.done.view != nil
	}
	r.searches = searches

	topics := make([][]*state.Topic, len(subs))
	for i, sub := range subs {
		// In most groups all members have the same subscription.
		if i > 0 && sub.equal(subs[i-1]) {
			topics[i] = topics[i-1]
			continue
		}

		names := sub.names
		if s := searches[searchKey{sub.principal, sub.regex}]; s != nil {
			names = slices.Concat(names, s.done.matches)
		}
		topics[i] = readableTopics(view, names, mayRead(sub.principal))
	}

	return topics, complete
}

func (s subscription) equal(other subscription) bool {
	return s.principal == other.principal && s.regex == other.regex && slices.Equal(s.names, other.names)
}

// readableTopics returns the named topics that exist and may be read, sorted by name and each once.
func readableTopics(view *state.View, names []topic.Name, mayRead func(topic.Name) bool) (topics []*state.Topic) {
	for _, name := range names {
		t, ok := view.Topic(name)
		if ok && !state.IsHidden(name) && mayRead(name) {
			topics = append(topics, t)
		}
	}

	slices.SortFunc(topics, func(a, b *state.Topic) int { return cmp.Compare(a.Name, b.Name) })
	return slices.Compact(topics)
}

type searchKey struct{ principal, regex string }

// search follows the topics that match an expression and that an identity may read.
type search struct {
	searchKey
	done    scan // the last complete scan; it has no view until the first one ends
	running scan // It has no view between two scans.
}

// scan is one pass over the topics of a view. It keeps to that view, so it ends even if topics are created all the time.
type scan struct {
	view    *state.View
	last    topic.Name   // the last topic that was tried
	matches []topic.Name // sorted
}

// advance starts a scan if topics or the policy have changed, and continues it until it ends or the deadline passes.
func (s *search) advance(view *state.View, mayRead func(topic.Name) bool, deadline time.Time) {
	if s.running.view == nil && s.done.hasPolicyOf(view) && s.done.view.Generation() == view.Generation() {
		s.done.view = view // The old view would keep old state in memory.
		return
	}
	if time.Now().After(deadline) {
		return
	}

	// The compiled form is far larger than the text, so it is not kept. The text was checked when the member sent it.
	regex, _ := topicregex.Compile(s.regex)
	run := &s.running
	run.view = cmp.Or(run.view, view)
	sameRights := s.done.hasPolicyOf(run.view)
	inTime := true

	run.view.Topics(string(run.last), func(t *state.Topic) bool {
		var matches bool
		if sameRights && s.done.view.TopicByIncarnation(t.Incarnation) == t {
			_, matches = slices.BinarySearch(s.done.matches, t.Name)
		} else {
			// The right comes first, or the time of a match could reveal the name of a forbidden topic.
			matches = mayRead(t.Name) && regex.Match(t.Name)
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
}

func (s *scan) hasPolicyOf(view *state.View) bool {
	return s.view != nil && s.view.Policy().Version == view.Policy().Version
}

package reqreply

import (
	"strings"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// candidatesMax is how many responders are compared for each matching pattern. The least busy of a few is nearly as
// good as the least busy of all, and thousands of responders cost no more than eight.
const candidatesMax = 8

// Entry is a responder for the topics of a pattern.
type Entry[W any] struct {
	Responder W
	Pattern   topic.Pattern
	Window    int // maximum number of open requests

	inFlight int    // open requests
	last     uint64 // the table's request count at its latest request
	index    int    // its index in branch.entries
}

// Table finds the responder for a request. The zero value is ready. It is not safe for concurrent use.
type Table[W any] struct {
	root  branch[W]
	turns uint64
}

// branch is a tree of patterns, by segment. Wildcards are segments like others.
type branch[W any] struct {
	next    map[string]*branch[W]
	entries []*Entry[W] // the responders for the pattern that ends here
	from    int         // the index in entries at which the last comparison began
}

// Add adds an entry and reports whether its pattern is new.
func (t *Table[W]) Add(e *Entry[W]) (first bool) {
	b := &t.root
	for seg := range strings.SplitSeq(e.Pattern.String(), ".") {
		n := b.next[seg]
		if n == nil {
			if b.next == nil {
				b.next = map[string]*branch[W]{}
			}
			n = &branch[W]{}
			b.next[seg] = n
		}
		b = n
	}

	e.index = len(b.entries)
	b.entries = append(b.entries, e)
	return len(b.entries) == 1
}

// Remove removes an entry of the table, and reports whether it was the last of its pattern. Done may still be called
// for its open requests.
func (t *Table[W]) Remove(e *Entry[W]) (last bool) {
	return t.root.remove(e, strings.Split(e.Pattern.String(), "."))
}

func (b *branch[W]) remove(e *Entry[W], path []string) (last bool) {
	if len(path) > 0 {
		n := b.next[path[0]]
		last = n.remove(e, path[1:])
		if len(n.entries) == 0 && len(n.next) == 0 {
			delete(b.next, path[0])
		}
		return last
	}

	// The last entry fills the gap.
	end := len(b.entries) - 1
	b.entries[e.index] = b.entries[end]
	b.entries[e.index].index = e.index
	b.entries[end] = nil
	b.entries = b.entries[:end]
	return end == 0
}

// Patterns lists every pattern that has an entry, each once.
func (t *Table[W]) Patterns() []string { return t.root.patterns(nil) }

func (b *branch[W]) patterns(list []string) []string {
	if len(b.entries) > 0 {
		list = append(list, b.entries[0].Pattern.String())
	}
	for _, n := range b.next {
		list = n.patterns(list)
	}
	return list
}

// Entries lists every entry.
func (t *Table[W]) Entries() []*Entry[W] { return t.root.all(nil) }

func (b *branch[W]) all(list []*Entry[W]) []*Entry[W] {
	list = append(list, b.entries...)
	for _, n := range b.next {
		list = n.all(list)
	}
	return list
}

// Availability says whether a responder can take a request.
type Availability uint8

// Values of Availability.
const (
	Free   Availability = iota
	Busy                // not now
	Denied              // may not receive this request
)

// Pick assigns a request on a topic to the free entry with the fewest open requests; ties go to the least recently
// used. If none is free, busy reports whether a busy one exists.
func (t *Table[W]) Pick(name topic.Name, availability func(W) Availability) (e *Entry[W], busy bool) {
	p := pick[W]{availability: availability}
	p.visit(&t.root, string(name))
	if p.best == nil {
		return nil, p.busy
	}

	t.turns++
	p.best.inFlight++
	p.best.last = t.turns
	return p.best, false
}

// Done ends one of an entry's open requests.
func (t *Table[W]) Done(e *Entry[W]) { e.inFlight-- }

// pick is a search for one entry.
type pick[W any] struct {
	availability func(W) Availability
	best         *Entry[W]
	busy         bool
}

// visit looks at the patterns below b that match a name, or what is left of it.
func (p *pick[W]) visit(b *branch[W], name string) {
	if rest := b.next[">"]; rest != nil {
		p.compareEntries(rest)
	}

	seg, left, more := strings.Cut(name, ".")
	for _, n := range []*branch[W]{b.next[seg], b.next["*"]} {
		switch {
		case n == nil:
		case more:
			p.visit(n, left)
		default:
			p.compareEntries(n)
		}
	}
}

// compareEntries compares up to candidatesMax free entries of one pattern. It begins with a different entry each time,
// so that all of them get requests.
func (p *pick[W]) compareEntries(b *branch[W]) {
	n, seen := len(b.entries), 0
	if n == 0 {
		return
	}

	b.from = (b.from + 1) % n
	for i := range n {
		e := b.entries[(b.from+i)%n]
		full := e.inFlight >= e.Window
		if full && p.busy {
			continue // it cannot change the result
		}

		// Even a full entry is asked: one that may not receive the request must not count as busy.
		switch availability := p.availability(e.Responder); {
		case availability == Denied:
		case full || availability == Busy:
			p.busy = true
		default:
			if p.best == nil || e.before(p.best) {
				p.best = e
			}
			seen++
			if seen == candidatesMax {
				return
			}
		}
	}
}

// before says whether e should get a request rather than o.
func (e *Entry[W]) before(o *Entry[W]) bool {
	return e.inFlight < o.inFlight || e.inFlight == o.inFlight && e.last < o.last
}

package producerstate

// lruList selects one of the two lists that contain each producer: that of all producers, and that of its principal.
// Both are rings, sorted by last use. The root of a ring is a sentinel, not a real producer.
type lruList int

const (
	ofAll lruList = iota
	ofPrincipal

	lruLists
)

// link points to the neighbours of a producer in one list.
type link struct {
	older, newer *producer
}

func (root *producer) makeRoot(list lruList) { root.links[list] = link{root, root} }

// oldest is the least recently used producer, or root itself if there is none.
func (root *producer) oldest(list lruList) *producer { return root.links[list].newer }

// newest is the most recently used one, or root itself.
func (root *producer) newest(list lruList) *producer { return root.links[list].older }

// linkNewest inserts p after the newest.
func (p *producer) linkNewest(root *producer, list lruList) {
	last := root.newest(list)
	p.links[list] = link{older: last, newer: root}
	last.links[list].newer = p
	root.links[list].older = p
}

func (p *producer) unlink(list lruList) {
	l := p.links[list]
	l.older.links[list].newer = l.newer
	l.newer.links[list].older = l.older
	p.links[list] = link{}
}

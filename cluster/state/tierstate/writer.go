package tierstate

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// WritersMax is how many writers a cluster remembers.
const WritersMax = 1024

// WriterID is in the name of every object that a cluster puts into its bucket. Each leader commits a new random one
// before it uploads anything. So a copy of the data folders gets IDs that the original does not know, whichever
// certificates it has (docs/internals/recovery.md). The ID is 0 until the first one is committed.
type WriterID uint32

// Writers is what a cluster needs to tell its own objects from those of a copy.
type Writers struct {
	Resumed DeletionsResumed // the latest one

	terms []writerTerm // the oldest first; never changed in place
}

// writerTerm says from which entry on a cluster has used a writer ID.
type writerTerm struct {
	id    WriterID
	since uint64
}

// DeletionsResumed records an administrator's statement that no copy of this cluster runs any more, so that deletions
// in the bucket may resume.
type DeletionsResumed struct {
	Index    uint64 // the index of its entry; 0 if deletions were never resumed
	TimeMs   int64  // log time
	StoredMs int64  // by the bucket's clock; objects that copies have stored until then are not needed
}

// Writers returns the writers of the cluster's objects.
func (v *TierView) Writers() *Writers { return &v.writers }

// Current returns the writer ID for new objects. The entry index in their names must not be later than this view.
func (w *Writers) Current() WriterID {
	if len(w.terms) == 0 {
		return 0
	}

	return w.terms[len(w.terms)-1].id
}

// Explains reports whether this cluster, and not a copy of it, can have written an object whose name has this writer ID
// and entry index.
func (w *Writers) Explains(id WriterID, index uint64) bool {
	if id == w.Current() {
		return true
	}

	// A writer may upload entries from before its term, but none from after it.
	for i := len(w.terms) - 2; i >= 0 && index < w.terms[i+1].since; i-- {
		if w.terms[i].id == id {
			return true
		}
	}

	// An object from before the oldest remembered term cannot be checked, and counts as the cluster's own.
	forgotten := len(w.terms) > 0 && index < w.terms[0].since
	return forgotten
}

// BeginWriter sets the writer ID from the entry index on.
func (m Machine) BeginWriter(id WriterID, index uint64) {
	terms := m.writers.terms
	if len(terms) == 0 {
		terms = []writerTerm{{id: 0, since: 0}}
	}
	if len(terms) == WritersMax {
		terms = terms[1:]
	}

	m.writers.terms = append(slices.Clip(terms), writerTerm{id, index})
}

// ResumeDeletions replaces Writers.Resumed.
func (m Machine) ResumeDeletions(d DeletionsResumed) { m.writers.Resumed = d }

// ForgetWriters is for a cluster that gets a new id, because the writers identify objects under the old one.
func (m Machine) ForgetWriters() { m.writers = Writers{} }

func (w *Writers) item(f *codec.Fields) {
	codec.Uint(f, &w.Resumed.Index)
	codec.UintMax(f, &w.Resumed.TimeMs, field.TimeMsMax)
	codec.UintMax(f, &w.Resumed.StoredMs, math.MaxInt64)
	codec.Packed(f, &w.terms, WritersMax, func(t *writerTerm, f *codec.Fields) {
		codec.Uint(f, &t.id)
		codec.Uint(f, &t.since)
	})
}

func (w *Writers) isEmpty() bool { return len(w.terms) == 0 && w.Resumed.Index == 0 }

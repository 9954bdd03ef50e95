package importstate

import (
	"fmt"
	"iter"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// An import fills a hidden topic with records at their former offsets, and then gives it its name in one entry
// (docs/internals/recovery.md):
//
//	               AppendImport
//	                 +-----+
//	                 v     |
//	BeginImport --> unfinished --EndImport--> done --DeleteTopic--> forgotten
//	                    +--------AbortImport, Recover-------------> dropped, with its records

const (
	// ImportsMax is how many imports can be unfinished at a time.
	ImportsMax = 16

	// IdentityImportsMax is how many of those one identity can have, so that it cannot keep others from restoring.
	IdentityImportsMax = ImportsMax / 2

	// ImportIdleMax is the log time without progress after which the leader drops an import.
	ImportIdleMax = 24 * time.Hour
)

// ImportSource says where the records of an import come from. It is the importer's word: the machine only compares it,
// to tell a resumed import from another one.
type ImportSource struct {
	Cluster     string
	Index       uint64         // the entry of that cluster as of which the topic is read
	Chain       timeline.Chain // tells two histories with this entry apart
	Topic       topic.Name
	Incarnation topic.Incarnation
}

// Import describes the import of one topic. It is never changed in place. A finished import is remembered as long as
// its topic exists, so that an importer that has lost the last answer can learn the outcome.
type Import struct {
	Name       topic.Name        // the name that is reserved, and that the topic gets at the end
	ID         topic.Incarnation // the incarnation of the topic, before and after the end
	Source     ImportSource
	By         string
	Index      uint64              // the entry that reserved the name
	BeganMs    int64               // log time, unix ms
	ProgressMs int64               // the log time of the last step
	Ranges     []topic.OffsetRange // the offsets to import, by partition number; nil if Done
	Done       bool

	lastMs      []int64 // the append time of the last batch, by partition number; nil if Done
	hasAppended bool
	linked      []topic.GroupID // sorted; the groups for which every step has vouched (links.go)
}

// LastMs returns the append time of the last batch in a partition of an unfinished import.
func (imp *Import) LastMs(partition uint32) int64 { return imp.lastMs[partition] }

// imports has the imports by name. The unfinished ones are apart, because they are few and are listed often.
type imports struct {
	unfinished, done btree.Tree[topic.Name, *Import]
}

// Import returns the import that reserves a name, or that has made the topic of this name. It is nil if there is none.
func (v *ImportView) Import(name topic.Name) *Import {
	imp, ok := btree.Get(&v.imports.unfinished, name)
	if !ok {
		imp, _ = btree.Get(&v.imports.done, name)
	}

	return imp
}

// Imports yields the unfinished imports, by name.
func (v *ImportView) Imports() iter.Seq[*Import] { return btree.All(&v.imports.unfinished) }

// ImportOf returns the import of a topic, which may be done. It is nil if there is none, or if t is nil.
func (v *ImportView) ImportOf(t *topicstate.Topic) *Import {
	if t == nil {
		return nil
	}
	return v.Import(v.FinalName(t))
}

// FinalName returns the name of a topic. For the topic of an unfinished import, it returns the reserved name.
func (v *ImportView) FinalName(t *topicstate.Topic) topic.Name {
	for imp := range v.Imports() {
		if imp.ID == t.Incarnation {
			return imp.Name
		}
	}

	return t.Name
}

// CheckReserved returns an error while an unfinished import reserves a name.
func (v *ImportView) CheckReserved(name topic.Name) error {
	if _, reserved := btree.Get(&v.imports.unfinished, name); reserved {
		return fmt.Errorf("topic %s is being restored; try again when that has ended (waxwing cluster status shows it)",
			name)
	}

	return nil
}

func (s *ImportSource) Fields(f *codec.Fields) {
	codec.Str(f, &s.Cluster, field.ClusterIDBytesMax)
	codec.Uint(f, &s.Index)
	codec.Uint(f, &s.Chain)
	codec.Str(f, &s.Topic, topic.MaxBytes)
	codec.Uint(f, &s.Incarnation)
}

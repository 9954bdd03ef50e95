package state

import (
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/btree"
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

	importPrefix = "$import."
)

// ImportSource says where the records of an import come from. It is the importer's word: the machine only compares it,
// to tell a resumed import from another one.
type ImportSource struct {
	Cluster     string
	Index       uint64 // the entry of that cluster as of which the topic is read
	Chain       Chain  // tells two histories with this entry apart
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
	Index      uint64        // the entry that reserved the name
	BeganMs    int64         // log time, unix ms
	ProgressMs int64         // the log time of the last step
	Ranges     []OffsetRange // the offsets to import, by partition number; nil if Done
	Done       bool

	lastMs      []int64 // the append time of the last batch, by partition number; nil if Done
	hasAppended bool
	linked      []GroupID // sorted; the groups for which every step has vouched (import_links.go)
}

// imports has the imports by name. The unfinished ones are apart, because they are few and are listed often.
type imports struct {
	unfinished, done btree.Tree[topic.Name, *Import]
}

func (s *imports) freeze() {
	btree.Freeze(&s.unfinished)
	btree.Freeze(&s.done)
}

// hiddenName is the name of an import's topic until the end. It is invalid on purpose, so that no client can use it.
func hiddenName(id topic.Incarnation) topic.Name { return topic.Name(fmt.Sprint(importPrefix, id)) }

func isImporting(name topic.Name) bool { return strings.HasPrefix(string(name), importPrefix) }

// IsHidden reports whether a topic is one that no client can see: the schedule, or the topic of an unfinished import.
func IsHidden(name topic.Name) bool { return name == scheduleTopic || isImporting(name) }

// Import returns the import that reserves a name, or that has made the topic of this name. It is nil if there is none.
func (v *importView) Import(name topic.Name) *Import {
	imp, ok := btree.Get(&v.imports.unfinished, name)
	if !ok {
		imp, _ = btree.Get(&v.imports.done, name)
	}

	return imp
}

// Imports yields the unfinished imports, by name.
func (v *importView) Imports() iter.Seq[*Import] { return btree.All(&v.imports.unfinished) }

// ImportByID returns an import, which may be done. It is nil if the import was dropped, or its topic was deleted.
func (v *View) ImportByID(id topic.Incarnation) *Import {
	t := v.TopicByIncarnation(id)
	if t == nil {
		return nil
	}

	return v.Import(v.FinalName(t))
}

// FinalName returns the name of a topic. For the topic of an unfinished import, it returns the reserved name.
func (v *importView) FinalName(t *Topic) topic.Name {
	for imp := range v.Imports() {
		if imp.ID == t.Incarnation {
			return imp.Name
		}
	}

	return t.Name
}

// CheckReserved returns an error while an unfinished import reserves a name.
func (v *importView) CheckReserved(name topic.Name) error {
	if _, reserved := btree.Get(&v.imports.unfinished, name); reserved {
		return fmt.Errorf("topic %s is being restored; try again when that has ended (waxwing cluster status shows it)",
			name)
	}

	return nil
}

// IsAbandoned reports whether an unfinished import has made no progress for ImportIdleMax at the log time nowMs. The
// time in which the whole cluster was stopped does not count.
func (v *View) IsAbandoned(imp *Import, nowMs int64) bool {
	return imp.ProgressMs <= v.ExpiryMs(nowMs, ImportIdleMax)
}

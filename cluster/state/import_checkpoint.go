package state

import (
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func (imp *Import) item(f *codec.Fields) {
	codec.Str(f, &imp.Name, topic.MaxBytes)
	codec.Uint(f, &imp.ID)
	imp.Source.fields(f)
	codec.Str(f, &imp.By, principalBytesMax)
	codec.Uint(f, &imp.Index)
	codec.UintMax(f, &imp.BeganMs, timeMsMax)
	codec.UintMax(f, &imp.ProgressMs, timeMsMax)
	codec.Packed(f, &imp.Ranges, setting.PartitionsMax, (*OffsetRange).fields)
	partitionTimes(f, &imp.lastMs)
	f.Bool(&imp.Done)
	f.Bool(&imp.hasAppended)
	linkedGroupsField(f, &imp.linked)
}

func (v *importView) writeImports(w *chunkWriter) {
	item := func(imp *Import) itemFields { return imp.item }
	addAll(w, chunkImports, btree.All(&v.imports.unfinished), item)
	addAll(w, chunkImports, btree.All(&v.imports.done), item)
}

func (im *importMachine) readImport(_ *restorer, c *codec.Cursor) error {
	imp := new(Import)
	if !read(c, imp.item) {
		return nil
	}

	view := &im.m.next
	tree := &im.imports.unfinished
	if imp.Done {
		tree = &im.imports.done
	}

	fits := imp.fits(view)
	inOrder := btree.Append(tree, imp.Name, imp)
	if !fits || !inOrder {
		return checkpointError("the import of %q does not fit its topic, or is out of order", imp.Name)
	}

	return nil
}

// fits reports whether the view has the topic of an import, and no other import for that topic.
func (imp *Import) fits(v *View) bool {
	t := v.TopicByIncarnation(imp.ID)
	_, err := topic.ParseName(string(imp.Name))
	if t == nil || err != nil || v.ImportByID(imp.ID) != nil {
		return false
	}
	if imp.Done {
		return t.Name == imp.Name
	}

	_, taken := v.Topic(imp.Name)
	return isImporting(t.Name) && !taken && len(imp.Ranges) == len(t.Partitions) && len(imp.lastMs) == len(t.Partitions)
}

// checkImports checks that no hidden topic has lost its import, because nothing could ever remove such a topic.
func (im *importMachine) checkImports() error {
	view := &im.m.next
	for t := range view.StoredTopics {
		if isImporting(t.Name) && view.ImportByID(t.Incarnation) == nil {
			return checkpointError("topic %q has no import", t.Name)
		}
	}

	return nil
}

func (v *importView) writeStagedPositions(w *chunkWriter) {
	addAll(w, chunkPositions, btree.All(&v.positions), func(p *StagePositions) itemFields { return p.fields })
}

func (im *importMachine) readStagedPositions(_ *restorer, c *codec.Cursor) error {
	chunk := new(StagePositions)
	if !read(c, chunk.fields) {
		return nil
	}

	view := &im.m.next
	imp := view.ImportByID(chunk.Import)
	inOrder := btree.Append(&im.positions, chunk.key(), chunk)
	if imp == nil || imp.Done || !inOrder || !chunk.follows(view) {
		return checkpointError("chunk %d of positions has no import %d, or is out of order", chunk.Number, chunk.Import)
	}

	return nil
}

package importstate

import (
	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func (imp *Import) item(f *codec.Fields) {
	codec.Str(f, &imp.Name, topic.MaxBytes)
	codec.Uint(f, &imp.ID)
	imp.Source.Fields(f)
	codec.Str(f, &imp.By, field.PrincipalBytesMax)
	codec.Uint(f, &imp.Index)
	codec.UintMax(f, &imp.BeganMs, field.TimeMsMax)
	codec.UintMax(f, &imp.ProgressMs, field.TimeMsMax)
	codec.Packed(f, &imp.Ranges, setting.PartitionsMax, field.OffsetRange)
	field.PartitionTimes(f, &imp.lastMs)
	f.Bool(&imp.Done)
	f.Bool(&imp.hasAppended)
	LinkedGroupsField(f, &imp.linked)
}

// WriteImports writes the chunks of imports.
func (v *ImportView) WriteImports(w *checkpoint.Writer) {
	item := func(imp *Import) checkpoint.Item { return imp.item }
	checkpoint.AddAll(w, checkpoint.Imports, btree.All(&v.imports.unfinished), item)
	checkpoint.AddAll(w, checkpoint.Imports, btree.All(&v.imports.done), item)
}

// ReadImport reads an item of the chunk of imports.
func (m *Machine) ReadImport(c *codec.Cursor) error {
	imp := new(Import)
	if !checkpoint.Read(c, imp.item) {
		return nil
	}

	tree := &m.imports.unfinished
	if imp.Done {
		tree = &m.imports.done
	}

	fits := m.fits(imp)
	inOrder := btree.Append(tree, imp.Name, imp)
	if !fits || !inOrder {
		return checkpoint.Errorf("the import of %q does not fit its topic, or is out of order", imp.Name)
	}

	return nil
}

// fits reports whether the view has the topic of an import, and no other import for that topic.
func (m *Machine) fits(imp *Import) bool {
	t := m.topics.TopicByIncarnation(imp.ID)
	_, err := topic.ParseName(string(imp.Name))
	if t == nil || err != nil || m.ImportOf(t) != nil {
		return false
	}
	if imp.Done {
		return t.Name == imp.Name
	}

	_, taken := m.topics.Topic(imp.Name)
	return topicstate.IsImporting(t.Name) && !taken && len(imp.Ranges) == len(t.Partitions) &&
		len(imp.lastMs) == len(t.Partitions)
}

// CheckImports checks that no hidden topic has lost its import, because nothing could ever remove such a topic.
func (m *Machine) CheckImports() error {
	for t := range m.topics.StoredTopics {
		if topicstate.IsImporting(t.Name) && m.ImportOf(t) == nil {
			return checkpoint.Errorf("topic %q has no import", t.Name)
		}
	}

	return nil
}

package state

import (
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// BeginImport reserves a name, and creates a hidden topic whose partitions continue at the beginning of their ranges.
// Result.Incarnation is the ID of the import.
//
// With the Source, Ranges and By of the name's unfinished import, it resumes that one, and Result.Created is false. If
// the topic of this name came from this source, the status is StatusDuplicate. Any other topic gives StatusExists, and
// any other import StatusConflict.
type BeginImport struct {
	Name   topic.Name
	Source importstate.ImportSource
	Spec   protocol.TopicSpec  // All settings are checked, but only the partitions and tiering apply before EndImport.
	Ranges []topic.OffsetRange // one for each partition

	CreatedMs int64   // Topic.CreatedMs; 0 means now
	AddedMs   []int64 // Topic.AddedMs
	By        string  // becomes Topic.CreatedBy, so the topic counts towards the limits of the importer

	TopicsMax, PartitionsMax uint64 // as in CreateTopic
}

func (c *BeginImport) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	c.Source.Fields(f)
	setting.Topic.Fields(f, &c.Spec, nil)
	codec.Packed(f, &c.Ranges, setting.PartitionsMax, field.OffsetRange)
	codec.UintMax(f, &c.CreatedMs, field.TimeMsMax)
	field.PartitionTimes(f, &c.AddedMs)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
	f.Uints(&c.TopicsMax, &c.PartitionsMax)
}

// AppendImport appends batches to one partition of an import, all of them or none. Batches that the partition has
// already are skipped; if that leaves none, the status is StatusDuplicate. The others must continue the partition
// exactly, or the status is StatusConflict. In each of these cases, Result.Offset says where the partition ends now.
//
// The batches keep their offsets and append times. Their publisher becomes the importer, and they lose their producer
// and sequence. The proposer must have checked their records, flags, epochs and origins.
type AppendImport struct {
	ID        topic.Incarnation
	Partition uint32 // its number in the topic
	Batches   []byte // consecutive stored batches; a gap is a batch without records

	// These describe the importer, as in Publish.
	By            string
	SPKI          [32]byte
	PolicyVersion uint64

	Linked []topic.GroupID // groups whose dead letters in Batches have kept their epochs; at most LinkedGroupsMax
}

func (c *AppendImport) Fields(f *codec.Fields) {
	codec.Uint(f, &c.ID)
	codec.Uint(f, &c.Partition)
	f.BinInPlace(&c.Batches, math.MaxInt32)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
	f.Fixed(c.SPKI[:])
	codec.Uint(f, &c.PolicyVersion)
	importstate.LinkedGroupsField(f, &c.Linked)
}

// EndImport gives the topic of an import its name and its settings, and sets Result.Topic. It gets StatusConflict while
// a partition lacks records, or if the groups do not fit the Terms. A repeat gets StatusDuplicate.
type EndImport struct {
	ID    topic.Incarnation
	Spec  protocol.TopicSpec // Queue applies only if RestoredOffsets.Queue is true, too.
	Terms groupstate.ImportTerms
	By    string
}

func (c *EndImport) Fields(f *codec.Fields) {
	codec.Uint(f, &c.ID)
	c.Terms.Fields(f)
	setting.Topic.Fields(f, &c.Spec, nil)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// AbortImport drops an unfinished import with its records, and frees its name. It succeeds if the import is gone
// already. It gets StatusConflict if the import is done, because it must never remove a topic that clients have seen.
type AbortImport struct {
	ID   topic.Incarnation
	Name topic.Name // must be the name of that import

	// By need not be the importer. It is empty in a command of the leader, which drops only an abandoned import.
	By string
}

func (c *AbortImport) Fields(f *codec.Fields) {
	codec.Uint(f, &c.ID)
	codec.Str(f, &c.Name, topic.MaxBytes)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// ImportByID returns an import, which may be done. It is nil if the import was dropped, or its topic was deleted.
func (v *View) ImportByID(id topic.Incarnation) *importstate.Import {
	return v.ImportOf(v.TopicByIncarnation(id))
}

// IsAbandoned reports whether an unfinished import has made no progress for ImportIdleMax at the log time nowMs. The
// time in which the whole cluster was stopped does not count.
func (v *View) IsAbandoned(imp *importstate.Import, nowMs int64) bool {
	return imp.ProgressMs <= v.ExpiryMs(nowMs, importstate.ImportIdleMax)
}

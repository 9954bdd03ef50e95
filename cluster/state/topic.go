package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CreateTopic creates a topic. If a topic with the same name and settings exists, the command succeeds; with
// IfNotExists the settings need not be equal.
type CreateTopic struct {
	Name          topic.Name
	Spec          protocol.TopicSpec
	IfNotExists   bool
	By            string
	TopicsMax     uint64 // the proposing node's limit on topics; with 0, only the machine's limit applies
	PartitionsMax uint64 // the same for partitions of all topics
}

func (c *CreateTopic) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	setting.Topic.Fields(f, &c.Spec, nil)
	f.Bool(&c.IfNotExists)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
	codec.Uint(f, &c.TopicsMax)
	codec.Uint(f, &c.PartitionsMax)
}

// CreateTopics creates the named topics that do not exist, in order. If some are invalid or beyond a limit, the Result
// says why the first of them failed. In any case, its Offsets are the positions in Names of the new topics.
type CreateTopics struct {
	Names         []topic.Name         // at most protocol.FramePartitionsMax
	Specs         []protocol.TopicSpec // one for each name
	By            string
	TopicsMax     uint64 // as in CreateTopic
	PartitionsMax uint64
}

func (c *CreateTopics) Fields(f *codec.Fields) {
	codec.List(f, &c.Names, protocol.FramePartitionsMax, func(f *codec.Fields, name *topic.Name) {
		codec.Str(f, name, topic.MaxBytes)
	})
	codec.List(f, &c.Specs, len(c.Names),
		func(f *codec.Fields, spec *protocol.TopicSpec) { setting.Topic.Fields(f, spec, nil) })
	f.Require(len(c.Specs) == len(c.Names), codec.ErrCount)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
	codec.Uint(f, &c.TopicsMax)
	codec.Uint(f, &c.PartitionsMax)
}

// AlterTopic changes settings as protocol.TopicAlter does. The number of partitions can only grow; records with the
// same key may then go to another partition.
type AlterTopic struct {
	Name          topic.Name
	Incarnation   topic.Incarnation // the expected incarnation; 0 accepts any
	Spec          protocol.TopicSpec
	Reset         []string
	By            string
	PartitionsMax uint64 // as in CreateTopic
}

func (c *AlterTopic) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	codec.Uint(f, &c.Incarnation)
	setting.Topic.Fields(f, &c.Spec, &c.Reset)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
	codec.Uint(f, &c.PartitionsMax)
}

// DeleteTopic removes a topic and its partitions for ever.
type DeleteTopic struct {
	Name        topic.Name
	Incarnation topic.Incarnation // the expected incarnation; 0 accepts any
	By          string
}

func (c *DeleteTopic) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	codec.Uint(f, &c.Incarnation)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// UnprotectTopic turns the setting Protected off, which no other command does. Repeating it changes nothing.
type UnprotectTopic struct {
	Name topic.Name
	By   string
}

func (c *UnprotectTopic) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

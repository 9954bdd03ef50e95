package groupstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// DelayMsMax is the longest delay of a delivery: a year.
const DelayMsMax = 365 * 24 * 3_600_000

// Group is one consumer group. It never changes: altering a group makes a new value.
type Group struct {
	Name         topic.Name
	ID           topic.GroupID
	CreatedMs    int64 // log time, unix ms
	CreatedBy    string
	DeadLetterBy string             // the identity that last chose the dead-letter topic or the consumed topics
	Spec         protocol.GroupSpec // read-only
	Paused       bool               // Nothing is delivered while this is set.
	Resets       uint64             // counts the resets; a delivery from before a reset cannot be settled

	// RestoredBy has the other identities that have brought the group back since DeadLetterBy made its choice. That name
	// is only their word, so dead letters need their rights, too. It is read-only.
	RestoredBy []string
}

// matcherOf returns s.Matches in a form that is cheaper for many names.
func matcherOf(s *protocol.GroupSpec) func(topic.Name) bool {
	set := topic.NewSet(s.Topics)
	return func(name topic.Name) bool { return !topicstate.IsInternal(name) && set.Match(name) }
}

// GroupStart says where a new group starts in existing partitions. Values are stable for ever.
type GroupStart uint8

// Starts of groups.
const (
	StartAtPositions GroupStart = 0 // at CreateGroup.Starts, and at offset 0 in partitions that it does not list
	StartAtEnd       GroupStart = 1 // after the last record
	StartAtEarliest  GroupStart = 2 // at the first readable record
)

// CreateGroup creates a group. If a group with the same name and settings exists, the command succeeds. Partitions that
// are created later are consumed from offset 0.
type CreateGroup struct {
	Name      topic.Name
	Spec      protocol.GroupSpec
	Start     GroupStart
	Starts    []topic.Position // used only with StartAtPositions
	By        string
	GroupsMax uint64 // the proposing node's limit on groups; with 0, only the machine's limit applies
}

func (c *CreateGroup) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	setting.Group.Fields(f, &c.Spec, nil)
	codec.UintMax(f, &c.Start, uint64(StartAtEarliest))
	codec.Packed(f, &c.Starts, field.PositionsMax, field.Position)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
	codec.Uint(f, &c.GroupsMax)
}

// AlterGroup changes settings as protocol.GroupAlter does.
type AlterGroup struct {
	Name  topic.Name
	Spec  protocol.GroupSpec
	Reset []string
	By    string
}

func (c *AlterGroup) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	setting.Group.Fields(f, &c.Spec, &c.Reset)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// PauseGroup stops the deliveries of a group, or resumes them.
type PauseGroup struct {
	Name   topic.Name
	Paused bool
	By     string
}

func (c *PauseGroup) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	f.Bool(&c.Paused)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// ResetGroup moves a group to other positions, backward or forward, and forgets what it knew about those partitions.
type ResetGroup struct {
	Name   topic.Name
	ID     topic.GroupID
	Resets uint64 // Group.Resets at the time when the positions were chosen
	Starts []topic.Position
	By     string
}

func (c *ResetGroup) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Uint(f, &c.Resets)
	codec.Packed(f, &c.Starts, field.PositionsMax, field.Position)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// DeleteGroup removes a group and its cursors.
type DeleteGroup struct {
	Name topic.Name
	By   string
}

func (c *DeleteGroup) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

package protocol

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file. A comment names the answer.
const (
	KindDeadList    Kind = 92 // (KindDeadRecords)
	KindDeadRecords Kind = 93
	KindDeadSettle  Kind = 94 // (KindDeadRecords)
)

var deadKinds = []kindInfo{
	kindOf[DeadList]("DEAD_LIST"),
	kindOf[DeadRecords]("DEAD_RECORDS"),
	kindOf[DeadSettle]("DEAD_SETTLE"),
}

// Limits of the messages about dead records.
const (
	deadMax       = 1_000
	deadReasonMax = 1_024
	deadBytesMax  = RecordBytesMax
)

// DeadList asks for the dead records of a group, from a position on.
type DeadList struct {
	Group  string
	ID     uint64 // of the partition to continue in; 0 = from the start
	Offset int64
	Max    uint32 // 0 = 1000
	Bodies bool   // with the records themselves
	After  uint64
}

func (*DeadList) Kind() Kind { return KindDeadList }
func (m *DeadList) fields(f *codec.Fields) {
	codec.Str(f, &m.Group, topic.MaxBytes)
	codec.Uint(f, &m.ID)
	f.Int(&m.Offset)
	codec.Uint(f, &m.Max)
	f.Bool(&m.Bodies)
	codec.Uint(f, &m.After)
}

func (m *DeadList) AfterIndex() uint64 { return m.After }

// DeadRecord is a record that the group does not get any more. It is parked, or copied to the dead-letter topic.
type DeadRecord struct {
	Topic            string
	Partition        uint32
	ID               uint64 // of the partition; 0 = the topic was deleted or recreated: no replay
	Offset           int64
	Attempts         uint64
	TimeMs           int64 // when it died
	Reason           string
	PublishedMs      int64
	Publisher        string
	SPKI             []byte
	DeadLetterTopic  string // "" = the record is parked
	DeadLetterID     uint64 // of the partition of the dead letter
	DeadLetterOffset int64
	Record           []byte // of DeadList.Bodies
}

func (r *DeadRecord) fields(f *codec.Fields) {
	codec.Str(f, &r.Topic, topic.MaxBytes)
	codec.Uint(f, &r.Partition)
	codec.Uint(f, &r.ID)
	f.Int(&r.Offset)
	codec.Uint(f, &r.Attempts)
	f.Int(&r.TimeMs)
	f.Text(&r.Reason, deadReasonMax)
	f.Int(&r.PublishedMs)
	codec.Str(f, &r.Publisher, identityBytes)
	f.Bin(&r.SPKI, 32)
	codec.Str(f, &r.DeadLetterTopic, topic.MaxBytes)
	codec.Uint(f, &r.DeadLetterID)
	f.Int(&r.DeadLetterOffset)
	f.Bin(&r.Record, deadBytesMax)
}

// DeadRecords answers DeadList and DeadSettle.
type DeadRecords struct {
	Applied uint64
	Count   uint64 // of DeadSettle: records that were replayed or purged
	Records []DeadRecord
	Hidden  bool   // there are topics that the client may not consume
	More    bool   // the list continues at ID and Offset
	ID      uint64 // of a partition
	Offset  int64
}

func (*DeadRecords) Kind() Kind { return KindDeadRecords }
func (m *DeadRecords) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	codec.Uint(f, &m.Count)
	codec.Structs(f, &m.Records, deadMax, (*DeadRecord).fields)
	f.Bool(&m.Hidden)
	f.Bool(&m.More)
	codec.Uint(f, &m.ID)
	f.Int(&m.Offset)
}

// What to do with dead records.
const (
	DeadReplay uint8 = 1 // they are delivered again, to this group alone
	DeadPurge  uint8 = 2 // they are forgotten
)

// DeadItem identifies a dead record, with the fields of DeadRecord.
type DeadItem struct {
	ID               uint64
	Offset           int64
	DeadLetterID     uint64 // 0 = the record is parked
	DeadLetterOffset int64
}

func (i *DeadItem) fields(f *codec.Fields) {
	codec.Uint(f, &i.ID)
	f.Int(&i.Offset)
	codec.Uint(f, &i.DeadLetterID)
	f.Int(&i.DeadLetterOffset)
}

// DeadSettle replays or purges dead records. Repeating it changes nothing.
type DeadSettle struct {
	Group string
	Op    uint8
	Items []DeadItem
}

func (*DeadSettle) Kind() Kind { return KindDeadSettle }
func (m *DeadSettle) fields(f *codec.Fields) {
	codec.Str(f, &m.Group, topic.MaxBytes)
	codec.Uint(f, &m.Op)
	codec.Structs(f, &m.Items, deadMax, (*DeadItem).fields)
}

func (m *DeadSettle) AuditDetail() (resource, detail string) {
	return m.Group, fmt.Sprintf("%s, %d places", deadLetterActions[m.Op], len(m.Items))
}

var deadLetterActions = map[uint8]string{DeadReplay: "replay", DeadPurge: "purge"}

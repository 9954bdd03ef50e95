package field

import (
	"encoding/binary"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Limits of texts, in bytes.
const (
	PrincipalBytesMax = topic.PrincipalBytesMax
	ReasonBytesMax    = 1_024
	ClusterIDBytesMax = 128
)

// TimeMsMax is the end of the year 9999. A later time stamp is treated as corruption.
const TimeMsMax = 253_402_300_799_999

// CountMax limits the records of a batch (docs/internals/design.md).
const CountMax = 65_535

// PositionsMax is the most positions of one command.
const PositionsMax = 10_000

// Position visits a position.
func Position(p *topic.Position, f *codec.Fields) {
	codec.Uint(f, &p.Partition)
	codec.UintMax(f, &p.Offset, math.MaxInt64)
}

// OffsetRange visits a range of offsets.
func OffsetRange(r *topic.OffsetRange, f *codec.Fields) {
	codec.UintMax(f, &r.From, math.MaxInt64)
	codec.UintMax(f, &r.End, math.MaxInt64)
}

// Principal visits an identity.
func Principal(f *codec.Fields, principal *string) { codec.Str(f, principal, PrincipalBytesMax) }

// TopicName visits the name of a topic or group.
func TopicName(f *codec.Fields, name *topic.Name) { codec.Str(f, name, topic.MaxBytes) }

// Info are the fields of the Info of a single record.
func Info(f *codec.Fields, info *batch.Info) {
	if f.Reading() {
		info.Count = 1
	}
	codec.UintMax(f, &info.Flags, uint64(batch.KnownFlags))
	codec.Uint(f, &info.MinTTLMs)
	if info.Flags&batch.HasEventTime != 0 {
		f.Int(&info.MaxEventMs)
	}
}

// PartitionTimes visits a list with at most one log time for each partition of a topic.
func PartitionTimes(f *codec.Fields, times *[]int64) {
	codec.List(f, times, setting.PartitionsMax, func(f *codec.Fields, ms *int64) { codec.UintMax(f, ms, TimeMsMax) })
}

// PairKey is a key that sorts by a, then by b.
func PairKey(a, b uint64) string {
	return string(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, 16), a), b))
}

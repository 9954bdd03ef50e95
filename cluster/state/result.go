package state

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// A result, on its way from the leader to the node that forwarded the command:
//
//	+---------+------------------------------------------------------------------+
//	| version | msgpack array of 17: status, created, offset, time, incarnation, |
//	| 0x01    | policy version, revocation version, resets, count, failed batch, |
//	|         | due time, memo, text, limit, topic (an array of its fields, or   |
//	|         | an empty one), offsets (an array), batches (an array of arrays)  |
//	+---------+------------------------------------------------------------------+
const (
	resultVersion   = 1
	limitNameBytes  = 64
	resultTextBytes = 4 << 10 // human-readable; a longer text is truncated
	batchTextBytes  = 400
)

// ResultBytesMax is the most that AppendResult adds.
const ResultBytesMax = 512 << 10

// AppendResult encodes r.
func AppendResult(dst []byte, r *apply.Result) []byte {
	return codec.AppendStruct(append(dst, resultVersion), func(f *codec.Fields) { resultFields(r, f) })
}

func resultFields(r *apply.Result, f *codec.Fields) {
	codec.UintMax(f, &r.Status, math.MaxUint8)
	f.Bool(&r.Created)
	f.Int((*int64)(&r.Offset))
	f.Int(&r.TimeMs)
	codec.Uint(f, &r.Incarnation)
	codec.Uint(f, &r.PolicyVersion)
	codec.Uint(f, &r.RevocationVersion)
	codec.Uint(f, &r.Resets)
	codec.Uint(f, &r.Count)
	codec.Uint(f, &r.FailedBatch)
	f.Int(&r.DueMs)
	codec.Uint(f, &r.Memo)
	f.Text(&r.Text, resultTextBytes)
	codec.Str(f, &r.Limit, limitNameBytes)

	// The topic is optional. An empty array stands for nil.
	f.Exact(func(f *codec.Fields) {
		if f.Reading() && !f.Missing() {
			r.Topic = new(topicstate.Topic)
		}
		if r.Topic != nil {
			r.Topic.Item(f)
		}
	})

	codec.List(f, &r.Offsets, groupstate.SettleItemsMax, func(f *codec.Fields, at *topic.Offset) { f.Int((*int64)(at)) })
	codec.Structs(f, &r.Batches, protocol.FramePartitionsMax, batchResultFields)
}

func batchResultFields(r *apply.BatchResult, f *codec.Fields) {
	codec.UintMax(f, &r.Status, math.MaxUint8)
	f.Int((*int64)(&r.Offset))
	f.Int(&r.TimeMs)
	f.Text(&r.Text, batchTextBytes)
}

// DecodeResult decodes what AppendResult wrote; the result shares no memory with b. Errors wrap ErrMalformed or
// ErrVersion.
func DecodeResult(b []byte) (apply.Result, error) {
	switch {
	case len(b) == 0:
		return apply.Result{}, fmt.Errorf("%w: an empty result", ErrMalformed)
	case b[0] != resultVersion:
		return apply.Result{}, versionError(b[0])
	}

	var r apply.Result
	if err := codec.ReadStruct(b[1:], func(f *codec.Fields) { resultFields(&r, f) }); err != nil {
		return apply.Result{}, fmt.Errorf("%w: result: %w", ErrMalformed, err)
	}
	return r, nil
}

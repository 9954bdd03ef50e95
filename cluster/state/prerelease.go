package state

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// Builds before 0.1.0 wrote checkpoints of version 1 with fewer fields. This file converts those of 79c042bb. It leaves
// out enrollment tokens and issued certificates, because their digests are unknown, and without them a node would
// refuse each renewal as forged. A checkpoint that has such items, or any other layout, fails with ErrPrerelease.

const (
	prereleaseHeadFields = 16

	// prereleaseBatchBytes stands in for the size of the largest batch, which those builds did not record. It is their
	// default limit, and only sizes the memory that readers reserve.
	prereleaseBatchBytes = 1 << 20

	cursorStartField = 4 // the index of Cursor.start in its item
	groupsHeadFields = 3 // The first item of groups has no tag, and its first field may look like one.
)

// IsPrereleaseHead reports whether a chunk is the head of a checkpoint that Restore must convert.
func IsPrereleaseHead(chunk []byte) bool {
	if !isFirstVersion(chunk) || checkpoint.Kind(chunk[1]) != checkpoint.Head {
		return false
	}
	c := codec.NewCursor(chunk[2:])
	return c.Array(codec.FieldsMax) == prereleaseHeadFields
}

// IsPrereleaseEntry reports whether an entry of version 1 has a command that no release would have proposed.
func IsPrereleaseEntry(b []byte) bool {
	in, err := openEntry(b)
	if err != nil || b[0] != format.Command.At(format.First) {
		return false
	}

	for cmd, ok, _ := in.next(); ok; cmd, ok, _ = in.next() {
		if len(cmd) > 0 && cmd[0] == b[0] && Check(cmd) != nil {
			return true
		}
	}
	return false
}

func isFirstVersion(chunk []byte) bool {
	return len(chunk) >= 2 && chunk[0] == format.Checkpoint.At(format.First)
}

// convertPrerelease returns a chunk in the layout of 0.1.0. A malformed chunk is returned as it is, for readChunk.
func convertPrerelease(chunk []byte) []byte {
	if !isFirstVersion(chunk) {
		return chunk
	}

	out := slices.Clone(chunk[:2])
	for c := codec.NewCursor(chunk[2:]); c.More(); {
		itemTag := checkpoint.TagOf(c)
		fields := make([][]byte, c.Array(codec.FieldsMax))
		for i := range fields {
			before := c.Rest()
			c.Skip()
			fields[i] = before[:len(before)-len(c.Rest())]
		}
		if c.Err() != nil {
			return chunk
		}

		fields = addReleasedFields(checkpoint.Kind(chunk[1]), itemTag, fields)
		out = codec.AppendArray(out, len(fields))
		out = append(out, slices.Concat(fields...)...)
	}
	return out
}

// addReleasedFields adds to the encoded fields of an item those that 0.1.0 has introduced.
func addReleasedFields(kind checkpoint.Kind, itemTag uint64, fields [][]byte) [][]byte {
	number := func(n uint64) []byte { return codec.AppendUint(nil, n) }
	emptyList := codec.AppendArray(nil, 0)
	no := codec.AppendBool(nil, false)

	switch {
	case kind == checkpoint.Head: // the chain, the epoch, the largest batch and the segments' chains
		return append(fields, number(0), number(uint64(timeline.FirstEpoch)), number(prereleaseBatchBytes), emptyList)
	case kind == checkpoint.Topics: // Topic.AddedMs
		return append(fields, emptyList)
	case kind == checkpoint.Partitions: // Cleaning.ForgottenBelow and ForgottenMerges
		return append(fields, number(0), number(0))
	case kind == checkpoint.Groups && itemTag == groupstate.CursorTag && len(fields) > cursorStartField:
		return slices.Insert(fields, cursorStartField, number(0))
	case kind == checkpoint.Groups && itemTag == groupstate.AttemptTag && len(fields) > groupsHeadFields: // Attempt.Reason
		return append(fields, codec.AppendStr(nil, ""))
	case kind == checkpoint.Transactions && itemTag == txnstate.TransactionTag: // Transaction.retired and spoiled
		return append(fields, no, no)
	}
	return fields
}

// prereleaseError is the failure to read a checkpoint of version 1 whose checksums are right.
type prereleaseError struct{}

func (prereleaseError) Error() string { return format.ErrPrerelease.Error() }

func (prereleaseError) Unwrap() []error { return []error{format.ErrPrerelease, checkpoint.ErrDamaged} }

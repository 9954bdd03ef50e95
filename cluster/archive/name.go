package archive

import (
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// The names of objects. Numbers have a fixed width, so that names sort by index. TIME is log time in unix ms. From
// cluster version 2 on, the name of an object in a bucket ends with its WriterSuffix.
// BEFORE, AFTER and MARK are the Fingerprint of the entries FIRST-1, LAST and FROM.
//
//	CLUSTER/log/FIRST-LAST-TIME-BEFORE-AFTER-SIGNER[.c|.r]
//	                                   committed entries; .c with an administrative change, .r with a revocation
//	CLUSTER/segment/ID-AT-RANDOM       the records of one sealed segment, whose upload began at the entry AT
//	CLUSTER/base/INDEX-FROM-TIME-MARK  a checkpoint, and the segment objects that belong to it
//	CLUSTER/doubt/INDEX-EVERY-RANDOM   a conflict marker, which stops deletions; see package cloneguard
//	CLUSTER/snapshot/INDEX             a whole backup; it is a file, and has this name only inside
const (
	logFolder      = "/log/"
	segmentFolder  = "/segment/"
	baseFolder     = "/base/"
	snapshotFolder = "/snapshot/"

	numbersFormat = "%020d-%020d-%015d-%016x"
	changesSuffix = ".c"
	revokesSuffix = ".r"
)

// LogPrefix begins the names of a cluster's log objects.
func LogPrefix(cluster string) string { return cluster + logFolder }

// SegmentPrefix begins the names of a cluster's segment objects.
func SegmentPrefix(cluster string) string { return cluster + segmentFolder }

// BasePrefix begins the names of a cluster's bases.
func BasePrefix(cluster string) string { return cluster + baseFolder }

const writerSeparator = ".w"

// WriterSuffix returns the end of the names of a writer's objects. It is empty for the ID 0.
func WriterSuffix(id tierstate.WriterID) string {
	if id == 0 {
		return ""
	}

	return fmt.Sprintf("%s%08x", writerSeparator, id)
}

// CutWriter returns a name without its WriterSuffix, and the writer.
func CutWriter(name string) (rest string, id tierstate.WriterID) {
	at := max(strings.LastIndex(name, writerSeparator), 0)
	_, _ = fmt.Sscanf(name[at:], writerSeparator+"%x", &id) // The comparison below finds all errors.

	rest, ok := strings.CutSuffix(name, WriterSuffix(id))
	if !ok {
		return name, 0
	}

	return rest, id
}

// LogsAfter returns a name that sorts before every log object with an entry after index, and after most others.
func LogsAfter(cluster string, index uint64) string {
	return fmt.Sprintf("%s%020d", LogPrefix(cluster), index-min(index, LogEntriesMax))
}

// Name returns the name of the object.
func (l Log) Name(cluster string) string {
	name := LogPrefix(cluster) +
		fmt.Sprintf(numbersFormat+"-%016x-%016x", l.First, l.Last, l.TimeMs, l.Before, l.After, l.Signer)
	if l.Revokes {
		name += revokesSuffix
	} else if l.Changes {
		name += changesSuffix
	}
	return name + WriterSuffix(l.Writer)
}

// ParseLog is the inverse of Log.Name. ok is false for any other name.
func ParseLog(name string) (l Log, ok bool) {
	cluster, rest, _ := strings.Cut(name, logFolder)
	rest, l.Writer = CutWriter(rest)
	_, _ = fmt.Sscanf(rest, "%d-%d-%d-%x-%x-%x", &l.First, &l.Last, &l.TimeMs, &l.Before, &l.After, &l.Signer)
	l.Revokes = strings.HasSuffix(rest, revokesSuffix)
	l.Changes = l.Revokes || strings.HasSuffix(rest, changesSuffix)

	// Formatting the name again catches the errors of Sscanf, and every spelling but the canonical one.
	validRange := 0 < l.First && l.First <= l.Last && l.Last < indexMax
	return l, l.Name(cluster) == name && validRange && l.Last-l.First < LogEntriesMax
}

// indexMax keeps sums of indexes from overflowing.
const indexMax = 1 << 63

// Name returns the name of the object.
func (b Base) Name(cluster string) string {
	return BasePrefix(cluster) + fmt.Sprintf(numbersFormat, b.Index, b.From, b.TimeMs, b.Fingerprint) +
		WriterSuffix(b.Writer)
}

// ParseBase is the inverse of Base.Name, so the result has no segments. ok is false for any other name.
func ParseBase(name string) (b Base, ok bool) {
	cluster, rest, _ := strings.Cut(name, baseFolder)
	rest, b.Writer = CutWriter(rest)
	_, _ = fmt.Sscanf(rest, "%d-%d-%d-%x", &b.Index, &b.From, &b.TimeMs, &b.Fingerprint)
	return b, b.Name(cluster) == name && 0 < b.Index && b.Index <= b.From && b.From < indexMax
}

// ParseSegment returns the arguments of Writer.Segment. ok is false if the name is not that of a segment object.
func ParseSegment(name string) (id plan.ID, at uint64, ok bool) {
	_, rest, _ := strings.Cut(name, segmentFolder)
	_, _ = fmt.Sscanf(rest, "%d-%d.%d", &id.First, &id.Last, &id.Generation)
	_, _ = fmt.Sscanf(strings.TrimPrefix(rest, id.String()), "-%d", &at)
	return id, at, strings.HasPrefix(rest, segmentName(id, at))
}

func segmentName(id plan.ID, at uint64) string { return fmt.Sprintf("%s-%020d-", id, at) }

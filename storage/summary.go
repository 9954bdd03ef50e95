package storage

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// A folder is a sealed segment if it has the file SEALED, which is written last, by rename:
//
//	+---------+-----------------------------------------+----------+
//	| version | msgpack array: the fields of Summary,  | CRC-32C  |
//	| 0x01    | in their order                          | 4 B, BE  |
//	+---------+-----------------------------------------+----------+
//
// The CRC is over everything before it. In an encrypted segment, all this is wrapped by keyring.Cipher.SealFile.
const (
	summaryFile  = "SEALED"
	metaBytesMax = 64 << 10
	nameBytesMax = 64
)

// Errors about a summary.
var (
	errSummary = errors.New("the file SEALED is corrupt")
	// ErrNewer means that a newer version of the program has written the data. It is not changed.
	ErrNewer = format.ErrNewer
)

// Summary describes a sealed segment.
type Summary struct {
	plan.ID
	End      LogPosition // where it ends
	From     uint64      // raft index of its first entry
	Chunks   uint64      // the number of chunks in the checkpoint; 0 if a merge has dropped it
	ChunkSum uint64      // XXH64 over the chunks
	Contents Contents
	Extents  Extents
	Files    []File

	Publishers batch.Publishers // the table for its short batches; like the files, it may differ between replicas

	Version format.ClusterVersion // the cluster version at End, which decides the format

	cipher *keyring.Cipher // nil if the segment is not encrypted
}

// LogPosition is the position in the raft log where a segment ends, with metadata of the log's owner.
type LogPosition struct {
	Index uint64 // of the last entry
	Term  uint64
	Meta  []byte // opaque
}

// File describes a file of a sealed segment. Sum is its CRC-32C. It is 0 for value logs, whose batches have checksums.
type File struct {
	Name string
	Size int64
	Sum  uint32
}

// valueLogs returns the paths of the segment's value logs in a folder.
func (s *Summary) valueLogs(dir string) (paths []string) {
	for _, f := range s.Files {
		if isValueLog(f.Name) {
			paths = append(paths, filepath.Join(dir, f.Name))
		}
	}
	return paths
}

// fields packs the extents into one bin, because there can be more than the 65,535 elements of an array.
func (s *Summary) fields(f *codec.Fields) {
	f.Exact(func(f *codec.Fields) {
		f.Uints(&s.First, &s.Last, &s.Generation)
		s.End.fields(f)
		c := &s.Contents
		f.Uints(&s.From, &s.Chunks, &s.ChunkSum, &c.Values, &c.Batches, &c.Records, &c.Bytes, &c.Digest[0], &c.Digest[1])
		f.Int(&c.ExpiresMs)
		if f.Reading() {
			codec.Packed(f, &s.Extents.list, math.MaxInt, (*Extent).fields)
		} else {
			// The list may be in a mapped file with encrypted times, which All decrypts.
			codec.Packed(f, new(slices.Collect(s.Extents.All())), math.MaxInt, (*Extent).fields)
		}

		codec.List(f, &s.Files, math.MaxUint16, func(f *codec.Fields, file *File) { f.Exact(file.fields) })
		codec.List(f, (*[][]byte)(&s.Publishers), math.MaxInt16, func(f *codec.Fields, p *[]byte) { f.Bin(p, math.MaxInt16) })
		codec.Uint(f, &s.Version)
	})
}

func (p *LogPosition) fields(f *codec.Fields) {
	f.Uints(&p.Index, &p.Term)
	f.Bin(&p.Meta, metaBytesMax)
}

func (e *Extent) fields(f *codec.Fields) {
	codec.Uint(f, &e.Partition)
	codec.UintMax(f, &e.Base, math.MaxInt64)
	codec.UintMax(f, &e.Next, math.MaxInt64)
	codec.UintMax(f, &e.FirstEnd, math.MaxInt64)
	codec.Uint(f, &e.Bytes)
	f.Int(&e.FirstMs)
	f.Int(&e.LastMs)
	f.Int(&e.MaxMs)
	f.Int(&e.AheadMs)
}

func (file *File) fields(f *codec.Fields) {
	codec.Str(f, &file.Name, nameBytesMax)
	codec.UintMax(f, &file.Size, math.MaxInt64)
	codec.Uint(f, &file.Sum)
}

var summaryFormat = checksummed{format.Segment, errSummary}

func (s *Summary) append(dst []byte) []byte { return summaryFormat.append(dst, s.Version, s.fields) }

// openSummary decrypts and checks a SEALED file. A missing key is keyring.ErrNoKey.
func openSummary(text []byte, keys *keyring.Ring) (*Summary, error) {
	text, c, err := keys.OpenFile(text)
	if errors.Is(err, keyring.ErrAltered) {
		return nil, fmt.Errorf("%w: %w", errSummary, err)
	} else if err != nil {
		return nil, err
	}

	summary, err := parseSummary(text)
	if err == nil {
		summary.cipher = c
	}
	return summary, err
}

// parseSummary reads and checks a plain summary.
func parseSummary(b []byte) (*Summary, error) {
	summary := new(Summary)
	err := summaryFormat.parse(b, summary.fields)
	if _, isIntact := errors.AsType[layoutError](err); isIntact && b[0] == format.Segment.At(format.First) {
		return nil, format.ErrPrerelease
	}
	if err != nil {
		return nil, err
	}
	return summary, summary.check()
}

// check checks the rules that every summary follows.
func (s *Summary) check() error {
	if s.First == 0 || s.First > s.Last || s.From > s.End.Index {
		return fmt.Errorf("%w: segments %d to %d, entries %d to %d", errSummary, s.First, s.Last, s.From, s.End.Index)
	}
	for i, e := range s.Extents.list {
		if e.Base >= e.Next || i > 0 && s.Extents.list[i-1].Partition >= e.Partition {
			return fmt.Errorf("%w: extent %d (partition %d, %d to %d)", errSummary, i, e.Partition, e.Base, e.Next)
		}
	}
	return nil
}

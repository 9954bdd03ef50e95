package archive

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Limits of a log object. A reader holds it in memory.
const (
	LogEntriesMax = 8192
	LogBytesMax   = 128 << 20 // of the entries' data

	entryOverhead = 32 // the most bytes that an entry needs besides its data
)

// Log describes an object with the committed entries First to Last. Log objects may overlap. They then have the same
// entries, unless they belong to different histories.
type Log struct {
	First, Last   uint64
	TimeMs        int64       // log time at Last, unix ms
	Before, After Fingerprint // fingerprints of the entries First-1 and Last
	Signer        uint64      // a short hash of the signer's certificates
	Changes       bool        // state.HasChanges is true for one of the entries
	Revokes       bool        // state.HasRevocations is true for one of the entries
	Writer        tierstate.WriterID
}

// Entry is an entry of the raft log. The content of a log object is the chain before its first entry, and the
// fields of its entries, in msgpack.
type Entry struct {
	Index, Term uint64
	Type        uint8 // as in raft; 0 = a command
	Skipped     bool  // skip.json lists it
	Data        []byte

	Chain timeline.Chain // the writer's chain after this entry; set only when an object is read
}

// Extend returns the chain after the entry, given the chain before it. Only commands change the chain.
func (e *Entry) Extend(c timeline.Chain) timeline.Chain {
	if e.Type != 0 {
		return c
	}
	return c.Next(e.Index, e.Data)
}

// Applies reports whether the state machine applies the entry.
func (e *Entry) Applies() bool { return e.Type == 0 && !e.Skipped }

func (e *Entry) fields(f *codec.Fields) {
	f.Uints(&e.Index, &e.Term)
	codec.Uint(f, &e.Type)
	f.Bool(&e.Skipped)
	f.BinInPlace(&e.Data, LogBytesMax)
}

// Log makes a log object from consecutive raft entries of any type. The entries must not change until the object has
// been read. timeMs is the log time at the last entry, and before is the writer's chain before the first.
func (w Writer) Log(entries []Entry, timeMs int64, before timeline.Chain) (Log, *Envelope, error) {
	signer := sha256.Sum256(w.Signer.Bytes())
	l := Log{TimeMs: timeMs, Signer: binary.BigEndian.Uint64(signer[:])}
	size := 0
	chain := before
	for i, e := range entries {
		l.First = entries[0].Index
		l.Last = e.Index
		if l.Last != l.First+uint64(i) {
			return Log{}, nil, fmt.Errorf("log object: entry %d follows entry %d", e.Index, entries[i-1].Index)
		}

		// These flags go into the name, so that readers find changes and revocations without reading every object.
		l.Changes = l.Changes || e.Applies() && state.HasChanges(e.Data)
		l.Revokes = l.Revokes || l.Changes && e.Applies() && state.HasRevocations(e.Data)
		size += len(e.Data)
		chain = e.Extend(chain)
	}

	l.Writer = w.ID
	l.Before = FingerprintOf(l.First-1, before)
	l.After = FingerprintOf(l.Last, chain)

	// Never write an object that readers would refuse. ParseLog checks the number of entries.
	name := l.Name(w.Cluster)
	if _, ok := ParseLog(name); !ok || size > LogBytesMax {
		return Log{}, nil, fmt.Errorf("log object %s with %d bytes: it can have 1 to %d entries, and %d bytes", name, size,
			LogEntriesMax, LogBytesMax)
	}

	content := &entryReader{rest: entries}
	content.encoded.Write(codec.AppendUint(nil, uint64(before)))
	envelope, err := w.newEnvelope(name, nil, content)
	return l, envelope, err
}

// entryReader encodes entries while they are read.
type entryReader struct {
	rest    []Entry
	encoded bytes.Buffer
}

func (r *entryReader) Read(p []byte) (int, error) {
	if r.encoded.Len() == 0 {
		r.encoded.Reset()
		for r.encoded.Len() < len(p) && len(r.rest) > 0 {
			r.encoded.Write(codec.AppendFields(r.encoded.AvailableBuffer(), r.rest[0].fields))
			r.rest = r.rest[1:]
		}
	}
	return r.encoded.Read(p)
}

// read decodes the content of a log object, and checks that indexes and fingerprints match the object's name.
func (l Log) read(plain io.Reader) ([]Entry, error) {
	// Read one byte more than the limit, to notice an object that exceeds it.
	b, err := io.ReadAll(io.LimitReader(plain, LogBytesMax+LogEntriesMax*entryOverhead+1))
	if err != nil {
		return nil, err
	}

	entries := make([]Entry, l.Last-l.First+1)
	err = codec.ReadAll(b, func(f *codec.Fields) {
		var chain timeline.Chain
		codec.Uint(f, &chain)
		f.Require(FingerprintOf(l.First-1, chain) == l.Before, codec.ErrRange)
		for i := range entries {
			entries[i].fields(f)
			f.Require(entries[i].Index == l.First+uint64(i), codec.ErrCount)
			chain = entries[i].Extend(chain)
			entries[i].Chain = chain
		}
		f.Require(FingerprintOf(l.Last, chain) == l.After, codec.ErrRange)
	})
	if err != nil || len(b) > LogBytesMax+LogEntriesMax*entryOverhead {
		return nil, fmt.Errorf("%w: it does not hold the entries of its name", ErrCorrupt)
	}
	return entries, nil
}

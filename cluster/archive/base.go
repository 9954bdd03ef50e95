package archive

import (
	"crypto/rand"
	"fmt"
	"io"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Segment names a segment object. Its content is the stream of storage.Pin.ExportSegment. Objects with the same ID hold
// the same records, though not the same bytes.
type Segment struct {
	ID   plan.ID
	Name string   // Envelope.Name
	Sum  [32]byte // Envelope.Sum
}

func (s *Segment) fields(f *codec.Fields) {
	f.Uints(&s.ID.First, &s.ID.Last, &s.ID.Generation)
	codec.Str(f, &s.Name, nameBytesMax)
	f.Fixed(s.Sum[:])
}

// Segment makes a segment object. Its name has a random part, so that two leaders never write the same one. at is the
// last entry that the node has applied. It goes into the name, to distinguish an abandoned object from one whose base
// is still to come.
func (w Writer) Segment(id plan.ID, at uint64, export io.Reader) (*Envelope, error) {
	return w.newEnvelope(SegmentPrefix(w.Cluster)+segmentName(id, at)+rand.Text()+WriterSuffix(w.ID), nil, export)
}

// Base describes the object at which a restore begins. Its content is the stream of storage.Pin.ExportCheckpoint, and
// its head lists the segments.
//
// The segments may have been merged after the checkpoint, and then lack records that were deleted in between. So a base
// restores only the entries from From on, and needs the log after Index for that.
type Base struct {
	Index  uint64 // the last entry that the checkpoint includes
	From   uint64 // no merge after this entry has changed the segments; at least Index
	TimeMs int64  // log time at From, unix ms

	// Fingerprint is that of the entry From, at which a log object ends or after which one begins.
	Fingerprint Fingerprint

	Segments []Segment // oldest first
	Writer   tierstate.WriterID

	GapFromMs, GapToMs int64 // the last period that cannot be restored, for the next leader; 0 = there is none

	Recipients [32]byte // Recipients.Sum of the base and its segments
	Roots      []Root   // the root that its segments were signed under, then those of earlier bases
}

// Root is a CA under which bases were signed. A node must still read those bases when it no longer trusts the CA.
type Root struct {
	DER   []byte
	Until uint64 // From of the last of those bases
}

func (r *Root) fields(f *codec.Fields) {
	f.Bin(&r.DER, headBytesMax)
	f.Uints(&r.Until)
}

func (b *Base) fields(f *codec.Fields) {
	codec.Packed(f, &b.Segments, math.MaxInt, (*Segment).fields)
	f.Int(&b.GapFromMs)
	f.Int(&b.GapToMs)
	f.Fixed(b.Recipients[:])
	codec.Packed(f, &b.Roots, math.MaxInt, (*Root).fields)
}

// Base makes a base. Store it after all its segments.
func (w Writer) Base(b Base, checkpoint io.Reader) (*Envelope, error) {
	name := b.Name(w.Cluster)
	if _, ok := ParseBase(name); !ok || len(b.Segments) == 0 {
		return nil, fmt.Errorf("%s with %d segments is not a valid base (full backup)", name, len(b.Segments))
	}
	return w.newEnvelope(name, codec.AppendStruct(nil, b.fields), checkpoint)
}

// ReadBase reads and verifies the head of a base. It needs no private key, and does not read to the end.
func ReadBase(name string, in io.Reader, trust identity.SignerTrust) (Base, error) {
	o, err := openNamed(name, in, &trust)
	if err != nil {
		return Base{}, &ObjectError{name, err}
	}
	return o.base()
}

// CheckHead verifies that a node has written an object under this name. It is like ReadBase, for every kind of object.
func CheckHead(name string, in io.Reader, trust identity.SignerTrust) error {
	_, err := openNamed(name, in, &trust)
	return objectError(name, err)
}

// CheckObject is like CheckHead, but reads the whole object and verifies its last signature, too.
func CheckObject(name string, in io.Reader, trust identity.SignerTrust) error {
	o, err := openNamed(name, in, &trust)
	if err == nil {
		_, err = io.Copy(io.Discard, o)
	}
	return objectError(name, err)
}

// Check reads the whole object, and verifies that it has the SHA-256 that the base lists. It needs no private key.
func (s Segment) Check(in io.Reader) error {
	o, err := openNamed(s.Name, in, nil)
	if err == nil {
		_, err = io.Copy(io.Discard, o)
	}
	if err == nil {
		err = s.checkSum(o)
	}
	return objectError(s.Name, err)
}

// checkSum compares the SHA-256 of an object with the one in the base. The object must have been read to its end.
func (s Segment) checkSum(o *Object) error {
	if [32]byte(o.sum.Sum(nil)) != s.Sum {
		return fmt.Errorf("%w: its SHA-256 is not the one in the base (full backup) that lists it", ErrCorrupt)
	}
	return nil
}

// base returns what the head of a base says.
func (o *Object) base() (Base, error) {
	b, ok := ParseBase(o.Name)
	if err := codec.ReadStruct(o.head.public, b.fields); err != nil || !ok || len(b.Segments) == 0 {
		return Base{}, &ObjectError{o.Name, fmt.Errorf("%w: it is not a base (full backup)", ErrCorrupt)}
	}
	return b, nil
}

// ObjectError says which object could not be read.
type ObjectError struct {
	Name string
	Err  error
}

func (e *ObjectError) Error() string { return fmt.Sprintf("object %s: %v", e.Name, e.Err) }
func (e *ObjectError) Unwrap() error { return e.Err }

// objectError wraps err in an ObjectError. It returns nil if err is nil.
func objectError(name string, err error) error {
	if err == nil {
		return nil
	}
	return &ObjectError{name, err}
}

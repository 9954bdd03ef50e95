package archive

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
)

// The reasons why an object cannot be used. Any other error wraps format.ErrNewer or comes from the underlying reader.
var (
	ErrCorrupt   = errors.New("it is corrupt or truncated, or was changed")
	ErrUntrusted = errors.New("it is not signed by a node under the given CA")
	ErrRevoked   = errors.New("its signer was revoked")
	ErrWrongKey  = errors.New("it is encrypted for other keys than the given ones")
)

// Object is an object whose head is verified. Read returns what follows the head, still encrypted. It returns io.EOF
// only if the last signature is right.
type Object struct {
	Name   string
	Node   string // the node that signed the object
	Signed time.Time

	head         head
	signer       *identity.Signer
	in           *bufio.Reader
	sum          hash.Hash // SHA-256 of the bytes read so far
	trailerBytes int       // size of the last signature with its length and padding
	err          error     // once set, every Read returns it
}

// open reads the head of an object, and checks its signature and its signer, but not its name. envelope.go has the
// layout. With a nil trust it accepts any signer, and the caller must authenticate the bytes in another way.
func open(in io.Reader, trust *identity.SignerTrust) (*Object, error) {
	o := &Object{in: bufio.NewReaderSize(in, 2*partBytes), sum: sha256.New()}
	prefix, err := o.take(prefixBytes)
	if err != nil {
		return nil, err
	}

	// After the magic come one byte of version and four bytes with the length of the head.
	rest, ok := bytes.CutPrefix(prefix, []byte(snapshot.EncryptedMagic))
	switch {
	case ok && rest[0] > format.Archive.Newest():
		return nil, format.Archive.Check(int(rest[0]))
	case !ok || binary.BigEndian.Uint32(rest[1:]) > headBytesMax:
		return nil, fmt.Errorf("%w: it begins with %x", ErrCorrupt, prefix)
	}

	encoded, err := o.take(int(binary.BigEndian.Uint32(rest[1:])))
	if err != nil {
		return nil, err
	}

	// The first signature covers the bytes up to here, so take their hash before reading on.
	statement := o.sum.Sum([]byte(headStatement))
	length, err := o.take(2)
	if err != nil {
		return nil, err
	}

	signature, err := o.take(int(binary.BigEndian.Uint16(length)))
	if err != nil {
		return nil, err
	}

	err = codec.ReadStruct(encoded, o.head.fields)
	if err == nil {
		o.signer, err = identity.ParseSigner(o.head.chain)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: head: %w", ErrCorrupt, err)
	}

	o.Name = o.head.name
	o.Node = o.head.node
	o.Signed = time.UnixMilli(o.head.timeMs)

	// A revoked signer gets an error of its own, because the operator may choose to accept its objects.
	if trust != nil {
		err = trust.Check(o.signer, o.Node, o.Signed)
	}
	if refused, ok := errors.AsType[*identity.RefusedError](err); ok && refused.Reason == identity.ReasonRevoked {
		return nil, &revokedError{o}
	} else if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUntrusted, err)
	}

	if !o.signer.Signed(statement, signature) {
		return nil, fmt.Errorf("%w: the signature of its head is wrong", ErrCorrupt)
	}

	// Nothing stores the length of the payload. Read finds its end by this size, which the writer derives likewise.
	o.trailerBytes = len(signature) + trailerSpare
	return o, nil
}

// openNamed is like open, but also checks that the object was signed under this name, and so was not moved.
func openNamed(name string, in io.Reader, trust *identity.SignerTrust) (*Object, error) {
	o, err := open(in, trust)
	if err == nil && o.Name != name {
		return nil, fmt.Errorf("%w: it was signed as %q", ErrCorrupt, o.Name)
	}
	return o, err
}

// OpenSnapshot reads and verifies the head of an encrypted backup. trust may be nil if the backup comes straight from a
// node.
func OpenSnapshot(in io.Reader, trust *identity.SignerTrust) (*Object, error) {
	o, err := open(in, trust)
	if err == nil && !strings.Contains(o.Name, snapshotFolder) {
		return nil, fmt.Errorf("%w: it is the object %q of an archive", snapshot.ErrNotSnapshot, o.Name)
	}
	return o, err
}

// take reads and hashes n bytes of the head. n is not verified yet, so memory is allocated only as bytes arrive.
func (o *Object) take(n int) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(o.in, int64(n)))
	if err == nil && len(b) < n {
		err = fmt.Errorf("%w: it ends in its head", ErrCorrupt)
	}
	o.sum.Write(b)
	return b, err
}

// Read implements io.Reader.
func (o *Object) Read(p []byte) (int, error) {
	if o.err != nil {
		return 0, o.err
	}

	// The length of the payload is unknown, so always hold back as many bytes as the trailer has.
	ahead, err := o.in.Peek(min(len(p), partBytes) + o.trailerBytes)
	switch {
	case err != nil && err != io.EOF:
		o.err = fmt.Errorf("read: %w", err) // wrapped, or io.ErrUnexpectedEOF would be taken for the object's end
	case err != nil && len(ahead) <= o.trailerBytes:
		o.err = o.checkTrailer(ahead)
	default:
		n, _ := o.in.Read(p[:len(ahead)-o.trailerBytes])
		o.sum.Write(p[:n])
		return n, nil
	}

	return 0, o.err
}

// checkTrailer verifies the last signature and its padding of zeros. It returns io.EOF if both are right.
func (o *Object) checkTrailer(trailer []byte) error {
	if len(trailer) == o.trailerBytes {
		n := int(binary.BigEndian.Uint16(trailer))
		rest := trailer[2:]
		if n <= len(rest) && len(bytes.Trim(rest[n:], "\x00")) == 0 &&
			o.signer.Signed(o.sum.Sum([]byte(objectStatement)), rest[:n]) {
			return io.EOF
		}
	}
	return fmt.Errorf("%w: the signature at its end is wrong", ErrCorrupt)
}

// Decrypt returns the content. Use it instead of Read. The content is complete and signed only at io.EOF.
func (o *Object) Decrypt(keys Keys) (io.Reader, error) {
	plain, err := age.Decrypt(io.MultiReader(bytes.NewReader(o.head.age), o), keys...)
	if _, wrong := errors.AsType[*age.NoIdentityMatchError](err); wrong || len(keys) == 0 {
		return nil, ErrWrongKey
	} else if err != nil {
		return nil, o.explain(err)
	}
	return &content{o, plain}, nil
}

// explain returns the cause of an error from age: a failure of the object's Read if there was one, or else ErrCorrupt.
func (o *Object) explain(err error) error {
	if o.err != nil && o.err != io.EOF {
		return o.err
	}
	return fmt.Errorf("%w: %v", ErrCorrupt, err) // not wrapped: it may be io.ErrUnexpectedEOF
}

// content is the decrypted content of an object.
type content struct {
	object *Object
	plain  io.Reader
}

func (c *content) Read(p []byte) (int, error) {
	n, err := c.plain.Read(p)

	// The end of age's stream counts only if the object's last signature was verified, too.
	if err != nil && (err != io.EOF || c.object.err != io.EOF) {
		err = c.object.explain(err)
	}
	return n, err
}

package archive

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"filippo.io/age"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/snapshot"
	"github.com/waxwing-mq/waxwing/internal/state"
)

// Every object has this envelope, integers big-endian:
//
//	+---------+---------+-------+---------+-------+-----------+---------------+-------+-----------+-------+
//	| WAXARCH | version | n u32 | head    | m u16 | signature | age's payload | k u16 | signature | zeros |
//	|         | 0x01    |       | n bytes |       | m bytes   |               |       | k bytes   |       |
//	+---------+---------+-------+---------+-------+-----------+---------------+-------+-----------+-------+
//	                                                                          |<----- m + 18 bytes ------>|
//
// Each signature is over the SHA-256 of all bytes before its length. The head is a msgpack array, and contains age's
// header. That fixes the key which authenticates each 64 KiB of the payload. So the first signature is enough to trust
// any range of the content, except against the holder of a private key; the second one closes that.
const (
	version      = 1
	prefixBytes  = len(snapshot.EncryptedMagic) + 1 + 4
	headBytesMax = 16 << 20 // a base with 100,000 segments is below it
	trailerSpare = 18       // signatures of ECDSA differ in length
	partBytes    = 64 << 10

	headStatement   = "archive head\n"
	objectStatement = "archive object\n"
)

// head is the part of an object that is not encrypted.
type head struct {
	name   string
	node   string
	timeMs int64  // when it was signed, by the node's clock
	chain  []byte // the node's certificates
	public []byte // depends on the kind of object
	age    []byte // age's header and nonce
}

func (h *head) fields(f *codec.Fields) {
	codec.Str(f, &h.name, nameBytesMax)
	codec.Str(f, &h.node, nameBytesMax)
	f.Int(&h.timeMs)
	f.BinInPlace(&h.chain, headBytesMax)
	f.BinInPlace(&h.public, headBytesMax)
	f.BinInPlace(&h.age, headBytesMax)
}

const nameBytesMax = 512

// Writer makes the objects of one node. All fields must be set, except ID.
type Writer struct {
	Cluster    string         // its ID
	ID         state.WriterID // for the names of log and segment objects
	Node       string         // the one that Signer names
	Recipients Recipients
	Signer     *identity.Signer
}

// Sealed is an object that is encrypted and signed while it is read. It can be read once, and buffers about 128 KiB.
// If its source fails, Read returns that error, and the object lacks its last signature.
type Sealed struct {
	Name string

	signer  *identity.Signer
	plain   io.Reader
	part    []byte
	encrypt io.WriteCloser // into ready
	ready   bytes.Buffer
	sum     hash.Hash
	trailer int // its size
	err     error
}

// seal begins an object.
func (w Writer) seal(name string, public []byte, plain io.Reader) (_ *Sealed, err error) {
	s := &Sealed{Name: name, signer: w.Signer, plain: plain, part: make([]byte, partBytes), sum: sha256.New()}
	if s.encrypt, err = age.Encrypt(&s.ready, w.Recipients...); err != nil {
		return nil, fmt.Errorf("encrypt %s: %w", name, err)
	}

	h := head{name, w.Node, time.Now().UnixMilli(), w.Signer.Bytes(), public, s.ready.Bytes()}
	encoded := codec.AppendStruct(nil, h.fields)
	if len(encoded) > headBytesMax {
		return nil, fmt.Errorf("%s: its head has %d bytes, the limit is %d", name, len(encoded), headBytesMax)
	}

	b := binary.BigEndian.AppendUint32(append([]byte(snapshot.EncryptedMagic), version), uint32(len(encoded)))
	b = append(b, encoded...)
	s.sum.Write(b)
	signature, err := s.sign(headStatement)
	if err != nil {
		return nil, err
	}

	s.sum.Write(signature)
	s.trailer = len(signature) - 2 + trailerSpare
	s.ready.Reset()
	s.ready.Write(append(b, signature...))
	return s, nil
}

// sign signs the bytes so far, and returns the signature after its length.
func (s *Sealed) sign(statement string) ([]byte, error) {
	signature, err := s.signer.Sign(s.sum.Sum([]byte(statement)))
	if err != nil {
		return nil, fmt.Errorf("sign %s: %w", s.Name, err)
	}
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(signature))), signature...), nil
}

// Read implements io.Reader.
func (s *Sealed) Read(p []byte) (int, error) {
	for s.ready.Len() == 0 {
		if s.err != nil {
			return 0, s.err
		}
		s.err = s.fill()
	}
	return s.ready.Read(p)
}

// fill encrypts the next part. After the last one it adds the trailer, and returns io.EOF.
func (s *Sealed) fill() error {
	n, err := s.plain.Read(s.part)
	last := errors.Is(err, io.EOF)
	if err != nil && !last {
		return err
	}
	if _, err = s.encrypt.Write(s.part[:n]); err == nil && last {
		err = s.encrypt.Close()
	}

	s.sum.Write(s.ready.Bytes())
	if err != nil || !last {
		return err
	}

	signature, err := s.sign(objectStatement)
	if err != nil {
		return err
	}

	trailer := make([]byte, s.trailer)
	if copy(trailer, signature) < len(signature) {
		return fmt.Errorf("sign %s: the signature has an unexpected length of %d bytes", s.Name, len(signature))
	}

	s.ready.Write(trailer)
	return io.EOF
}

// Sum returns the SHA-256 that the last signature covers, once Read has returned io.EOF.
func (s *Sealed) Sum() [32]byte { return [32]byte(s.sum.Sum(nil)) }

// Snapshot makes an encrypted backup from the stream of storage.Pin.Export, which ends at index.
func (w Writer) Snapshot(index uint64, export io.Reader) (*Sealed, error) {
	return w.seal(fmt.Sprintf("%s%s%020d", w.Cluster, snapshotFolder, index), nil, export)
}

package archive

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"io"
	"time"

	"filippo.io/age"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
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
// any range of the content, unless the forger has a recipient's private key. The second signature covers that case.
const (
	version      = 1
	prefixBytes  = len(snapshot.EncryptedMagic) + 1 + 4
	headBytesMax = 16 << 20 // a base with 100,000 segments is below it
	trailerSpare = 18       // 2 bytes for the length, and 16 because ECDSA signatures vary in length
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
	public []byte // for a base, its encoded fields; empty for other objects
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
	Cluster    string             // the cluster's ID
	ID         tierstate.WriterID // for the names of log and segment objects
	Node       string             // the node that Signer's certificate names
	Recipients Recipients
	Signer     *identity.Signer
}

// Envelope is a new object, which is encrypted and signed while it is read. It can be read once, and buffers about 128
// KiB. If its source fails, Read returns that error, and the object lacks its last signature.
type Envelope struct {
	Name string

	signer       *identity.Signer
	plain        io.Reader
	part         []byte         // buffer for one read from plain
	encrypt      io.WriteCloser // writes into ready
	ready        bytes.Buffer   // output that Read has not returned yet
	sum          hash.Hash
	trailerBytes int // size of the last signature with its length and padding
	err          error
}

// newEnvelope begins an object: it builds and signs the head. public goes into the head unencrypted. plain is not read
// until the Envelope is.
func (w Writer) newEnvelope(name string, public []byte, plain io.Reader) (_ *Envelope, err error) {
	e := &Envelope{Name: name, signer: w.Signer, plain: plain, part: make([]byte, partBytes), sum: sha256.New()}
	if e.encrypt, err = age.Encrypt(&e.ready, w.Recipients...); err != nil {
		return nil, fmt.Errorf("encrypt %s: %w", name, err)
	}

	// age has written its header into ready. It moves into the head, so that the first signature covers it.
	h := head{name, w.Node, time.Now().UnixMilli(), w.Signer.Bytes(), public, e.ready.Bytes()}
	encoded := codec.AppendStruct(nil, h.fields)
	if len(encoded) > headBytesMax {
		return nil, fmt.Errorf("%s: its head has %d bytes, the limit is %d", name, len(encoded), headBytesMax)
	}

	b := binary.BigEndian.AppendUint32(append([]byte(snapshot.EncryptedMagic), version), uint32(len(encoded)))
	b = append(b, encoded...)
	e.sum.Write(b)
	signature, err := e.sign(headStatement)
	if err != nil {
		return nil, err
	}

	e.sum.Write(signature)
	e.trailerBytes = len(signature) - 2 + trailerSpare // signature begins with 2 bytes of length
	e.ready.Reset()
	e.ready.Write(append(b, signature...))
	return e, nil
}

// sign signs the hash of the bytes so far. It returns the signature, prefixed with its length.
func (e *Envelope) sign(statement string) ([]byte, error) {
	signature, err := e.signer.Sign(e.sum.Sum([]byte(statement)))
	if err != nil {
		return nil, fmt.Errorf("sign %s: %w", e.Name, err)
	}
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(signature))), signature...), nil
}

// Read implements io.Reader.
func (e *Envelope) Read(p []byte) (int, error) {
	for e.ready.Len() == 0 {
		if e.err != nil {
			return 0, e.err
		}
		e.err = e.fill()
	}
	return e.ready.Read(p)
}

// fill encrypts the next part. After the last one it adds the trailer, and returns io.EOF.
func (e *Envelope) fill() error {
	n, err := e.plain.Read(e.part)
	last := err == io.EOF // An error that only wraps it is a failure, and must not get a signature.
	if err != nil && !last {
		return err
	}

	_, err = e.encrypt.Write(e.part[:n])
	if err == nil && last {
		err = e.encrypt.Close()
	}

	// Read calls fill only when ready is empty, so no byte is hashed twice.
	e.sum.Write(e.ready.Bytes())
	if err != nil || !last {
		return err
	}

	signature, err := e.sign(objectStatement)
	if err != nil {
		return err
	}

	// The trailer is padded to a size that readers know from the head, so that they can tell it from the payload.
	trailer := make([]byte, e.trailerBytes)
	if copy(trailer, signature) < len(signature) {
		return fmt.Errorf("sign %s: the signature has an unexpected length of %d bytes", e.Name, len(signature))
	}

	e.ready.Write(trailer)
	return io.EOF
}

// Sum returns the SHA-256 that the last signature covers, once Read has returned io.EOF.
func (e *Envelope) Sum() [32]byte { return [32]byte(e.sum.Sum(nil)) }

// Snapshot makes an encrypted backup from the stream of storage.Pin.Export, which ends at index.
func (w Writer) Snapshot(index uint64, export io.Reader) (*Envelope, error) {
	return w.newEnvelope(fmt.Sprintf("%s%s%020d", w.Cluster, snapshotFolder, index), nil, export)
}

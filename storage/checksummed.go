package storage

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksummed is the format of a small file: a version byte, msgpack, and the CRC-32C of both.
type checksummed struct {
	format  format.Format
	corrupt error // wrapped by errors about damage
}

// append appends a file with the fields that visit encodes, in the format of cluster version v.
func (c checksummed) append(dst []byte, v format.ClusterVersion, visit func(*codec.Fields)) []byte {
	start := len(dst)
	dst = codec.AppendFields(c.format.AppendHeader(dst, c.format.At(v)), visit)
	return binary.BigEndian.AppendUint32(dst, crc32.Checksum(dst[start:], castagnoli))
}

// parse reads a file. Errors wrap c.corrupt or ErrNewer.
func (c checksummed) parse(b []byte, visit func(*codec.Fields)) error {
	if len(b) < 5 { // the version byte and the CRC
		return fmt.Errorf("%w: it has %d bytes", c.corrupt, len(b))
	}

	// The CRC is checked first, so that a damaged version byte is not mistaken for a newer format.
	body := b[:len(b)-4]
	if got, want := crc32.Checksum(body, castagnoli), binary.BigEndian.Uint32(b[len(body):]); got != want {
		return fmt.Errorf("%w: CRC-32C is %08x, should be %08x", c.corrupt, got, want)
	}

	body, err := c.format.CutHeader(body, c.corrupt)
	if err != nil {
		return err
	}
	if err := codec.ReadAll(body, visit); err != nil {
		return fmt.Errorf("%w: %w", c.corrupt, layoutError{err})
	}
	return nil
}

// layoutError means that a file has the right checksum, but not the fields of its format.
type layoutError struct{ error }

func (e layoutError) Unwrap() error { return e.error }

package batch

import (
	"encoding/binary"
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/format"
)

// Version is the version of the format that the batch is stored in.
func (b *Batch) Version() uint8 { return b.Raw[0] }

// versionError tells a newer batch from one whose version byte is damaged. Length and CRC keep their place and meaning
// in all versions.
func versionError(raw []byte) error {
	if raw[0] == 0 || checksum(raw) != binary.BigEndian.Uint32(raw[crcAt:]) {
		return fmt.Errorf("%w: its version byte is %d", ErrCorrupt, raw[0])
	}
	return format.Batch.Check(int(raw[0]))
}

// Downgrade returns the stored batches b for a reader that knows the format only up to version. It rewrites the headers
// of newer batches. If there are none, or version is 0, it returns b itself.
func Downgrade(b []byte, version uint8) ([]byte, error) {
	if version == 0 || version >= format.Batch.Newest() {
		return b, nil
	}

	var out []byte
	var one Batch
	done := 0 // out holds the converted form of b[:done]
	for at := 0; at < len(b); at += len(one.Raw) {
		if _, err := Parse(b[at:], &one); err != nil {
			return nil, err
		}
		if one.Version() > version {
			out = AppendVersion(append(out, b[done:at]...), version, &one.Meta, one.Records)
			done = at + len(one.Raw)
		}
	}

	if done == 0 {
		return b, nil
	}
	return append(out, b[done:]...), nil
}

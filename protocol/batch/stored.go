package batch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The layout of a stored batch; the package comment has the drawing.
const (
	lenAt           = 1
	crcAt           = 5
	headerAt        = 9
	headerFields    = 13 // and one more each for HasEventTime, and if records were removed
	headerFieldsMax = headerFields + 2
	originFields    = 8
)

// Errors of stored batches. Errors of Parse and Peek wrap one of them.
var (
	ErrShort   = errors.New("bytes end inside a stored batch")
	ErrVersion = format.ErrNewer
	ErrCorrupt = errors.New("stored batch is corrupt")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Overhead is an upper bound of what Append adds to the records of a batch with this meta.
func Overhead(m *Meta) int {
	// The two numbers cover the fields of fixed size and the msgpack heads, of the header and of an origin.
	n := headerAt + 169 + len(m.Publisher) + len(m.Removed)
	if m.Origin != nil {
		n += 120 + len(m.Origin.Topic) + len(m.Origin.Publisher) + len(m.Origin.Reason)
	}
	return n
}

// Append appends the stored batch of m and records, which must have passed Scan.
func Append(dst []byte, m *Meta, records []byte) []byte { return AppendVersion(dst, 1, m, records) }

// AppendVersion is Append for any version of the format that this code reads.
func AppendVersion(dst []byte, version uint8, m *Meta, records []byte) []byte {
	start := len(dst)
	dst = append(dst, version, 0, 0, 0, 0, 0, 0, 0, 0) // length and CRC are filled in below
	dst = format.Batch.AppendTrialField(appendHeader(dst, m), version)
	dst = append(dst, records...)

	b := dst[start:]
	binary.BigEndian.PutUint32(b[lenAt:], uint32(len(b)))
	binary.BigEndian.PutUint32(b[crcAt:], checksum(b))
	return dst
}

// checksum returns the CRC of a stored batch, which covers all bytes except the CRC field.
func checksum(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:crcAt], castagnoli), castagnoli, b[headerAt:])
}

func appendHeader(dst []byte, m *Meta) []byte {
	dst = appendHeaderFields(codec.AppendArray(dst, m.fieldCount()+min(len(m.Removed), 1)), m)
	if m.Flags&HasEventTime != 0 {
		dst = codec.AppendInt(dst, m.MaxEventMs)
	}
	if m.Removed != "" {
		dst = codec.AppendBin(dst, []byte(m.Removed))
	}
	return dst
}

// fieldCount is the length of the header without the list of removed records.
func (m *Meta) fieldCount() int {
	if m.Flags&HasEventTime != 0 {
		return headerFields + 1
	}
	return headerFields
}

func appendHeaderFields(dst []byte, m *Meta) []byte {
	dst = codec.AppendUint(dst, uint64(m.Flags))
	dst = codec.AppendUint(dst, uint64(m.Partition))
	dst = codec.AppendInt(dst, int64(m.BaseOffset))
	dst = codec.AppendUint(dst, uint64(m.Count))
	dst = codec.AppendInt(dst, m.TimeMs)
	dst = codec.AppendUint(dst, m.MinTTLMs)
	dst = codec.AppendStr(dst, m.Publisher)
	dst = codec.AppendBin(dst, m.SPKI[:])
	dst = codec.AppendUint(dst, m.PolicyVersion)
	dst = codec.AppendBin(dst, m.Producer[:])
	dst = codec.AppendUint(dst, m.Epoch)
	dst = codec.AppendUint(dst, m.BaseSequence)
	if m.Origin == nil {
		return codec.AppendNil(dst)
	}
	return appendOrigin(dst, m.Origin)
}

func appendOrigin(dst []byte, o *Origin) []byte {
	dst = codec.AppendArray(dst, originFields)
	dst = codec.AppendStr(dst, o.Topic)
	dst = codec.AppendUint(dst, uint64(o.Partition))
	dst = codec.AppendInt(dst, int64(o.Offset))
	dst = codec.AppendInt(dst, o.TimeMs)
	dst = codec.AppendStr(dst, o.Publisher)
	dst = codec.AppendBin(dst, o.SPKI[:])
	dst = codec.AppendStr(dst, o.Reason)
	return codec.AppendUint(dst, o.Count)
}

// Batch is a parsed batch. Records and Raw are slices of what was parsed.
type Batch struct {
	Meta
	Records []byte // the blob; call Unpack, then walk it with Records
	Raw     []byte // the whole stored batch

	restored []byte // memory for Publishers.Parse
}

// Parse reads the first batch of b into out, checks its CRC and header, and returns what
// follows it. It allocates only when the publisher differs from the one in out, so reuse out.
func Parse(b []byte, out *Batch) (rest []byte, err error) {
	err = guard.Decode(guard.StoredHeader, func() error {
		rest, err = parseStored(b, out)
		return err
	})
	if guard.Panicked(err) {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return rest, err
}

// parseStored is Parse without the guard against panics.
func parseStored(b []byte, out *Batch) (rest []byte, err error) {
	size, err := sizeOf(b)
	if err != nil {
		return nil, err
	}

	raw := b[:size:size]
	if got, want := checksum(raw), binary.BigEndian.Uint32(raw[crcAt:]); got != want {
		return nil, fmt.Errorf("%w: CRC-32C is %08x, should be %08x", ErrCorrupt, got, want)
	}

	c := codec.NewCursor(raw[headerAt:])
	parseHeader(&c, &out.Meta)
	if err := headerError(&c); err != nil {
		return nil, err
	}

	// The CRC is right, so an unknown flag is no damage: a newer version has written the batch.
	if out.Flags&^KnownFlags != 0 {
		return nil, fmt.Errorf("stored batch with flags %#02x: %w", out.Flags, ErrVersion)
	}

	out.Records, err = format.Batch.CutTrialField(c.Rest(), raw[0], ErrCorrupt)
	if err != nil {
		return nil, err
	}

	out.Raw = raw
	return b[size:], nil
}

func headerError(c *codec.Cursor) error {
	if c.Err() != nil {
		return fmt.Errorf("%w: header: %w", ErrCorrupt, c.Err())
	}
	return nil
}

// sizeOf returns the length of the first batch of b. It checks that b has all of it, and that its version is known.
func sizeOf(b []byte) (int, error) {
	if len(b) < headerAt {
		return 0, fmt.Errorf("%w: %d bytes", ErrShort, len(b))
	}

	size := binary.BigEndian.Uint32(b[lenAt:])
	if size <= headerAt {
		return 0, fmt.Errorf("%w: length %d", ErrCorrupt, size)
	}
	if uint64(size) > uint64(len(b)) {
		return 0, fmt.Errorf("%w: %d bytes of %d", ErrShort, len(b), size)
	}
	if b[0] == 0 || b[0] > format.Batch.Newest() {
		return 0, versionError(b[:size])
	}
	return int(size), nil
}

// parseHeader reads a whole header into m, and leaves errors in c. Callers reuse m, so absent fields are cleared.
func parseHeader(c *codec.Cursor, m *Meta) {
	compacted := parseHeaderStart(c, m)
	c.StrInto(&m.Publisher, publisherBytesMax)
	c.Fixed(m.SPKI[:])
	m.PolicyVersion = c.Uint()
	c.Fixed(m.Producer[:])
	m.Epoch = c.Uint()
	m.BaseSequence = c.Uint()
	m.Origin = nil
	if !c.Nil() {
		m.Origin = parseOrigin(c)
	}

	m.MaxEventMs = 0
	if m.Flags&HasEventTime != 0 {
		m.MaxEventMs = c.Int()
	}

	m.Removed = ""
	if compacted {
		// An empty list is never written, and the methods of Runs rely on a valid one.
		m.Removed = Runs(c.Bin(math.MaxInt32))
		if m.Removed == "" || !m.Removed.Within(uint64(m.Count)) {
			c.Fail(codec.ErrRange)
		}
	}

	// A batch covers at least one offset, and End must not overflow.
	if m.Count == 0 || m.BaseOffset > math.MaxInt64-topic.Offset(m.Count) {
		c.Fail(codec.ErrRange)
	}
}

// parseHeaderStart reads the first fields of the header, up to the time to live.
// It reports whether the header ends with a list of removed records.
func parseHeaderStart(c *codec.Cursor, m *Meta) (compacted bool) {
	fields := c.Array(headerFieldsMax)
	m.Flags = Flags(c.UintMax(math.MaxUint8))
	if fields < m.fieldCount() || fields > m.fieldCount()+1 {
		c.Fail(codec.ErrCount)
	}
	m.Partition = topic.PartitionID(c.Uint())
	m.BaseOffset = parseOffset(c)
	m.Count = uint32(c.UintMax(math.MaxUint32))
	m.TimeMs = c.Int()
	m.MinTTLMs = c.Uint()
	return fields > m.fieldCount()
}

func parseOrigin(c *codec.Cursor) *Origin {
	o := new(Origin)
	if c.Array(originFields) != originFields {
		c.Fail(codec.ErrCount)
	}

	o.Topic = string(c.Str(topic.MaxBytes))
	o.Partition = uint32(c.UintMax(math.MaxUint32))
	o.Offset = parseOffset(c)
	o.TimeMs = c.Int()
	o.Publisher = string(c.Str(publisherBytesMax))
	c.Fixed(o.SPKI[:])
	o.Reason = string(c.Str(reasonBytesMax))
	o.Count = c.Uint()
	return o
}

func parseOffset(c *codec.Cursor) topic.Offset {
	return topic.Offset(c.UintMax(math.MaxInt64))
}

// Peek reads offset, count and size of the first batch of b without checking its CRC.
func Peek(b []byte) (base topic.Offset, count uint32, size int, err error) {
	if size, err = sizeOf(b); err != nil {
		return 0, 0, 0, err
	}

	c := codec.NewCursor(b[headerAt:size])
	c.Array(headerFieldsMax)
	c.Uint() // flags
	c.Uint() // partition ID
	base = parseOffset(&c)
	count = uint32(c.UintMax(math.MaxUint32))
	if err := headerError(&c); err != nil {
		return 0, 0, 0, err
	}
	return base, count, size, nil
}

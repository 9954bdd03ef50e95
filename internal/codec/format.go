package codec

import "errors"

// First bytes of the encodings.
const (
	fixMap   = 0x80 // 1000xxxx
	fixArray = 0x90 // 1001xxxx
	fixStr   = 0xa0 // 101xxxxx
	tagNil   = 0xc0
	tagFalse = 0xc2
	tagTrue  = 0xc3
	tagBin8  = 0xc4
	tagBin16 = 0xc5
	tagBin32 = 0xc6
	tagF32   = 0xca
	tagF64   = 0xcb
	tagU8    = 0xcc
	tagU16   = 0xcd
	tagU32   = 0xce
	tagU64   = 0xcf
	tagI8    = 0xd0
	tagI16   = 0xd1
	tagI32   = 0xd2
	tagI64   = 0xd3
	tagStr8  = 0xd9
	tagStr16 = 0xda
	tagStr32 = 0xdb
	tagArr16 = 0xdc
	tagArr32 = 0xdd
	tagMap16 = 0xde
	tagMap32 = 0xdf
	fixNeg   = 0xe0 // 111xxxxx
)

// Errors of encodings. The errors of this package wrap one of them.
var (
	ErrShort     = errors.New("msgpack ends in the middle of a value")
	ErrTrailing  = errors.New("bytes after the msgpack value")
	ErrDepth     = errors.New("msgpack is nested too deep")
	ErrCount     = errors.New("msgpack count is beyond the bytes left or the field's limit")
	ErrMinimal   = errors.New("msgpack integer or length is not in its shortest form")
	ErrUTF8      = errors.New("msgpack str is not valid UTF-8")
	ErrType      = errors.New("msgpack value has the wrong type")
	ErrExt       = errors.New("msgpack extension types other than the timestamp are not used here")
	ErrDuplicate = errors.New("msgpack map has a key twice")
	ErrRange     = errors.New("msgpack value is out of the field's range")
)

// class is the type of a value. The order matters: the classes from classStr on have a length or a count.
type class uint8

const (
	classBad class = iota
	classExt
	classNil
	classBool
	classInt   // arg holds the value
	classFloat // size holds the bytes that follow
	classTime  // the timestamp extension
	classStr   // arg holds the length
	classBin   // arg holds the length
	classArray // arg holds the count
	classMap   // arg holds the count of pairs
)

// header is the decoded start of a value: its class, its argument, and where its contents start.
type header struct {
	class class
	neg   bool // classInt: arg is the two's complement of a negative number
	arg   uint64
	next  int // offset of the first byte after the header
}

// readHeader decodes the header at b[off:]. It checks for the shortest form, but does not look at the contents. If the
// error is ErrMinimal, the returned header is still valid.
func readHeader(b []byte, off int) (header, error) {
	if off >= len(b) {
		return header{}, ErrShort
	}

	c := b[off]
	switch {
	case c < fixMap:
		return header{class: classInt, arg: uint64(c), next: off + 1}, nil
	case c < fixArray:
		return header{class: classMap, arg: uint64(c & 0x0f), next: off + 1}, nil
	case c < fixStr:
		return header{class: classArray, arg: uint64(c & 0x0f), next: off + 1}, nil
	case c < tagNil:
		return header{class: classStr, arg: uint64(c & 0x1f), next: off + 1}, nil
	case c >= fixNeg:
		return header{class: classInt, neg: true, arg: uint64(int64(int8(c))), next: off + 1}, nil
	}

	return readTagged(b, off, tags[c-tagNil])
}

// tag describes a first byte of 0xc0..0xdf.
type tag struct {
	class  class
	size   uint8  // bytes of the argument
	signed bool   // the argument is a signed integer
	least  uint64 // smallest argument that needs this form (unsigned)
}

var tags = [32]tag{
	tagNil - 0xc0:   {class: classNil},
	0xc1 - 0xc0:     {class: classBad},
	tagFalse - 0xc0: {class: classBool},
	tagTrue - 0xc0:  {class: classBool},
	tagBin8 - 0xc0:  {class: classBin, size: 1},
	tagBin16 - 0xc0: {class: classBin, size: 2, least: 1 << 8},
	tagBin32 - 0xc0: {class: classBin, size: 4, least: 1 << 16},
	0xc7 - 0xc0:     {class: classExt},
	0xc8 - 0xc0:     {class: classExt},
	0xc9 - 0xc0:     {class: classExt},
	tagF32 - 0xc0:   {class: classFloat, size: 4},
	tagF64 - 0xc0:   {class: classFloat, size: 8},
	tagU8 - 0xc0:    {class: classInt, size: 1, least: 1 << 7},
	tagU16 - 0xc0:   {class: classInt, size: 2, least: 1 << 8},
	tagU32 - 0xc0:   {class: classInt, size: 4, least: 1 << 16},
	tagU64 - 0xc0:   {class: classInt, size: 8, least: 1 << 32},
	tagI8 - 0xc0:    {class: classInt, size: 1, signed: true},
	tagI16 - 0xc0:   {class: classInt, size: 2, signed: true},
	tagI32 - 0xc0:   {class: classInt, size: 4, signed: true},
	tagI64 - 0xc0:   {class: classInt, size: 8, signed: true},
	0xd4 - 0xc0:     {class: classExt},
	0xd5 - 0xc0:     {class: classExt},
	0xd6 - 0xc0:     {class: classExt},
	0xd7 - 0xc0:     {class: classExt},
	0xd8 - 0xc0:     {class: classExt},
	tagStr8 - 0xc0:  {class: classStr, size: 1, least: 1 << 5},
	tagStr16 - 0xc0: {class: classStr, size: 2, least: 1 << 8},
	tagStr32 - 0xc0: {class: classStr, size: 4, least: 1 << 16},
	tagArr16 - 0xc0: {class: classArray, size: 2, least: 1 << 4},
	tagArr32 - 0xc0: {class: classArray, size: 4, least: 1 << 16},
	tagMap16 - 0xc0: {class: classMap, size: 2, least: 1 << 4},
	tagMap32 - 0xc0: {class: classMap, size: 4, least: 1 << 16},
}

// lengthForm describes a first byte for the fast path of Cursor.length.
type lengthForm struct {
	class class  // classBad if the value has no length
	size  uint8  // bytes of the length after the first byte
	fixed uint8  // the length, if it is part of the first byte
	least uint32 // smallest length that needs this form
}

// lengthForms is indexed by the first byte. It is derived from readHeader, so that the two paths agree.
var lengthForms = func() (forms [256]lengthForm) {
	for first := range forms {
		h, err := readHeader([]byte{byte(first), 0xff, 0xff, 0xff, 0xff}, 0)
		switch {
		case err != nil || h.class < classStr:
		case first < tagNil:
			forms[first] = lengthForm{class: h.class, fixed: uint8(h.arg)}
		default:
			t := tags[first-tagNil]
			forms[first] = lengthForm{class: t.class, size: t.size, least: uint32(t.least)}
		}
	}
	return forms
}()

// readTagged decodes a header whose first byte is in the table tags. Its argument, a value or a length, follows that
// byte.
func readTagged(b []byte, off int, t tag) (header, error) {
	h := header{class: t.class, next: off + 1}
	switch t.class {
	case classBad:
		return h, ErrType
	case classExt:
		return readTimestamp(b, off)
	case classNil:
		return h, nil
	case classBool:
		h.arg = uint64(b[off] - tagFalse)
		return h, nil
	}

	if len(b)-h.next < int(t.size) {
		return h, ErrShort
	}

	h.next += int(t.size)
	if t.class == classFloat { // floats have no shortest form, and callers read the bits themselves
		return h, nil
	}

	h.arg = bigEndian(b[off+1 : h.next])
	if t.signed {
		return signedHeader(h, t.size)
	}
	if h.arg < t.least { // a shorter form could hold the argument
		return h, ErrMinimal
	}
	return h, nil
}

// timestampHeads lists the three forms of the timestamp extension: their first bytes, and the size of the data after
// them.
var timestampHeads = [...]struct {
	head string
	size int
}{{"\xd6\xff", 4}, {"\xd7\xff", 8}, {"\xc7\x0c\xff", 12}}

// readTimestamp reads a whole extension value, which must be a timestamp.
func readTimestamp(b []byte, off int) (header, error) {
	for _, form := range timestampHeads {
		if end := off + len(form.head); end <= len(b) && string(b[off:end]) == form.head {
			if end+form.size > len(b) {
				return header{}, ErrShort
			}
			return header{class: classTime, next: end + form.size}, nil
		}
	}
	return header{}, ErrExt
}

// signedHeader completes the header of an int8 to int64. Such a form is the shortest only for a negative number that
// the next smaller form cannot hold.
func signedHeader(h header, size uint8) (header, error) {
	shift := 64 - 8*uint(size)
	v := int64(h.arg<<shift) >> shift // extend the sign
	least := [...]int64{1: -1 << 5, 2: -1 << 7, 4: -1 << 15, 8: -1 << 31}[size]
	h.neg, h.arg = v < 0, uint64(v)
	if v >= least {
		return h, ErrMinimal
	}
	return h, nil
}

// bigEndian reads 1 to 8 bytes.
func bigEndian(b []byte) uint64 {
	var v uint64
	for _, c := range b {
		v = v<<8 | uint64(c)
	}
	return v
}

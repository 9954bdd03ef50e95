package kafkacodec

import "encoding/binary"

// Reader reads the fields of records. A field that it cannot read is zero.
type Reader struct {
	Rest   []byte
	Failed bool // A field was malformed or incomplete.
	Padded bool // A varint had more bytes than its value needs, which some clients refuse.
}

// Varint reads a signed varint.
func (r *Reader) Varint() int64 {
	v, n := binary.Varint(r.Rest)
	if n <= 0 {
		r.Failed = true
		return 0
	}
	if n > 1 && r.Rest[n-1] == 0 {
		r.Padded = true
	}

	r.Rest = r.Rest[n:]
	return v
}

// Bytes reads a length and that many bytes. It returns nil for null.
func (r *Reader) Bytes() []byte { return r.take(r.Varint()) }

// take reads n bytes. A length of -1 stands for null, and returns nil.
func (r *Reader) take(n int64) (b []byte) {
	if n < -1 || n > int64(len(r.Rest)) {
		r.Failed = true
	} else if n >= 0 {
		b, r.Rest = r.Rest[:n], r.Rest[n:]
	}
	return b
}

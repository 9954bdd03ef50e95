package bench

import (
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
)

// stampBytes is the size of the header of every payload:
//
//	0       8        12     13    16         24      32     36      40
//	| run   | stream | kind | 0 0 0 | number | due   | size | crc   | content ...
//
// All numbers are big-endian. size is that of the whole payload; crc is the CRC-32C of everything else in it.
const stampBytes = 40

// kinds of payloads.
const (
	kindData   = 0
	kindMarker = 1 // last record of a phase in its stream
)

// stamp is the header of a payload.
type stamp struct {
	run    uint64
	stream uint32
	kind   uint8
	number uint64
	due    int64 // nanoseconds since the run's epoch
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// put writes the header of body, whose other bytes are already there.
func (s *stamp) put(body []byte) {
	binary.BigEndian.PutUint64(body, s.run)
	binary.BigEndian.PutUint32(body[8:], s.stream)
	binary.BigEndian.PutUint32(body[12:], uint32(s.kind)<<24)
	binary.BigEndian.PutUint64(body[16:], s.number)
	binary.BigEndian.PutUint64(body[24:], uint64(s.due))
	binary.BigEndian.PutUint32(body[32:], uint32(len(body)))
	binary.BigEndian.PutUint32(body[36:], sumOf(body))
}

func sumOf(body []byte) uint32 {
	return crc32.Update(crc32.Update(0, castagnoli, body[:36]), castagnoli, body[stampBytes:])
}

// readStamp reads and checks a header. It returns false if the payload is corrupt.
func readStamp(body []byte) (stamp, bool) {
	if len(body) < stampBytes || binary.BigEndian.Uint32(body[32:]) != uint32(len(body)) ||
		binary.BigEndian.Uint32(body[36:]) != sumOf(body) {
		return stamp{}, false
	}
	return stamp{
		run: binary.BigEndian.Uint64(body), stream: binary.BigEndian.Uint32(body[8:]), kind: body[12],
		number: binary.BigEndian.Uint64(body[16:]), due: int64(binary.BigEndian.Uint64(body[24:])),
	}, true
}

// contentBytes is the size of the generated content. Payloads are copied from it, which costs the client little CPU.
// They are consecutive slices, so the records of a batch do not repeat each other, which would favour compression.
const contentBytes = 1 << 20

// payloadSource creates payloads. One goroutine uses it.
type payloadSource struct {
	rng     *rand.Rand
	sizes   SizeDist
	size    int
	content []byte
	from    int // where the next payload begins in content
	body    []byte
}

func newPayloadSource(seed, stream uint64, o *Options) *payloadSource {
	source := &payloadSource{rng: rand.New(rand.NewPCG(seed, stream)), sizes: o.SizeDist, size: o.Size}
	source.body = make([]byte, source.sizes.max(o.Size))
	source.content = o.Payload.generate(source.rng, contentBytes+len(source.body))
	return source
}

// next returns the next payload. It is valid until the next call.
func (p *payloadSource) next(header *stamp) []byte {
	body := p.body[:p.sizes.draw(p.rng, p.size)]
	copied := copy(body[stampBytes:], p.content[p.from:])
	p.from = (p.from + copied) % contentBytes
	header.put(body)
	return body
}

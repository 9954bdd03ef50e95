package session

import (
	"bytes"
	"crypto/rand"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// TestCompressors: only a large blob that shrinks is replaced, and only one that does not shrink ends the attempts.
func TestCompressors(t *testing.T) {
	random := make([]byte, 2*compressBytesMin)
	rand.Read(random)
	compressors := NewCompressors()
	for name, c := range map[string]struct {
		body             []byte
		shrinks, tryNext bool
	}{
		"small":  {make([]byte, compressBytesMin/2), false, true},
		"large":  {make([]byte, 2*compressBytesMin), true, true},
		"random": {random, false, false},
	} {
		want := batch.AppendRecord(nil, &batch.Record{Body: c.body})
		got, tryNext := compressors.Compress(bytes.Clone(want))
		if c.shrinks {
			want, _ = new(batch.Compressor).Append(nil, want)
		}
		if !bytes.Equal(got, want) || tryNext != c.tryNext {
			t.Errorf("%s: %d bytes and %v, want %d and %v", name, len(got), tryNext, len(want), c.tryNext)
		}
	}
}

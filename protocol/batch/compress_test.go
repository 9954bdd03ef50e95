package batch_test

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func compress(t testing.TB, blob []byte) []byte {
	t.Helper()
	packed, ok := new(batch.Compressor).Append([]byte("x"), blob)
	if !ok {
		t.Fatalf("%d bytes were not compressed", len(blob))
	}
	return packed[1:]
}

func TestCompress(t *testing.T) {
	for name, blob := range map[string][]byte{
		"text":   bytes.Repeat(blobOf(batch.Record{Key: []byte("k"), Body: []byte(rand.Text())}), 20),
		"padded": blobOf(batch.Record{Body: make([]byte, 1<<20-9)}),
	} {
		packed := compress(t, blob)
		want, _ := batch.Scan(blob, batch.DefaultLimits())
		if got, err := batch.Scan(packed, batch.DefaultLimits()); err != nil || got != want {
			t.Errorf("%s: %+v, want %+v: %v", name, got, want, err)
		}
		if plain, err := batch.Unpack(packed); !bytes.Equal(plain, blob) || batch.UnpackedLen(packed) != len(blob) {
			t.Errorf("%s does not come back: %v", name, err)
		}
	}

	noise := make([]byte, 8<<10)
	rand.Read(noise)
	if out, ok := new(batch.Compressor).Append([]byte("x"), blobOf(batch.Record{Body: noise})); ok || len(out) != 1 {
		t.Errorf("random bytes became %d", len(out))
	}
}

// TestCompressedVectors reads blobs that were written by hand from RFC 8878: testdata/compressed.json.
func TestCompressedVectors(t *testing.T) {
	const blocks = "280000 94c0c0c464  220300 61  090000 c0" // 5 raw bytes, 100 times "a", 1 raw byte
	want := blobOf(batch.Record{Body: bytes.Repeat([]byte("a"), 100)})
	var all []map[string]string
	for _, c := range [][2]string{
		{"with content size", "c101 0000006a 28b52ffd 20 6a" + blocks},
		{"with window and padding", "c101 0000006a 28b52ffd 00 00" + blocks + "502a4d18 02000000 0000"},
	} {
		blob := raw(t, c[1])
		if got, err := batch.Unpack(blob); !bytes.Equal(got, want) {
			t.Errorf("%s: %x, %v", c[0], got, err)
		}
		all = append(all, map[string]string{"name": c[0], "blob": hex.EncodeToString(blob),
			"records": hex.EncodeToString(want)})
	}

	golden(t, "testdata/compressed.json", all)
}

// TestCompressionBombs: a blob that lies or exceeds a limit is refused, and takes little memory.
func TestCompressionBombs(t *testing.T) {
	says := func(size int, frames ...[]byte) []byte {
		return append(binary.BigEndian.AppendUint32([]byte{0xc1, 1}, uint32(size)), slices.Concat(frames...)...)
	}
	plain := blobOf(batch.Record{Body: make([]byte, 200)})
	frame := compress(t, plain)[6:]

	// 128 KiB each
	begin := raw(t, "28b52ffd 00 58")
	block := raw(t, "020010 00")
	last := raw(t, "030010 00")
	for name, c := range map[string]struct {
		blob []byte
		want string
	}{
		"a GiB of blocks":  {says(1<<20, begin, bytes.Repeat(block, 8192), last), "exceeds"},
		"a GiB of frames":  {says(1<<20, bytes.Repeat(slices.Concat(begin, last), 8192)), "exceeds"},
		"content of a GiB": {says(100, raw(t, "28b52ffd 80 58 00000040"), last), "exceeds"},
		"window of 32 MiB": {says(100, raw(t, "28b52ffd 00 78"), last), "window"},
		"dictionary":       {says(100, raw(t, "28b52ffd 01 58 07"), last), "dictionary"},
		"over 32:1":        {says(128<<10, begin, last), "must be from 16 to 512"},
		"says 4 GiB":       {says(-1, frame), "must be from"},
		"says nothing":     {says(0, frame), "must be from"},
		"says one less":    {says(len(plain)-1, frame), "but says"},
		"says one more":    {says(len(plain)+1, frame), "but says"},
		"cut":              {says(len(plain), frame[:len(frame)-1]), "EOF"},
		"garbage behind":   {says(len(plain), frame, []byte{1}), "EOF"},
		"only a tag":       {[]byte{0xc1}, "too few"},
		"unknown codec":    {raw(t, "c102 00000010 00"), "codec 2"},
		"compressed twice": {compress(t, compress(t, blobOf(batch.Record{Body: make([]byte, 64<<10)}))), "record 0"},
		"large batch":      {says(16<<20, make([]byte, 1<<19)), "batch bytes"},
		"many headers":     {compress(t, blobOf(batch.Record{Headers: make(batch.Headers, 1<<17+1)})), "headers"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := batch.Scan(c.blob, batch.DefaultLimits())
		runtime.ReadMemStats(&after)
		typed := errors.As(err, new(*batch.FormatError)) || errors.As(err, new(*batch.LimitError))
		if took := after.TotalAlloc - before.TotalAlloc; !typed || !strings.Contains(err.Error(), c.want) || took > 8<<20 {
			t.Errorf("%s: %v, want %q; it took %d bytes", name, err, c.want, took)
		}
	}
}

// TestCompressedExpiry: a compressed batch is dropped only if its header proves that every record has expired.
func TestCompressedExpiry(t *testing.T) {
	for other, want := range map[time.Duration]uint32{time.Second: 0, time.Hour: 2, 0: 2} {
		blob := compress(t, blobOf(batch.Record{Body: make([]byte, 200), TTL: time.Second}, batch.Record{TTL: other}))
		info, _ := batch.Scan(blob, batch.DefaultLimits())
		stored := batch.Append(nil, &batch.Meta{Count: 2, Flags: info.Flags, MinTTLMs: info.MinTTLMs}, blob)
		for now, want := range map[int64]uint32{999: 2, 1000: want} {
			if _, left, err := batch.RemoveExpired(stored, now); left != want || err != nil {
				t.Errorf("TTLs of 1s and %v, at %d ms: %d records are left, %v", other, now, left, err)
			}
		}
	}
}

func TestUnpackCache(t *testing.T) {
	cache := batch.UnpackCache{BytesMax: 16 << 20}
	blob := compress(t, blobOf(batch.Record{Body: make([]byte, 1<<20)}))
	unpack := func(id topic.PartitionID) *byte {
		var b batch.Batch
		_, err := batch.Parse(batch.Append(nil, &batch.Meta{Partition: id, Count: 1}, blob), &b)
		if err := errors.Join(err, cache.Unpack(&b)); err != nil || len(b.Records) < 1<<20 {
			t.Fatal(len(b.Records), err)
		}
		return &b.Records[0]
	}

	first := unpack(100)
	if unpack(101) == first || unpack(100) != first {
		t.Error("the cache must return the same batch, and no other")
	}

	for id := range topic.PartitionID(16) {
		unpack(id)
	}

	if unpack(100) == first {
		t.Error("the cache holds more than 16 MiB")
	}
}

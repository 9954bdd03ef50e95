package batch_test

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// storedBy returns a stored batch of a producer, with one record.
func storedBy(producer, bodyBytes int) []byte {
	m := metas()["plain"]
	m.Count, m.Producer[0], m.Producer[1] = 1, byte(producer), byte(producer>>8)
	return batch.Append(nil, &m, blobOf(batch.Record{Body: []byte(strings.Repeat("x", bodyBytes))}))
}

// parseAll returns the full batches that Publishers.Parse finds.
func parseAll(p batch.Publishers, short []byte) (full []byte, err error) {
	var b batch.Batch
	for len(short) > 0 {
		if short, err = p.Parse(short, &b); err != nil {
			return full, err
		}
		full = append(full, b.Raw...)
	}
	return full, nil
}

// TestShortBatches shortens in place, and restores in both ways.
func TestShortBatches(t *testing.T) {
	const fields = 36 + 34 + 1 + 18 // publisher, key hash, policy version, producer id
	var many [][]byte
	for producer := range 1000 {
		many = append(many, storedBy(producer, 1))
	}

	largest := 4096 - len(storedBy(0, 300)) + 300
	for name, c := range map[string]struct {
		batches        [][]byte
		entries, short int
	}{
		"one producer":   {[][]byte{storedBy(1, 0), storedBy(1, 300), storedBy(1, 1)}, 1, 3},
		"two producers":  {[][]byte{storedBy(1, 9), storedBy(2, 9), storedBy(1, 9), storedBy(2, 9)}, 2, 4},
		"large and tiny": {[][]byte{storedBy(1, largest+1), storedBy(2, largest), storedBy(3, 70_000)}, 1, 1},
		"a full table":   {append(many, many[0]), 64 << 10 / fields, 64<<10/fields + 1},
	} {
		var s batch.Shortener
		full, short := slices.Concat(c.batches...), slices.Concat(c.batches...)
		short = s.Append(short[:0], short)
		if saved := len(full) - len(short); len(s.Publishers) != c.entries || saved != c.short*(fields-2) {
			t.Errorf("%s: %d entries, and %d bytes saved", name, len(s.Publishers), saved)
		}
		if got, err := parseAll(s.Publishers, short); err != nil || !bytes.Equal(got, full) {
			t.Errorf("%s: parsed %d bytes of %d: %v", name, len(got), len(full), err)
		}
		if got, err := s.Publishers.Restore(nil, short, len(full)); err != nil || !bytes.Equal(got, full) {
			t.Errorf("%s: restored %d bytes of %d: %v", name, len(got), len(full), err)
		}

		_, err := s.Publishers.Restore(nil, short, len(full)-1)
		if _, limited := errors.AsType[*batch.LimitError](err); !limited {
			t.Errorf("%s: restored beyond the limit: %v", name, err)
		}
	}
}

// TestEveryBitOfShortBatches flips each bit of the batches and of their table. No batch may get another publisher.
func TestEveryBitOfShortBatches(t *testing.T) {
	var s batch.Shortener
	short := s.Append(nil, slices.Concat(storedBy(1, 5), storedBy(2, 5)))
	for part, b := range append([][]byte{short}, s.Publishers...) {
		for bit := range 8 * len(b) {
			b[bit/8] ^= 1 << (bit % 8)
			if _, err := parseAll(s.Publishers, short); err == nil {
				t.Errorf("bit %d of part %d is not checked", bit, part)
			}
			b[bit/8] ^= 1 << (bit % 8)
		}
	}
}

// TestShortVectors checks the bytes of short batches: testdata/short.json.
func TestShortVectors(t *testing.T) {
	var s batch.Shortener
	full := slices.Concat(storedBy(1, 1), storedBy(2, 2), storedBy(1, 3))
	v := struct {
		Batches    string   `json:"batches"`
		Publishers []string `json:"publishers"`
		Full       string   `json:"full"`
	}{Batches: hex.EncodeToString(s.Append(nil, full)), Full: hex.EncodeToString(full)}
	for _, p := range s.Publishers {
		v.Publishers = append(v.Publishers, hex.EncodeToString(p))
	}
	golden(t, "testdata/short.json", v)
}

// FuzzShort reads any bytes with any table, and shortens any bytes that are batches.
func FuzzShort(f *testing.F) {
	var s batch.Shortener
	for _, m := range metas() {
		full := batch.Append(nil, &m, blobOf(batch.Record{Body: []byte("b")}))
		f.Add(full, []byte{})
		f.Add(s.Append(nil, full), s.Publishers[0])
	}

	f.Fuzz(func(t *testing.T, b, entry []byte) {
		table := batch.Publishers{entry}
		parsed, errParse := parseAll(table, b)
		full, err := table.Restore(nil, b, math.MaxInt)
		if errParse == nil && (err != nil || !bytes.Equal(parsed, full)) {
			t.Fatalf("parsed %x, but restored %x: %v", parsed, full, err)
		}

		var s batch.Shortener
		short := s.Append(nil, parsed)
		if again, err := parseAll(s.Publishers, short); err != nil || !bytes.Equal(again, parsed) {
			t.Fatalf("%x comes back as %x: %v", parsed, again, err)
		}
	})
}

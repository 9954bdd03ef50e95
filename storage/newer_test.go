package storage_test

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/storage"
)

// TestNewerBatch: a batch with a higher version is damage only if its checksum is wrong. Otherwise it is refused, and
// its segment is not up for repair.
func TestNewerBatch(t *testing.T) {
	dir := t.TempDir()
	sealedDir(t, dir)
	l := open(t, storage.Options{Dir: dir, TailBytes: 1})
	place(t, l)
	values, err := os.ReadFile(filepath.Join(dir, "segments", first, "000001.vlog"))
	if err != nil {
		t.Fatal(err)
	}

	var b batch.Batch
	at := int64(0)
	for ; ; at++ {
		if _, err := batch.Parse(values[at:], &b); err == nil {
			break
		}
	}

	b.Raw[0] ^= 0x40
	flipIn(t, dir, first, "000001.vlog", at, 0x40)
	table := crc32.MakeTable(crc32.Castagnoli)
	sum := crc32.Update(crc32.Checksum(b.Raw[:5], table), table, b.Raw[9:])
	for _, newer := range []bool{true, false} { // the second round puts the old checksum back
		for i, c := range binary.BigEndian.AppendUint32(nil, sum) {
			flipIn(t, dir, first, "000001.vlog", at+5+int64(i), c^b.Raw[5+i])
		}
		_, _, _, err := l.Read(b.Partition, b.BaseOffset, 1, nil)
		l.Scrubber.VerifySegment(t.Context(), first, 0)
		damage := l.Scrubber.CheckSegments()
		if err == nil || errors.Is(err, storage.ErrNewer) != newer || (damage == nil) != newer {
			t.Errorf("newer %v: read: %v; damage: %v", newer, err, damage)
		}
	}
}

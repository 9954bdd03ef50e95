package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/pagecache"
)

// reservation manages the disk space for a segment's files. Badger writes to them through mappings, where a missing
// block is no error, but a signal (SIGBUS) that ends the process. So the files that exist get their space in advance.
// Before a step that can make Badger create a file, reservation checks that there is room for it.
type reservation struct {
	dir          string
	vlog         *os.File // open since the file was created, so that our fsync sees every write error
	step         int64    // how much of the value log is reserved at a time
	reserved     int64    // reserved bytes of the value log
	used         int64    // upper bound of the bytes in the value log
	written      int64    // lower bound of the bytes in the value log
	limit        int64    // size at which Badger starts another value log
	memtableSize int64    // size of a memtable
	memtable     int      // number of the newest memtable whose file has its space
	memtableUsed int64    // upper bound of the bytes in that memtable
	lastWrite    int64    // the part of memtableUsed that the last write has added
	ballast      int64    // size of the file BALLAST, which is deleted before Close; 0 once it is deleted
}

const (
	entryOverhead = 128     // key and headers of an entry in the value log, and its entry in the memtable
	ballastBytes  = 8 << 20 // deleted before Close, to make space for the tables that Close writes
	ballastMin    = 1 << 20 // for the first segment after a start on a full disk
	ballastFile   = "BALLAST"
	firstValueLog = "000001.vlog"

	// openSpareBytes must be free besides the reserved space. With less, opening a database can get SIGBUS while other
	// files grow.
	openSpareBytes  = 28 << 20
	firstSpareBytes = 256 << 10 // the same for the first segment after a start, when no other files grow
)

// roomStep returns how much of a value log is reserved at a time.
func roomStep(segmentBytes int64) int64 { return min(max(segmentBytes/8, 4<<20), 32<<20) }

// openBytes returns how much disk space a segment reserves when it is opened.
func openBytes(segmentBytes, ballast int64) uint64 {
	return uint64(roomStep(segmentBytes) + memtableBytes + ballast)
}

// firstBallast returns the size of the ballast for the first segment after a start. It shrinks on a full disk, where
// the node must start with just the space of the unsealed segment that it has deleted.
func firstBallast(free uint64, segmentBytes int64) int64 {
	return min(max(int64(free)-int64(openBytes(segmentBytes, 0)+firstSpareBytes), ballastMin), ballastBytes)
}

// open reserves the space that an empty segment needs: for the start of its value log, for its first memtable, and for
// the ballast.
func (r *reservation) open(step int64, o *badger.Options) (err error) {
	r.step = step
	r.limit = o.ValueLogFileSize
	r.memtableSize = o.MemTableSize

	if r.vlog, err = os.OpenFile(filepath.Join(r.dir, firstValueLog), os.O_RDWR, 0); err != nil {
		return err
	}
	if err := r.reserve(); err != nil {
		return err
	}

	if err := r.followMemtable(); err != nil {
		return err
	}

	ballast, err := os.OpenFile(filepath.Join(r.dir, ballastFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer ballast.Close()
	return Preallocate(ballast, 0, r.ballast)
}

// reserve reserves the next part of the value log.
func (r *reservation) reserve() error {
	if err := Preallocate(r.vlog, r.reserved, r.step); err != nil {
		return fmt.Errorf("reserve disk space: %w", err)
	}
	r.reserved += r.step
	return nil
}

// startWriting counts values that Badger has written, and starts the write-back of the pages that are full. The kernel
// keeps files in pages of up to 2 MiB, and would write the last one again, whole, after each further value.
func (r *reservation) startWriting(written []value) {
	const pageBytesMax = 2 << 20
	before := r.written / pageBytesMax
	for _, v := range written {
		if v.bytes >= valueThreshold {
			r.written += int64(v.bytes)
		}
	}

	if pages := r.written / pageBytesMax; pages > before {
		pagecache.StartWriting(r.vlog, pages*pageBytesMax)
	}
}

// memtableFile returns Badger's name for the file of a memtable.
func memtableFile(number int) string { return fmt.Sprintf("%05d.mem", number) }

// followMemtable reserves the file of the next memtable, if Badger has created it since the last call.
func (r *reservation) followMemtable() error {
	file, err := os.OpenFile(filepath.Join(r.dir, memtableFile(r.memtable+1)), os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()

	// The file is twice as large, but need relies on its reservation only for three quarters of this size.
	if err := Preallocate(file, 0, r.memtableSize); err != nil {
		return fmt.Errorf("reserve disk space: %w", err)
	}

	r.memtable++
	r.memtableUsed = r.lastWrite
	return nil
}

// need reserves space for size bytes in a number of entries, which take table bytes in the memtable. No space can be
// reserved for a second value log, which starts far beyond the size of a segment; then need checks that enough is free.
// After an error, it can be called again.
func (r *reservation) need(size, entries int, table int64) error {
	if err := r.needMemtable(table); err != nil {
		return err
	}

	used := r.used + int64(size+entries*entryOverhead)
	for r.reserved < min(used, r.limit) {
		if err := r.reserve(); err != nil {
			return err
		}
	}

	if used > r.limit {
		if err := RoomFor(r.dir, uint64(2*size)+openSpareBytes); err != nil {
			return err
		}
	}

	r.used = used
	r.memtableUsed += table
	r.lastWrite = table
	return nil
}

// needMemtable checks that more bytes fit into the memtable. If they may fill it, Badger will create the next one, and
// write this one to a table. Then it checks that there is room for both files.
func (r *reservation) needMemtable(bytes int64) error {
	if !r.mayFillMemtable(bytes) {
		return nil
	}

	if err := r.followMemtable(); err != nil {
		return err
	}
	if !r.mayFillMemtable(bytes) {
		return nil
	}

	if err := RoomFor(r.dir, r.tablesRoom()); err != nil {
		return err
	}
	return tryFiles(r.dir, r.memtableSize, r.tableBytesMax())
}

// mayFillMemtable reports whether the memtable can be full after more bytes. It leaves a quarter for Badger's overhead.
func (r *reservation) mayFillMemtable(bytes int64) bool {
	return r.memtableUsed+bytes > r.memtableSize/4*3
}

// tableBytesMax returns the largest size of a table. Badger's last transaction can overfill a memtable by 15 %.
func (r *reservation) tableBytesMax() int64 { return r.memtableSize / 4 * 5 }

// tableBytes returns the maximum size of a value's entry in a memtable, which contains small values themselves.
func tableBytes(size int) int64 {
	if size < valueThreshold {
		return int64(size + entryOverhead)
	}
	return entryOverhead
}

// tablesRoom returns the space that Badger needs when a memtable is full: for the next memtable, and for the tables.
func (r *reservation) tablesRoom() uint64 { return uint64(3*r.memtableSize) + openSpareBytes }

// mayClose checks that the disk has space for the table that Close writes. A small one fits into the ballast.
func (r *reservation) mayClose() error {
	if err := r.followMemtable(); err != nil {
		return err
	}

	if r.memtableUsed <= r.ballast/2 {
		return nil
	}
	return RoomFor(r.dir, r.tablesRoom())
}

// tryLastTable checks that Close can create its table right now.
func (r *reservation) tryLastTable() error {
	const overhead = 64 << 10 // for the table's index, and its entry in Badger's MANIFEST
	return tryFiles(r.dir, min(r.memtableUsed, r.tableBytesMax())+overhead)
}

// dropBallast frees the ballast, for the table that Close writes.
func (r *reservation) dropBallast() error {
	if r.ballast == 0 {
		return nil
	}
	r.ballast = 0
	return os.Remove(filepath.Join(r.dir, ballastFile))
}

func (r *reservation) close() {
	if r.vlog != nil {
		_ = r.vlog.Close()
		r.vlog = nil
	}
}

// tryFiles checks that files of these sizes can be created in a folder. It creates them and deletes them again, because
// the free space says nothing about a quota, or about free inodes.
func tryFiles(dir string, sizes ...int64) (err error) {
	// Badger also opens the folder to sync it, and other goroutines may open files meanwhile.
	if err := checkDescriptors(dir, len(sizes)+2); err != nil {
		return err
	}

	var created []*os.File
	defer func() {
		for _, file := range created {
			err = errors.Join(err, file.Close(), os.Remove(file.Name()))
		}
	}()

	for _, size := range sizes {
		file, err := os.CreateTemp(dir, "TRIAL")
		if err != nil {
			return err
		}
		created = append(created, file)

		if err := Preallocate(file, 0, size); err != nil {
			return fmt.Errorf("no room for a file of %d KiB: %w", size>>10, err)
		}
	}

	return nil
}

// checkDescriptors checks that the process can open a number of further files.
func checkDescriptors(dir string, count int) error {
	for range count {
		file, err := os.Open(dir)
		if err != nil {
			return err
		}
		defer file.Close()
	}

	return nil
}

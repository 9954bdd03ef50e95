package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// Each part of a data folder may be a volume of its own: raft/, storage/ and the file seal.key. node.json lists the
// parts that were created, and each of the two folders has a file START, which says to which data folder it belongs and
// how often the node was started on it. So a part that is missing, empty, foreign or older than the others is noticed.
//
// START is one line of text, replaced at each start, in raft/ first:
//
//	VERSION DISK STARTS CRC-32C
//
// A first start writes node.json without parts, then the parts, then node.json with them. After a crash at any step the
// next start continues from there.
const (
	startFile    = "START"
	startVersion = 1
)

// folders are the parts that every data folder has, in the order in which a start is counted in them.
var folders = []string{RaftFolder, StoreFolder}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errPart says that a part of the data folder is missing, or is not the one that was there.
var errPart = corruptError("if it is a volume, mount it and start again; if it is lost, this node lacks data that " +
	"it had confirmed, and must not vote: in a cluster, start this node with an empty data directory, and run waxwing " +
	"cluster replace NODE; on a single node, restore the data directory from a backup")

// start is the contents of a file START.
type start struct {
	disk   string // ID of the data folder
	starts uint64 // how often the node was started on it
}

func (s start) text() []byte {
	line := fmt.Appendf(nil, "%d %s %d", startVersion, s.disk, s.starts)
	return fmt.Appendf(line, " %08x\n", crc32.Checksum(line, castagnoli))
}

// parseStart reads a START file.
func parseStart(b []byte) (s start, err error) {
	version := 0
	_, err = fmt.Sscan(string(b), &version, &s.disk, &s.starts)
	if newer := format.DataFolder.Check(version); newer != nil {
		return s, newer
	}
	if err != nil || !bytes.Equal(b, s.text()) {
		return s, fmt.Errorf("%q is corrupt; %w", b, errPart)
	}
	return s, nil
}

// readStart reads the file START of a part.
func (d *Dir) readStart(name string) (start, error) {
	file := filepath.Join(d.path, name, startFile)
	b, err := safefile.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return start{}, fmt.Errorf("%s is missing, so %s is not the directory that was there: %w", file, name, errPart)
	}
	if err != nil {
		return start{}, err
	}

	s, err := parseStart(b)
	if err != nil {
		return s, fmt.Errorf("%s: %w", file, err)
	}
	return s, nil
}

// strayParts are parts that exist without a node.json.
func (d *Dir) strayParts() (list []string) {
	for _, name := range append([]string{encryptionKeyFile}, folders...) {
		file := filepath.Join(d.path, name)
		if slices.Contains(folders, name) {
			file = filepath.Join(file, startFile)
		}
		if _, err := os.Lstat(file); !errors.Is(err, os.ErrNotExist) {
			list = append(list, name)
		}
	}
	return list
}

// makeParts creates the parts at a first start, or continues where an interrupted first start stopped.
func (d *Dir) makeParts() error {
	if raftlog.Exists(d.Raft()) { // node.json and the parts are written before the log
		return fmt.Errorf("%s: %w: it says that the first start never finished, but there is a Raft log",
			filepath.Join(d.path, NodeFile), errNodeFile)
	}

	for _, name := range folders {
		folder := filepath.Join(d.path, name)
		if err := errors.Join(safefile.MkdirAll(folder, 0o700), os.Chmod(folder, 0o700)); err != nil {
			return err
		}
		if _, err := os.Lstat(filepath.Join(folder, startFile)); err == nil {
			continue // an earlier attempt created it; if it belongs to another node, checkParts says so
		}

		if name == RaftFolder {
			if err := raftlog.Create(folder); err != nil {
				return err
			}
		}

		// START is written last, so that it shows the part to be complete.
		if err := d.writeStart(name, 0); err != nil {
			return err
		}
	}

	return d.addParts(folders...)
}

// addParts notes in node.json that parts were created.
func (d *Dir) addParts(names ...string) error {
	next := d.info
	next.Parts = slices.Compact(slices.Sorted(slices.Values(slices.Concat(d.info.Parts, names))))
	if slices.Equal(next.Parts, d.info.Parts) {
		return nil
	}
	if err := writeNode(filepath.Join(d.path, NodeFile), next); err != nil {
		return err
	}
	d.info = next
	return nil
}

// checkParts makes sure that every part exists, belongs to this folder, and is as old as the others. It returns how
// often the node was started.
func (d *Dir) checkParts() (uint64, error) {
	for _, name := range d.info.Parts {
		if _, err := os.Lstat(filepath.Join(d.path, name)); err != nil {
			return 0, fmt.Errorf("%s is missing from %s: %w", name, d.path, errPart)
		}
	}

	var counts []uint64
	for _, name := range folders {
		s, err := d.readStart(name)
		if err != nil {
			return 0, err
		}
		if s.disk != d.info.Disk {
			return 0, fmt.Errorf("%s belongs to another data directory (%s, this one is %s): %w", name, s.disk,
				d.info.Disk, errPart)
		}
		counts = append(counts, s.starts)
	}

	// A crash in countStart leaves the first folder one start ahead.
	if first, second := counts[0], counts[1]; first != second && first != second+1 {
		return 0, fmt.Errorf("%s was last used at start number %d of this node, but %s at number %d: one of them is an "+
			"older copy: %w", folders[0], first, folders[1], second, errPart)
	}
	return counts[1], nil
}

// countStart counts this start, durably. Other nodes remember the number, so they notice an older copy of the folder.
func (d *Dir) countStart(before uint64) error {
	d.starts = before + 1
	for _, name := range folders {
		if err := d.writeStart(name, d.starts); err != nil {
			return err
		}
	}
	return nil
}

// writeStart replaces the file START of a part. A full disk has no room for a second file, and must not keep the node
// from starting: then the old line is overwritten. It lies in one sector, which a disk writes whole or not at all.
func (d *Dir) writeStart(name string, starts uint64) error {
	return failpoint.Step("part.write", func() error {
		file := filepath.Join(d.path, name, startFile)
		text := start{d.info.Disk, starts}.text()
		err := durable.ReplaceFile(file, text)
		if durable.IsDiskFull(err) {
			safefile.Remove(file + ".tmp")
			err = overwrite(file, text)
		}
		return err
	})
}

// overwrite overwrites an existing file. b is at least as long as its contents.
func overwrite(name string, b []byte) error {
	f, err := safefile.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Sync(), f.Close())
}

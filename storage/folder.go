package storage

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// segmentsDir, in the log's folder, has one folder per segment.
const segmentsDir = "segments"

// folder names the folder of a segment. That is the segment's name, with a suffix such as _1 if a folder of that name
// was still there, for example a damaged one.
type folder struct {
	plan.ID
	copy uint64
}

func (f folder) base() string {
	if f.copy == 0 {
		return f.String()
	}
	return fmt.Sprintf("%s_%d", f.ID, f.copy)
}

func (f folder) path(root string) string { return filepath.Join(root, segmentsDir, f.base()) }

// parseFolder is the inverse of base. ok is false for any other name.
func parseFolder(name string) (d folder, ok bool) {
	id, suffix, _ := strings.Cut(name, "_")
	_, _ = fmt.Sscanf(id, "%d-%d.%d", &d.First, &d.Last, &d.Generation)
	d.copy, _ = strconv.ParseUint(suffix, 10, 64)
	return d, d.base() == name && d.First > 0 && d.First <= d.Last
}

// freeFolder returns an unused folder for a segment. The caller holds Log.space until the folder exists.
func (l *Log) freeFolder(id plan.ID) folder {
	for d := (folder{ID: id}); ; d.copy++ {
		// On a full disk, the active segment has a name but no folder yet. Deleting it would delete the other segment.
		named := slices.ContainsFunc(l.set.segments(), func(s *segment) bool { return s.folder == d })
		if _, err := os.Lstat(d.path(l.options.Dir)); err != nil && !named {
			return d
		}
	}
}

// readSummary reads the file SEALED of a segment.
func readSummary(dir string, id plan.ID, keys *keyring.Ring) (*Summary, error) {
	text, err := os.ReadFile(filepath.Join(dir, summaryFile))
	if err != nil {
		return nil, err
	}
	summary, err := openSummary(text, keys)
	if err == nil && summary.ID != id {
		err = fmt.Errorf("%w: it describes segment %s", errSummary, summary.ID)
	}
	return summary, err
}

// remove deletes a segment's folder. It deletes SEALED first, so that a partly deleted segment does not count as
// sealed.
func remove(dir string) error {
	err := failpoint.Step("segment.unseal", func() error {
		return cmp.Or(os.Remove(filepath.Join(dir, summaryFile)), durable.SyncDir(dir))
	})
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}

	return failpoint.Step("segment.delete", func() error {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		return durable.SyncDir(filepath.Dir(dir))
	})
}

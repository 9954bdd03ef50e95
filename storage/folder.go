package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Names in the log's folder.
const (
	segmentsDir   = "segments"   // one folder per segment
	quarantineDir = "quarantine" // segments with a damaged file SEALED
)

// segmentID identifies a segment. first and last are the numbers of the segments that it was merged from; they are
// equal if it was not merged. generation counts how often a segment with these numbers was rewritten.
type segmentID struct {
	first, last uint64
	generation  uint64
}

// String returns the name of the segment's folder, such as 0000000003-0000000006, or 0000000003-0000000006.1 after it
// was rewritten.
func (id segmentID) String() string {
	name := fmt.Sprintf("%010d-%010d", id.first, id.last)
	if id.generation > 0 {
		name += fmt.Sprintf(".%d", id.generation)
	}
	return name
}

// parseSegmentID is the inverse of String. ok is false for any other name.
func parseSegmentID(name string) (id segmentID, ok bool) {
	numbers, generation, again := strings.Cut(name, ".")
	_, err := fmt.Sscanf(numbers, "%d-%d", &id.first, &id.last)
	if err == nil && again {
		id.generation, err = strconv.ParseUint(generation, 10, 64)
	}
	return id, err == nil && id.String() == name && id.first > 0 && id.first <= id.last
}

// found is the result of scan.
type found struct {
	sealed   []*segment // in order, without overlap
	unsealed []string   // folders to delete: those without SEALED, and those covered by a merged segment
	damaged  []string   // folders with a damaged SEALED
}

// scan reads all manifests. It changes nothing.
func scan(dir string) (f found, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return f, err
	}
	for _, e := range entries {
		id, ok := parseSegmentID(e.Name())
		if !ok || !e.IsDir() {
			return f, fmt.Errorf("%s is not a segment; take it away", filepath.Join(dir, e.Name()))
		}
		folder := filepath.Join(dir, e.Name())
		text, err := os.ReadFile(filepath.Join(folder, manifestFile))
		switch {
		case errors.Is(err, os.ErrNotExist):
			f.unsealed = append(f.unsealed, folder)
			continue
		case err != nil:
			return f, err
		}
		m, err := parseManifest(text)
		switch {
		case errors.Is(err, ErrNewer):
			return f, fmt.Errorf("%s: %w", folder, err)
		case err != nil || m.First != id.first || m.Last != id.last:
			f.damaged = append(f.damaged, folder)
			continue
		}
		f.sealed = append(f.sealed, newSealed(folder, id, m))
	}
	return f, f.resolve()
}

// resolve sorts the sealed segments, and removes those that are covered by a merged one.
func (f *found) resolve() error {
	numbers := make([]plan.Numbers, len(f.sealed))
	for i, s := range f.sealed {
		numbers[i] = plan.Numbers{First: s.first, Last: s.last, Generation: s.generation}
	}
	keep, covered, err := plan.Resolve(numbers)
	if err != nil {
		return err
	}
	for _, i := range covered {
		f.unsealed = append(f.unsealed, f.sealed[i].dir)
	}
	kept := make([]*segment, 0, len(keep))
	for _, i := range keep {
		kept = append(kept, f.sealed[i])
	}
	f.sealed = kept
	return nil
}

// remove deletes a segment's folder. It deletes SEALED first, so that a partly deleted segment does not count as
// sealed.
func remove(folder string) error {
	if err := unseal(folder); err != nil {
		return err
	}
	return failpoint.Step("segment.delete", func() error {
		if err := os.RemoveAll(folder); err != nil {
			return err
		}
		return durable.SyncDir(filepath.Dir(folder))
	})
}

// unseal deletes SEALED, so that the next start deletes the folder.
func unseal(folder string) error {
	return failpoint.Step("segment.unseal", func() error {
		if err := os.Remove(filepath.Join(folder, manifestFile)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		return durable.SyncDir(folder)
	})
}

// quarantine moves a damaged segment to another folder. It deletes nothing, because this may be the only copy.
func quarantine(root, folder string) (to string, err error) {
	away := filepath.Join(root, quarantineDir)
	if err := os.MkdirAll(away, 0o700); err != nil {
		return "", err
	}
	to = filepath.Join(away, filepath.Base(folder))
	for n := 1; ; n++ {
		if _, err := os.Lstat(to); errors.Is(err, os.ErrNotExist) {
			break
		}
		to = fmt.Sprintf("%s.%d", strings.TrimSuffix(to, fmt.Sprintf(".%d", n-1)), n)
	}
	if err := os.Rename(folder, to); err != nil {
		return "", err
	}
	return to, errors.Join(durable.SyncDir(away), durable.SyncDir(filepath.Dir(folder)))
}

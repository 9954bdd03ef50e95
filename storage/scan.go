package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// scanResult sorts the folders of a log into those that make up the log, and the others.
type scanResult struct {
	manifest
	manifestErr error           // why the MANIFEST was not used
	sealed      []*segment      // the log: in order, without overlap
	unsealed    []SegmentStatus // folders after the log that were never sealed; the raft log has their records
	strays      []SegmentStatus // all other folders
}

// scan reads the MANIFEST and all files SEALED of a log. It changes nothing.
func scan(root string, keys *keyring.Ring) (*scanResult, error) {
	return scanKeeping(root, keys, func(*Summary) {})
}

// dropExtents saves memory in a scan that only needs the head.
func dropExtents(summary *Summary) { summary.Extents = Extents{} }

// scanKeeping is like scan, but passes each summary to keep before it reads the next one. keep can move or drop the
// extents, so that those of all segments are never on the heap together.
func scanKeeping(root string, keys *keyring.Ring, keep func(*Summary)) (*scanResult, error) {
	// A missing or damaged MANIFEST is no error, because the files SEALED are enough to rebuild it.
	found := new(scanResult)
	found.manifest, found.manifestErr = readManifest(root)
	if err := found.manifestErr; err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, errManifest) {
		return nil, fmt.Errorf("%s: %w", root, err)
	}

	all, err := found.list(root)
	if err != nil {
		return nil, err
	}

	var sealed []*segment
	var folders []plan.Folder
	for _, s := range all {
		summary, err := readSummary(s.dir, s.ID, keys)
		listed := slices.Contains(found.folders, s.folder)
		switch {
		case err == nil:
			keep(summary)
			s.summary.Store(summary)
			sealed = append(sealed, s)
			folders = append(folders, plan.Folder{ID: s.ID, Listed: listed})
		case !errors.Is(err, os.ErrNotExist) && !errors.Is(err, errSummary):
			// This is no damage, but for example a missing key or a newer format.
			return nil, fmt.Errorf("%s: %w", s.dir, err)
		case errors.Is(err, errSummary):
			found.strays = append(found.strays, s.strayStatus(err))
		case found.manifestErr == nil && s.Last > found.last():
			// The start deletes unsealed folders, so only an intact MANIFEST can show that a folder was never sealed. Any other
			// folder without SEALED may have the only copy of its records.
			found.unsealed = append(found.unsealed, s.strayStatus(nil))
		default:
			found.strays = append(found.strays, s.strayStatus(nil))
		}
	}

	// After a crash, the disk may have both the inputs and the output of a merge. The folders that lose become strays:
	// they are reported, but are no part of the log.
	for _, i := range plan.Resolve(folders, len(found.folders)) {
		found.sealed = append(found.sealed, sealed[i])
		sealed[i] = nil
	}

	for _, s := range sealed {
		if s != nil {
			found.strays = append(found.strays, s.strayStatus(nil))
		}
	}
	return found, nil
}

// last returns the number of the last listed segment, or 0.
func (m *manifest) last() uint64 {
	if len(m.folders) == 0 {
		return 0
	}
	return m.folders[len(m.folders)-1].Last
}

// list returns the folders of segments, including received ones that the last edit has listed, but not moved yet.
func (m *manifest) list(root string) (all []*segment, err error) {
	dir := filepath.Join(root, segmentsDir)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}

	seen := map[folder]bool{}
	for _, e := range entries {
		d, ok := parseFolder(e.Name())
		if !ok || !e.IsDir() {
			return nil, fmt.Errorf("%s is not a segment; move it out of the data directory", filepath.Join(dir, e.Name()))
		}
		all = append(all, newSegment(d.path(root), d))
		seen[d] = true
	}

	// An edit writes the MANIFEST before it moves received segments, and a crash may have come in between.
	for _, d := range m.folders {
		for _, from := range []string{installDir, repairDir} {
			dir := filepath.Join(root, from, d.String())
			if _, err := os.Lstat(filepath.Join(dir, summaryFile)); err == nil && !seen[d] {
				all = append(all, newSegment(dir, d))
				seen[d] = true
			}
		}
	}

	return all, nil
}

// strayStatus describes a folder that is not part of the log.
func (s *segment) strayStatus(damage error) SegmentStatus {
	st := SegmentStatus{Name: s.name(), Dir: s.dir, State: StateUnsealed, First: s.First, Last: s.Last,
		Key: s.cipher().Key()}
	if damage != nil {
		st.State, st.Error = StateCorrupt, damage.Error()
	}
	return st
}

package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/keyring"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// found is the result of scan.
type found struct {
	manifest
	manifestErr error           // why the MANIFEST was not used
	sealed      []*segment      // the log: in order, without overlap
	unsealed    []SegmentStatus // folders after the log that were never sealed; the raft log has their records
	strays      []SegmentStatus // all other folders
}

// scan reads the MANIFEST and all files SEALED of a log. It changes nothing.
func scan(root string, keys *keyring.Ring) (*found, error) {
	return scanKeeping(root, keys, func(*Summary) {})
}

// dropExtents is for a scan that only needs the head.
func dropExtents(m *Summary) { m.Extents = Extents{} }

// scanKeeping is scan. It passes each summary to keep before it reads the next one.
func scanKeeping(root string, keys *keyring.Ring, keep func(*Summary)) (*found, error) {
	f := new(found)
	f.manifest, f.manifestErr = readManifest(root)
	if err := f.manifestErr; err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, errManifest) {
		return nil, fmt.Errorf("%s: %w", root, err)
	}

	all, err := f.list(root)
	if err != nil {
		return nil, err
	}

	var sealed []*segment
	var folders []plan.Folder
	for _, s := range all {
		m, err := readSummary(s.dir, s.ID, keys)
		listed := slices.Contains(f.folders, s.folder)
		switch {
		case err == nil:
			keep(m)
			s.summary.Store(m)
			sealed = append(sealed, s)
			folders = append(folders, plan.Folder{ID: s.ID, Listed: listed})
		case !errors.Is(err, os.ErrNotExist) && !errors.Is(err, errSummary):
			return nil, fmt.Errorf("%s: %w", s.dir, err)
		case errors.Is(err, errSummary):
			f.strays = append(f.strays, s.strayStatus(err))
		case f.manifestErr == nil && s.Last > f.last():
			f.unsealed = append(f.unsealed, s.strayStatus(nil))
		default:
			f.strays = append(f.strays, s.strayStatus(nil))
		}
	}

	for _, i := range plan.Resolve(folders, len(f.folders)) {
		f.sealed, sealed[i] = append(f.sealed, sealed[i]), nil
	}

	for _, s := range sealed {
		if s != nil {
			f.strays = append(f.strays, s.strayStatus(nil))
		}
	}
	return f, nil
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
			return nil, fmt.Errorf("%s is not a segment; take it away", filepath.Join(dir, e.Name()))
		}
		all = append(all, newSegment(d.path(root), d))
		seen[d] = true
	}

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

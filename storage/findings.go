package storage

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// The file SCRUB records when each sealed segment was last checked, and the damage that was found. It is a separate
// file because sealed segments never change. Segments that are not in it count as checked when they were sealed.
//
//	+---------+--------------------------------------------------------+----------+
//	| version | msgpack array: [name, checked (unix ms), damage, held] | CRC-32C  |
//	| 0x01    | for each segment                                       | 4 B, BE  |
//	+---------+--------------------------------------------------------+----------+
const (
	scrubFile      = "SCRUB"
	damageBytesMax = 1024
)

var scrubFormat = checksummed{format.DataFolder, errors.New("the file SCRUB is corrupt")}

type scrubRow struct {
	segment string
	finding
}

type scrubRows []scrubRow

func (rows *scrubRows) fields(f *codec.Fields) {
	codec.Structs(f, (*[]scrubRow)(rows), math.MaxUint16, func(r *scrubRow, f *codec.Fields) {
		codec.Str(f, &r.segment, nameBytesMax)
		f.Time(&r.checked)
		f.Text(&r.damage, damageBytesMax)
		f.Bool(&r.held)
	})
}

// save writes the file. It does not fsync it: if the file is lost, the segments are only checked again.
func (sc *Scrubber) save() {
	name := filepath.Join(sc.log.options.Dir, scrubFile)
	sc.saving.Lock()
	defer sc.saving.Unlock()

	var rows scrubRows
	for _, s := range sealedOf(sc.log.set.segments()) {
		rows = append(rows, scrubRow{s.base(), sc.finding(s)})
	}

	err := os.WriteFile(name+".tmp", scrubFormat.append(nil, format.First, rows.fields), 0o600)
	if err == nil {
		err = os.Rename(name+".tmp", name)
	}
	if err != nil {
		sc.log.options.Logger.Warn(
			"the times of segment checks cannot be saved, so a restart may repeat some checks; check the disk", "error", err)
	}
}

// checkScrubVersion fails if the file is newer than this program. Any other fault only costs a check of the segments.
func checkScrubVersion(root string) error {
	name := filepath.Join(root, scrubFile)
	text, _ := os.ReadFile(name)
	if _, err := parseFindings(text); errors.Is(err, ErrNewer) {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// load loads the results of earlier checks for the existing segments. A missing or damaged file does not stop the
// start: the segments then count as checked when they were sealed.
func (sc *Scrubber) load(sealed []*segment) {
	text, err := os.ReadFile(filepath.Join(sc.log.options.Dir, scrubFile))
	var known map[string]finding
	if err == nil {
		known, err = parseFindings(text)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		sc.log.options.Logger.Warn("the times of segment checks are unknown: segments count as checked when they were "+
			"sealed; no action is needed",
			"error", err)
	}

	now := time.Now()
	for _, s := range sealed {
		f, ok := known[s.base()]
		if !ok {
			f.checked = s.sealedAt()
		}
		if f.checked.After(now) { // a clock was wrong; the next check must not wait for that time
			f.checked = now
		}

		// The time of the next check of a damaged segment is not saved, so its back-off starts over.
		if f.damage != "" {
			f.postpone()
		}

		sc.note(s, func(now *finding) { *now = f })
		if f.damage != "" {
			sc.log.Repairer.wake()
			sc.log.options.Logger.Error("a segment was previously found to be corrupt: reads of its corrupt records fail",
				"segment", s.name(), "dir", s.dir, "error", f.damage, "do", sc.advice(f.held))
		}
	}
}

// sealedAt returns when the segment was sealed. It was checked then.
func (s *segment) sealedAt() time.Time {
	info, err := os.Stat(filepath.Join(s.dir, summaryFile))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// parseFindings reads and checks the file.
func parseFindings(b []byte) (map[string]finding, error) {
	var rows scrubRows
	if err := scrubFormat.parse(b, rows.fields); err != nil {
		return nil, err
	}
	known := map[string]finding{}
	for _, r := range rows {
		known[r.segment] = r.finding
	}
	return known, nil
}

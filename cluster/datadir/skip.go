package datadir

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// An entry that no node can apply stops all nodes, and does so again at each start. The file skip.json lists the
// entries that a node skips. An operator writes it on every node while the node is stopped
// (docs/runbooks/bad-entry.md). The log itself does not change. An entry is identified by index, term and checksum, so
// another entry that takes its place is applied.
const (
	skipFile    = "skip.json"
	skipVersion = 1
	skipsMax    = 1_000
)

// SkippedEntries are the entries that a node skips.
type SkippedEntries struct {
	Version int            `json:"version"`
	Entries []SkippedEntry `json:"entries"`
}

// SkippedEntry identifies one skipped entry, and says who skipped it and when.
type SkippedEntry struct {
	Index  uint64    `json:"index"`
	Term   uint64    `json:"term"`
	SHA256 string    `json:"sha256"`
	At     time.Time `json:"at"`
	By     string    `json:"by"`
}

// SkippedEntries reads skip.json.
func (d *Dir) SkippedEntries() (s SkippedEntries, err error) {
	name := filepath.Join(d.path, skipFile)
	text, err := safefile.ReadFile(name)
	if errors.Is(err, os.ErrNotExist) {
		return SkippedEntries{Version: skipVersion}, nil
	}
	if newer := checkVersion(name, text); newer != nil {
		return s, newer
	}
	if err == nil {
		err = json.Unmarshal(text, &s)
	}

	switch {
	case err != nil:
		return s, fmt.Errorf("%s: %w; correct or remove it, as on the other nodes", name, err)
	case s.Version != skipVersion || len(s.Entries) > skipsMax:
		return s, fmt.Errorf("%s: format version %d with %d entries, this program knows %d with up to %d; use the program "+
			"that wrote it", name, s.Version, len(s.Entries), skipVersion, skipsMax)
	}
	return s, nil
}

// Contains says whether an entry is skipped.
func (s *SkippedEntries) Contains(l *raft.Log) bool {
	if len(s.Entries) == 0 {
		return false
	}
	sum := sha256.Sum256(l.Data)
	return slices.ContainsFunc(s.Entries, func(e SkippedEntry) bool {
		return e.Index == l.Index && e.Term == l.Term && e.SHA256 == hex.EncodeToString(sum[:])
	})
}

// Skip adds an entry to skip.json.
func (d *Dir) Skip(s SkippedEntries, e SkippedEntry) error {
	if len(s.Entries) == skipsMax {
		return fmt.Errorf("%s has %d entries, which is the limit", skipFile, skipsMax)
	}
	s.Entries = append(s.Entries, e)
	text, err := json.MarshalIndent(&s, "", "  ")
	if err != nil {
		return err
	}
	return durable.ReplaceFile(filepath.Join(d.path, skipFile), append(text, '\n'))
}

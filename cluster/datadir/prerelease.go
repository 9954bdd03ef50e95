package datadir

import (
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// CheckFirstVersion calls checkContents if a directory has format version 1, which builds before 0.1.0 used for other
// layouts, too. It returns format.ErrPrerelease if node.json itself is of such a build. It takes no lock.
func CheckFirstVersion(path string, checkContents func(*SkippedEntries) error) error {
	d := &Dir{path: path}
	if err := d.LoadNode(); err != nil || d.info.Version > int(format.DataFolder.At(format.First)) {
		return err
	}

	// Every release writes the list of parts and the files START before the Raft log.
	if len(d.info.Parts) == 0 && len(d.strayParts()) == 0 && raftlog.Exists(d.Raft()) {
		return format.ErrPrerelease
	}

	skipped, err := d.SkippedEntries()
	if err != nil {
		return err
	}
	return checkContents(&skipped)
}

package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/pagecache"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// temporarySuffix is appended to the name of a file until the file is complete.
const temporarySuffix = ".tmp"

// ErrExists means that a file exists and must not be replaced.
var ErrExists = errors.New("the file exists; choose another name, or use --force to replace it")

// WriteBackup writes a file atomically: name refers either to the complete and verified file, or to the previous file.
// fill writes the content to a temporary file (mode 0600), which is fsynced, read back from disk by verify, and
// renamed; then the folder is fsynced. After an error the temporary file is deleted. After a crash it may remain, and
// the next backup with the same name replaces it.
func WriteBackup(name string, replace bool, fill func(io.Writer) error, verify func(io.Reader) error) error {
	if _, err := os.Lstat(name); err == nil && !replace {
		return fmt.Errorf("%s: %w", name, ErrExists)
	}

	temporary := name + temporarySuffix
	steps := failpoint.Sequence{Err: writeBackupFile(temporary, fill)}
	steps.Step("snapshot.prove", func() error {
		f, err := safefile.Open(temporary)
		if err != nil {
			return err
		}
		return errors.Join(verify(f), f.Close())
	})

	steps.Step("snapshot.rename", func() error { return safefile.Rename(temporary, name) })
	steps.Step("snapshot.syncdir", func() error { return durable.SyncDir(filepath.Dir(name)) })
	if steps.Err != nil {
		_ = safefile.Remove(temporary)
		return fmt.Errorf("write %s: %w", name, steps.Err)
	}
	return nil
}

// writeBackupFile fills a new file and fsyncs it.
func writeBackupFile(name string, fill func(io.Writer) error) error {
	var f *os.File
	var steps failpoint.Sequence
	steps.Step("snapshot.create", func() (err error) {
		// A crash may have left the file behind.
		if err := safefile.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		f, err = safefile.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
		return err
	})
	if f == nil {
		return steps.Err
	}

	steps.Step("snapshot.write", func() error { return fill(f) })
	steps.Step("snapshot.sync", f.Sync)
	if steps.Err == nil {
		// Drop the file from the page cache, so that the verification reads the disk.
		steps.Err = pagecache.Forget(f)
	}
	return errors.Join(steps.Err, f.Close())
}

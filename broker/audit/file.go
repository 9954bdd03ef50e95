package audit

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// file is the audit file. After an error the next line opens it again.
type file struct {
	name     string
	bytesMax int64     // the size at which the file is rotated; 0 means never
	writer   io.Writer // if set, lines go here instead of into a file
	sync     bool      // each write is durable

	f    *os.File
	size int64
}

// write appends a line. If the write fails, it removes the part that was written and closes the file.
func (f *file) write(line []byte) error {
	if f.writer != nil {
		_, err := f.writer.Write(line)
		return err
	}
	if err := f.open(int64(len(line))); err != nil {
		return err
	}

	n, err := f.f.Write(line)
	f.size += int64(n)
	if err == nil && f.sync {
		err = f.f.Sync()
	}

	if err != nil {
		if n > 0 { // the disk is full: half a line would corrupt the next one
			err = errors.Join(err, f.f.Truncate(f.size-int64(n)))
		}
		return errors.Join(err, f.close())
	}
	return nil
}

// open opens the file if necessary, and rotates it if more bytes would exceed the limit.
func (f *file) open(more int64) (err error) {
	if f.f != nil && f.bytesMax > 0 && f.size > 0 && f.size+more > f.bytesMax {
		if err := errors.Join(f.close(), safefile.Rename(f.name, f.name+".1")); err != nil {
			return fmt.Errorf("rotate: %w", err)
		}
	}

	if f.f != nil {
		return nil
	}
	if f.f, err = safefile.OpenFile(f.name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600); err != nil {
		return err
	}

	info, err := f.f.Stat()
	if err != nil {
		return errors.Join(err, f.close())
	}

	f.size = info.Size()
	return nil
}

func (f *file) close() error {
	if f.f == nil {
		return nil
	}
	err := f.f.Close()
	f.f = nil
	return err
}

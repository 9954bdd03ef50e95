package pagecache

import (
	"io"
	"iter"
	"os"
)

// loadStep is how much Load reads at a time. It is the usual size of a huge page.
const loadStep = 2 << 20

// Load reads a file from its start to its end into the page cache. It yields the number of bytes after each step of at
// most 2 MiB, so the caller can pause or stop. An error ends the sequence.
func Load(path string) iter.Seq2[int, error] {
	return func(yield func(int, error) bool) {
		f, err := os.Open(path)
		if err != nil {
			yield(0, err)
			return
		}
		defer f.Close()

		info, err := f.Stat()
		if err != nil {
			yield(0, err)
			return
		}

		for at := int64(0); at < info.Size(); at += loadStep {
			size := min(loadStep, info.Size()-at)
			err := loadRange(f, at, size)
			more := yield(int(size), err)
			if !more || err != nil {
				return
			}
		}
	}
}

// loadRange reads a part of a file into the page cache.
func loadRange(f *os.File, at, size int64) error {
	if err := populate(f, at, size); err == nil {
		return nil
	}

	// A plain read works on every system, and says what is wrong if the disk has failed.
	_, err := io.Copy(io.Discard, io.NewSectionReader(f, at, size))
	return err
}

package client

import (
	"fmt"
	"io"
	"os"

	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// inputFile is a file that is read many times. A pipe, such as the shell's <(COMMAND), yields its content only once, so
// that content is kept.
type inputFile struct {
	pipe os.FileInfo // nil unless text is from a pipe
	text []byte
}

func (f *inputFile) read(name string, bytesMax int) ([]byte, error) {
	if f.pipe != nil {
		// A name such as /dev/fd/3 may be closed by now, or lead to another pipe.
		info, err := os.Stat(name)
		if err != nil || os.SameFile(info, f.pipe) {
			return f.text, nil
		}
	}

	file, err := safefile.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(file, int64(bytesMax)+1))
	if err != nil {
		return nil, err
	}
	if len(text) > bytesMax {
		return nil, fmt.Errorf("%s has more than %d bytes, which is the limit; check that it is the right file", name,
			bytesMax)
	}

	*f = inputFile{}
	if !info.Mode().IsRegular() && len(text) > 0 {
		*f = inputFile{pipe: info, text: text}
	}
	return text, nil
}

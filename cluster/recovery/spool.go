package recovery

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// ErrScratch means that the temporary file of TopicSource.Read has failed, for example because its disk is full.
var ErrScratch = errors.New("set --scratch to a writable directory with more free space")

// spool holds values until the end of their object proves that they are authentic. Its file has no name, and its key is
// only in memory, so nothing readable remains however the process ends.
type spool struct {
	file   *os.File
	named  bool // This system cannot remove an open file.
	cipher *keyring.Cipher

	sizes []int // of the encrypted values
	end   int64
	buf   []byte
}

func openSpool(dir string) (*spool, error) {
	key := make([]byte, keyring.KeyBytes)
	rand.Read(key)

	var ring keyring.Ring
	if _, err := ring.Set(base64.StdEncoding.AppendEncode(nil, key)); err != nil {
		return nil, err
	}

	file, err := os.CreateTemp(dir, "waxwing-restore-")
	if err != nil {
		return nil, scratchError(err)
	}

	err = os.Remove(file.Name())
	return &spool{file: file, named: err != nil, cipher: ring.NewCipher()}, nil
}

func scratchError(err error) error { return fmt.Errorf("temporary file: %w; %w", err, ErrScratch) }

func (s *spool) write(value []byte) error {
	s.buf = s.cipher.Seal(s.buf[:0], value, nil)
	if _, err := s.file.WriteAt(s.buf, s.end); err != nil {
		return scratchError(err)
	}

	s.sizes = append(s.sizes, len(s.buf))
	s.end += int64(len(s.buf))
	return nil
}

// drain passes the values to visit, in order, and empties the spool. Each is valid only during the call.
func (s *spool) drain(visit func(value []byte) error) error {
	var at int64
	for _, size := range s.sizes {
		s.buf = slices.Grow(s.buf[:0], size)[:size]
		if _, err := s.file.ReadAt(s.buf, at); err != nil {
			return scratchError(err)
		}

		value, err := s.cipher.Open(s.buf[:0], s.buf, nil)
		if err != nil {
			return scratchError(err)
		}

		if err := visit(value); err != nil {
			return err
		}
		at += int64(size)
	}

	s.sizes = s.sizes[:0]
	s.end = 0
	return nil
}

// close frees the disk space. It ignores errors, because nobody needs the content any more.
func (s *spool) close() {
	_ = s.file.Close()
	if s.named {
		_ = os.Remove(s.file.Name())
	}
}

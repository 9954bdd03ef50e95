package batch

import (
	"errors"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/guard"
)

// ScanLenient is Scan for a blob from the client port. A plain one may have the forms of codec.AppendCanonical, an
// empty list of headers, and nil as its event time. It returns the blob in the one encoding that is stored: the same
// memory, unless it had to be rewritten.
func ScanLenient(blob []byte, lim Limits) (stored []byte, _ Info, _ error) {
	info, err := Scan(blob, lim)
	if _, malformed := errors.AsType[*FormatError](err); !malformed || IsCompressed(blob) || guard.Panicked(err) {
		return blob, info, err
	}

	stored = make([]byte, 0, len(blob))
	unreadable := guardRecords(func() (err error) {
		for rest := blob; len(rest) > 0; {
			start := len(stored)
			stored, rest, err = codec.AppendCanonical(stored, rest)
			if err != nil {
				return err
			}
			stored = stored[:start+len(withoutEmptyFields(stored[start:]))]
		}
		return nil
	})
	if unreadable != nil {
		return blob, info, err
	}

	info, err = Scan(stored, lim)
	return stored, info, err
}

// withoutEmptyFields changes one value in place, if it is a record.
func withoutEmptyFields(record []byte) []byte {
	const emptyArray, null = 0x90, 0xc0
	c := codec.NewCursor(record)
	timed := beginRecord(&c)
	binOrNil(&c)
	if c.More() && record[c.Off()] == emptyArray {
		record[c.Off()] = null
	}

	for range fields - 1 {
		c.Skip()
	}

	if timed && c.Nil() {
		record[0] = emptyArray | fields
		return record[:len(record)-1]
	}
	return record
}

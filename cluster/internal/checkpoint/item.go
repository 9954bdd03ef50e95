package checkpoint

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Item lists the fields of one item of a checkpoint, for writing and for reading.
type Item = func(*codec.Fields)

// Read reads an item, which must have exactly these fields. If it returns false, c holds the error. Its callers then
// return nil, and state.Restore reports that error.
func Read(c *codec.Cursor, it Item) bool {
	codec.ReadFields(c, func(f *codec.Fields) { f.Exact(it) })
	return c.Err() == nil
}

// TagOf returns the first field of the next item, without moving the caller's cursor.
func TagOf(c codec.Cursor) uint64 {
	c.Array(codec.FieldsMax)
	return c.Uint()
}

// Tag visits the first field of an item in a chunk that has several kinds of items.
func Tag(f *codec.Fields, want uint64) {
	got := want
	codec.Uint(f, &got)
	f.Require(got == want, codec.ErrRange)
}

// Numbers is an item of unsigned integers.
func Numbers(list ...*uint64) Item {
	return func(f *codec.Fields) { f.Uints(list...) }
}

// ErrDamaged is wrapped by every error about a checkpoint that is damaged.
var ErrDamaged = errors.New("the checkpoint (the saved state of topics, groups and producers) is corrupt")

// Errorf returns an error that wraps ErrDamaged.
func Errorf(text string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(text, args...))
}

// CheckCount compares the number of some items with the number that the checkpoint has announced.
func CheckCount(what string, got int, want uint64) error {
	if uint64(got) != want {
		return Errorf("%d %s, should be %d", got, what, want)
	}
	return nil
}

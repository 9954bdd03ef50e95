package archive

import "fmt"

// Unread describes the objects that a search has passed over, because they are damaged, or need another key or root.
// The zero value says that there were none.
type Unread struct {
	Period  // spans all of them; other objects in it may have been read
	Objects int
	cause   error // the error of the newest one
}

// add notes an object that is newer than the others.
func (u *Unread) add(p Period, cause error) {
	if u.Objects == 0 {
		u.Period = p
	}

	u.Last = p.Last
	u.LastMs = p.LastMs
	u.Objects++
	u.cause = cause
}

// Err names the time that could not be read, and wraps the error of its newest object. It is nil if all was read.
func (u *Unread) Err() error {
	if u.Objects == 0 {
		return nil
	}

	return fmt.Errorf("could not read %d of the objects for %v; the last one: %w", u.Objects, u.Period, u.cause)
}

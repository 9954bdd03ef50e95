package format

import (
	"bytes"
	"fmt"
)

// Trial says that this program was built with the tag nextformats.
const Trial = trial > 0

// TrialField is the field that the tag adds to each format.
const TrialField = "added_by_nextformats"

// HasTrialField reports whether a version is the one that the tag adds.
func (f Format) HasTrialField(version uint8) bool { return Trial && version == f.Newest() }

// AppendTrialField appends the field, if the version has it.
func (f Format) AppendTrialField(dst []byte, version uint8) []byte {
	if f.HasTrialField(version) {
		return append(dst, TrialField...)
	}
	return dst
}

// CutTrialField removes the field from the front of b, if the version has it. An error wraps errCorrupt.
func (f Format) CutTrialField(b []byte, version uint8, errCorrupt error) ([]byte, error) {
	if !f.HasTrialField(version) {
		return b, nil
	}
	rest, ok := bytes.CutPrefix(b, []byte(TrialField))
	if !ok {
		return nil, fmt.Errorf("%w: %s format version %d without the field %s", errCorrupt, f.Name, version, TrialField)
	}
	return rest, nil
}

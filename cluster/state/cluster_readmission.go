package state

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Readmission notes that a policy version allows certificates for OIDC tokens that the version before it refused.
// Such a certificate from an earlier version has ended once, and stays ended. Package policy defines the fields.
type Readmission struct {
	Key     string // "" stands for all certificates
	AboveMs int64
	Version uint64 // The machine sets it.
	AtMs    int64  // log time, unix ms; the machine sets it
}

const (
	// readmissionKept outlasts every certificate for an OIDC token, with a day to spare for wrong clocks.
	readmissionKept = 8 * 24 * time.Hour

	// readmissionsMax is several times what one policy can need. Beyond it, all earlier certificates end.
	readmissionsMax = 50_000

	readmissionKeyBytesMax = 64
)

func (r *Readmission) fields(f *codec.Fields) {
	codec.Str(f, &r.Key, readmissionKeyBytesMax)
	codec.UintMax(f, &r.AboveMs, timeMsMax)
	codec.Uint(f, &r.Version)
	codec.UintMax(f, &r.AtMs, timeMsMax)
}

func (r Readmission) compare(other Readmission) int {
	return cmp.Or(strings.Compare(r.Key, other.Key), cmp.Compare(r.AboveMs, other.AboveMs))
}

// Readmissions returns the recent readmissions, sorted by key. The result is read-only.
func (v *View) Readmissions() []Readmission { return v.readmissions }

// SetReadmittingPolicy is SetPolicy for a document that has readmissions. They are stored with the policy in one step,
// because a node that catches up never compiles the versions in between.
type SetReadmittingPolicy struct {
	SetPolicy
	Readmissions []Readmission
}

func (c *SetReadmittingPolicy) fields(f *codec.Fields) {
	c.SetPolicy.fields(f)
	codec.Packed(f, &c.Readmissions, readmissionsMax, (*Readmission).fields)
}

func (m *Machine) onSetReadmittingPolicy(c *SetReadmittingPolicy, e *Effects) Result {
	v := &m.next
	before := v.policy.Version
	r := m.onSetPolicy(&c.SetPolicy, e)
	if v.policy.Version == before {
		return r
	}

	list := slices.Clone(c.Readmissions)
	for i := range list {
		list[i].Version = v.policy.Version
		list[i].AtMs = v.timeMs
	}

	for _, old := range v.readmissions {
		if v.timeMs-old.AtMs <= readmissionKept.Milliseconds() {
			list = append(list, old)
		}
	}

	// The new entries come first, so they replace the old ones.
	slices.SortStableFunc(list, Readmission.compare)
	v.readmissions = slices.CompactFunc(list, func(a, b Readmission) bool { return a.compare(b) == 0 })
	if len(v.readmissions) > readmissionsMax {
		v.readmissions = []Readmission{{Version: v.policy.Version, AtMs: v.timeMs}}
	}
	return r
}

func (v *View) writeReadmissions(w *chunkWriter) {
	addAll(w, chunkReadmissions, slices.Values(v.readmissions), func(r Readmission) itemFields { return r.fields })
}

func (r *restorer) readReadmission(c *codec.Cursor) error {
	var next Readmission
	if !read(c, next.fields) {
		return nil
	}

	v := &r.m.next
	if n := len(v.readmissions); n > 0 && v.readmissions[n-1].compare(next) >= 0 {
		return checkpointError("the readmission of %q is out of order", next.Key)
	}

	v.readmissions = append(v.readmissions, next)
	return nil
}

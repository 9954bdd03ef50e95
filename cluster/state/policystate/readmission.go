package policystate

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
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

func (r *Readmission) Fields(f *codec.Fields) {
	codec.Str(f, &r.Key, readmissionKeyBytesMax)
	codec.UintMax(f, &r.AboveMs, field.TimeMsMax)
	codec.Uint(f, &r.Version)
	codec.UintMax(f, &r.AtMs, field.TimeMsMax)
}

func (r Readmission) compare(other Readmission) int {
	return cmp.Or(strings.Compare(r.Key, other.Key), cmp.Compare(r.AboveMs, other.AboveMs))
}

// Readmissions returns the recent readmissions, sorted by key. The result is read-only.
func (v *PolicyView) Readmissions() []Readmission { return v.readmissions }

// SetReadmittingPolicy is SetPolicy for a document that has readmissions. They are stored with the policy in one step,
// because a node that catches up never compiles the versions in between.
type SetReadmittingPolicy struct {
	SetPolicy
	Readmissions []Readmission
}

func (c *SetReadmittingPolicy) Fields(f *codec.Fields) {
	c.SetPolicy.Fields(f)
	codec.Packed(f, &c.Readmissions, readmissionsMax, (*Readmission).Fields)
}

// SetReadmittingPolicy applies the command.
func (m *Machine) SetReadmittingPolicy(c *SetReadmittingPolicy, e *apply.Effects) apply.Result {
	before := m.policy.Version
	r := m.SetPolicy(&c.SetPolicy, e)
	if m.policy.Version == before {
		return r
	}

	list := slices.Clone(c.Readmissions)
	for i := range list {
		list[i].Version = m.policy.Version
		list[i].AtMs = m.now.TimeMs()
	}

	for _, old := range m.readmissions {
		if m.now.TimeMs()-old.AtMs <= readmissionKept.Milliseconds() {
			list = append(list, old)
		}
	}

	// The new entries come first, so they replace the old ones.
	slices.SortStableFunc(list, Readmission.compare)
	m.readmissions = slices.CompactFunc(list, func(a, b Readmission) bool { return a.compare(b) == 0 })
	if len(m.readmissions) > readmissionsMax {
		m.readmissions = []Readmission{{Version: m.policy.Version, AtMs: m.now.TimeMs()}}
	}
	return r
}

// WriteReadmissions writes the chunks of readmissions.
func (v *PolicyView) WriteReadmissions(w *checkpoint.Writer) {
	checkpoint.AddAll(w, checkpoint.Readmissions, slices.Values(v.readmissions),
		func(r Readmission) checkpoint.Item { return r.Fields })
}

// ReadReadmission reads an item of the chunk of readmissions.
func (m *Machine) ReadReadmission(c *codec.Cursor) error {
	var next Readmission
	if !checkpoint.Read(c, next.Fields) {
		return nil
	}

	if n := len(m.readmissions); n > 0 && m.readmissions[n-1].compare(next) >= 0 {
		return checkpoint.Errorf("the readmission of %q is out of order", next.Key)
	}

	m.readmissions = append(m.readmissions, next)
	return nil
}

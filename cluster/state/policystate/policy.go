package policystate

import (
	"bytes"
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// PolicyDoc is the policy document as bytes; package policy knows what they mean.
type PolicyDoc struct {
	Document []byte // read-only
	Version  uint64 // counts from 1; 0 if no policy was ever set
	By       string // the principal that set it, or a text from the operator's offline tool
	AtMs     int64  // log time, unix ms
}

// PolicyView is the part of a View that has the policy.
type PolicyView struct {
	policy       PolicyDoc
	readmissions []Readmission // never changed in place
}

// Machine applies the commands that change a PolicyView, and restores it from a checkpoint.
type Machine struct {
	*PolicyView
	now    *timeline.Point
	limits *apply.Limits
}

// New returns a machine that changes v, and nothing else.
func New(v *PolicyView, now *timeline.Point, limits *apply.Limits) *Machine {
	return &Machine{v, now, limits}
}

// SetPolicy replaces the policy document if the current version is Expect. With Reset it replaces any version:
// operators use that on a stopped node to regain access.
type SetPolicy struct {
	Expect   uint64
	Reset    bool
	Document []byte
	By       string
}

func (c *SetPolicy) Fields(f *codec.Fields) {
	codec.Uint(f, &c.Expect)
	f.Bool(&c.Reset)
	f.BinInPlace(&c.Document, math.MaxInt32)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// SetPolicy is a compare-and-set. A repeat of the command that made the current version gets the same answer.
func (m *Machine) SetPolicy(c *SetPolicy, e *apply.Effects) apply.Result {
	current := &m.policy
	if len(c.Document) > m.limits.PolicyBytes {
		return apply.Result{Status: apply.StatusLimit, PolicyVersion: current.Version,
			Text: fmt.Sprintf("the policy document has %d bytes; at most %d are allowed", len(c.Document),
				m.limits.PolicyBytes)}
	}

	same := current.Version > 0 && current.By == c.By && bytes.Equal(current.Document, c.Document)
	if same && (c.Reset || current.Version == c.Expect+1) {
		return apply.Result{Status: apply.StatusOK, PolicyVersion: current.Version}
	}

	if !c.Reset && c.Expect != current.Version {
		return apply.Result{Status: apply.StatusConflict, PolicyVersion: current.Version,
			Text: fmt.Sprintf("the policy has version %d, not %d; look at the change and apply again", current.Version,
				c.Expect)}
	}

	// The document points into the entry, whose memory the caller of Apply may reuse.
	*current = PolicyDoc{Document: bytes.Clone(c.Document), Version: current.Version + 1, By: c.By, AtMs: m.now.TimeMs()}
	e.Change |= apply.ChangedPolicy
	return apply.Result{Status: apply.StatusOK, PolicyVersion: current.Version}
}

// Policy is the current policy document; Version 0 means that there is none.
func (v *PolicyView) Policy() PolicyDoc { return v.policy }

func (p *PolicyDoc) item(f *codec.Fields) {
	codec.Uint(f, &p.Version)
	codec.UintMax(f, &p.AtMs, field.TimeMsMax)
	codec.Str(f, &p.By, field.PrincipalBytesMax)
	f.BinInPlace(&p.Document, math.MaxInt32)
}

// WritePolicy writes the chunk of the policy.
func (v *PolicyView) WritePolicy(w *checkpoint.Writer) {
	w.Begin(checkpoint.Policy)
	w.Put(v.policy.item)
}

// ReadPolicy reads the only item of that chunk.
func (m *Machine) ReadPolicy(c *codec.Cursor) error {
	p := &m.policy
	if checkpoint.Read(c, p.item) && len(p.Document) > m.limits.PolicyBytes {
		return checkpoint.Errorf("a policy of %d bytes", len(p.Document))
	}

	p.Document = append([]byte(nil), p.Document...) // The chunk's memory may be reused.
	return nil
}

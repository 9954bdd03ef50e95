package state

import (
	"bytes"
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// PolicyDoc is the policy document as bytes; package policy knows what they mean.
type PolicyDoc struct {
	Document []byte // read-only
	Version  uint64 // counts from 1; 0 if no policy was ever set
	By       string // the principal that set it, or a text from the operator's offline tool
	AtMs     int64  // log time, unix ms
}

// SetPolicy replaces the policy document if the current version is Expect. With Reset it replaces any version:
// operators use that on a stopped node to regain access.
type SetPolicy struct {
	Expect   uint64
	Reset    bool
	Document []byte
	By       string
}

func (c *SetPolicy) fields(f *codec.Fields) {
	codec.Uint(f, &c.Expect)
	f.Bool(&c.Reset)
	f.BinInPlace(&c.Document, math.MaxInt32)
	codec.Str(f, &c.By, principalBytesMax)
}

// onSetPolicy is a compare-and-set. A repeat of the command that made the current version gets the same answer.
func (m *Machine) onSetPolicy(c *SetPolicy, e *Effects) Result {
	current := &m.next.policy
	if len(c.Document) > m.limits.PolicyBytes {
		return Result{Status: StatusLimit, PolicyVersion: current.Version,
			Text: fmt.Sprintf("the policy document has %d bytes; at most %d are allowed", len(c.Document),
				m.limits.PolicyBytes)}
	}

	same := current.Version > 0 && current.By == c.By && bytes.Equal(current.Document, c.Document)
	if same && (c.Reset || current.Version == c.Expect+1) {
		return Result{Status: StatusOK, PolicyVersion: current.Version}
	}

	if !c.Reset && c.Expect != current.Version {
		return Result{Status: StatusConflict, PolicyVersion: current.Version,
			Text: fmt.Sprintf("the policy has version %d, not %d; look at the change and apply again", current.Version,
				c.Expect)}
	}

	// The document points into the entry, whose memory the caller of Apply may reuse.
	*current = PolicyDoc{Document: bytes.Clone(c.Document), Version: current.Version + 1, By: c.By, AtMs: m.next.timeMs}
	e.Change |= ChangedPolicy
	return Result{Status: StatusOK, PolicyVersion: current.Version}
}

// Policy is the current policy document; Version 0 means that there is none.
func (v *View) Policy() PolicyDoc { return v.policy }

func (p *PolicyDoc) item(f *codec.Fields) {
	codec.Uint(f, &p.Version)
	codec.UintMax(f, &p.AtMs, timeMsMax)
	codec.Str(f, &p.By, principalBytesMax)
	f.BinInPlace(&p.Document, math.MaxInt32)
}

func (r *restorer) readPolicy(c *codec.Cursor) error {
	p := &r.m.next.policy
	if read(c, p.item) && len(p.Document) > r.m.limits.PolicyBytes {
		return checkpointError("a policy of %d bytes", len(p.Document))
	}

	p.Document = append([]byte(nil), p.Document...) // The chunk's memory may be reused.
	return nil
}

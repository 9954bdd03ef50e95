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
	Version  uint64 // from 1; 0 = none was ever set
	By       string // principal that set it, or what the operator's tool wrote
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

// onSetPolicy compares and sets. A repeat of the command that made the current version gets the same answer.
func (m *Machine) onSetPolicy(c *SetPolicy, e *Effects) Result {
	now := &m.next.policy
	if len(c.Document) > m.limits.PolicyBytes {
		return Result{Status: StatusLimit, PolicyVersion: now.Version,
			Text: fmt.Sprintf("the policy document has %d bytes; at most %d are allowed", len(c.Document),
				m.limits.PolicyBytes)}
	}

	same := now.Version > 0 && now.By == c.By && bytes.Equal(now.Document, c.Document)
	if same && (c.Reset || now.Version == c.Expect+1) {
		return Result{Status: StatusOK, PolicyVersion: now.Version}
	}

	if !c.Reset && c.Expect != now.Version {
		return Result{Status: StatusConflict, PolicyVersion: now.Version,
			Text: fmt.Sprintf("the policy has version %d, not %d; look at the change and apply again", now.Version,
				c.Expect)}
	}

	*now = PolicyDoc{Document: bytes.Clone(c.Document), Version: now.Version + 1, By: c.By, AtMs: m.next.timeMs}
	e.Change |= ChangedPolicy
	return Result{Status: StatusOK, PolicyVersion: now.Version}
}

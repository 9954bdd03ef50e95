package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
)

const policyResetFile = "policy-reset.json"

// PolicyReset is a policy that an operator has left in the folder of a stopped node. The node proposes it at its next
// start (docs/decisions/0250).
type PolicyReset struct {
	Document []byte `json:"document"`

	// Replaces is the version that was in force at the first attempt. It keeps an attempt after a crash from undoing
	// later changes.
	Replaces *uint64 `json:"replaces,omitempty"`
}

// PolicyReset returns the pending reset, or nil.
func (d *Dir) PolicyReset() (r *PolicyReset, err error) {
	name := filepath.Join(d.path, policyResetFile)
	text, err := os.ReadFile(name)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if newer := checkVersion(name, text); newer != nil {
		return nil, newer
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err == nil && (r == nil || len(r.Document) == 0) {
		err = errors.New("it has no document")
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w; delete the file, and run waxwing policy reset as the node's user", name, err)
	}
	return r, nil
}

// SetPolicyReset stores a reset in place of an earlier one.
func (d *Dir) SetPolicyReset(r *PolicyReset) error {
	text, err := json.Marshal(struct {
		Version int `json:"version"`
		*PolicyReset
	}{1, r})
	if err != nil {
		return err
	}
	return durable.ReplaceFile(filepath.Join(d.path, policyResetFile), append(text, '\n'))
}

// RemovePolicyReset deletes a reset that was answered. A crash may bring it back, which Replaces makes harmless.
func (d *Dir) RemovePolicyReset() error {
	return failpoint.Step("policyreset.remove", func() error { return os.Remove(filepath.Join(d.path, policyResetFile)) })
}

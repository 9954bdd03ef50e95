package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

const policyResetFile = "policy-reset.json"

// PolicyReset is a policy that an operator has left in the folder of a stopped node. The node proposes it at its next
// start (docs/internals/identity.md).
type PolicyReset struct {
	Document []byte `json:"document"` // from keyring.Cipher.SealFile

	// Replaces is the version that was in force at the first attempt. It keeps an attempt after a crash from undoing
	// later changes.
	Replaces *uint64 `json:"replaces,omitempty"`
}

// PolicyReset returns the pending reset, or nil.
func (d *Dir) PolicyReset() (*PolicyReset, error) {
	return readReset(d, policyResetFile, "waxwing policy reset", func(r *PolicyReset) bool { return len(r.Document) > 0 })
}

// readReset reads the file that a command has left, or returns nil if there is none.
func readReset[R any](d *Dir, file, command string, complete func(*R) bool) (r *R, err error) {
	name := filepath.Join(d.path, file)
	text, err := safefile.ReadFile(name)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if newer := checkVersion(name, text); newer != nil {
		return nil, newer
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}

	if err == nil && (r == nil || !complete(r)) {
		err = errors.New("it is incomplete")
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w; delete the file, and run %s as the node's user", name, err, command)
	}
	return r, nil
}

// SetPolicyReset stores a reset in place of an earlier one.
func (d *Dir) SetPolicyReset(r *PolicyReset) error {
	return d.writeReset(policyResetFile, struct {
		Version int `json:"version"`
		*PolicyReset
	}{1, r})
}

func (d *Dir) writeReset(file string, reset any) error {
	text, err := json.Marshal(reset)
	if err != nil {
		return err
	}
	return durable.ReplaceFile(filepath.Join(d.path, file), append(text, '\n'))
}

// RemovePolicyReset deletes a reset that was answered. A crash may bring it back, which Replaces makes harmless.
func (d *Dir) RemovePolicyReset() error {
	name := filepath.Join(d.path, policyResetFile)
	return failpoint.Step("policyreset.remove", func() error { return safefile.Remove(name) })
}

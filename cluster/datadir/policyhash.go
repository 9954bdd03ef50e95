package datadir

import (
	"path/filepath"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

const policyHashFile = "policy-file.sha256"

// appliesEditsMark follows the hash. It is written only from cluster version 4 on, so no earlier release reads it.
const appliesEditsMark = " applies-edits"

// PolicyBaseline is the state of the node's policy.file before any edit that is not in force.
type PolicyBaseline struct {
	Hash string // empty if the node has never seen the file

	// AppliesEdits says that the file was still unedited at a cluster version in which edits take effect.
	AppliesEdits bool
}

// ReadPolicyBaseline returns what SetPolicyBaseline has stored in a data directory, or the zero value.
func ReadPolicyBaseline(path string) PolicyBaseline {
	text, _ := safefile.ReadFile(filepath.Join(path, policyHashFile)) // Without a baseline, no edit is applied.
	hash, appliesEdits := strings.CutSuffix(string(text), appliesEditsMark)
	return PolicyBaseline{Hash: hash, AppliesEdits: appliesEdits}
}

// SetPolicyBaseline stores the baseline, by which a later edit is recognized.
func SetPolicyBaseline(path string, b PolicyBaseline) error {
	text := b.Hash
	if b.AppliesEdits {
		text += appliesEditsMark
	}
	return durable.ReplaceFile(filepath.Join(path, policyHashFile), []byte(text))
}

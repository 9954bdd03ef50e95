package datadir

import (
	"path/filepath"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

const policyHashFile = "policy-file.sha256"

// PolicyFileHash returns what SetPolicyFileHash has stored in a data folder, or "".
func PolicyFileHash(path string) string {
	hash, _ := safefile.ReadFile(filepath.Join(path, policyHashFile)) // It only serves a warning.
	return string(hash)
}

// SetPolicyFileHash stores the hash of the node's policy.file, by which a later edit is recognised.
func SetPolicyFileHash(path, hash string) error {
	return durable.ReplaceFile(filepath.Join(path, policyHashFile), []byte(hash))
}

package datadir

import (
	"path/filepath"

	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/protocol"
)

const revocationResetFile = "revocation-reset.json"

// RevocationReset is what `waxwing revoke reset` has left in the folder of a stopped node. The node proposes it at its
// next start (docs/internals/identity.md).
type RevocationReset struct {
	// Revocations that were added between these times are undone. Unix milliseconds.
	SinceMs int64 `json:"since_ms"`
	UntilMs int64 `json:"until_ms"`

	// Revoke, unless it is zero, is revoked together with its descendants since SinceMs.
	Revoke protocol.Revocation `json:"revoke,omitzero"`
}

// RevocationReset returns the pending reset, or nil.
func (d *Dir) RevocationReset() (*RevocationReset, error) {
	return readReset(d, revocationResetFile, "waxwing revoke reset", func(r *RevocationReset) bool {
		_, _, err := r.Revoke.Target()
		return 0 < r.SinceMs && r.SinceMs <= r.UntilMs && (err == nil || r.Revoke == protocol.Revocation{})
	})
}

// SetRevocationReset stores a reset in place of an earlier one.
func (d *Dir) SetRevocationReset(r *RevocationReset) error {
	return d.writeReset(revocationResetFile, struct {
		Version int `json:"version"`
		*RevocationReset
	}{1, r})
}

// RemoveRevocationReset deletes a reset that was answered.
func (d *Dir) RemoveRevocationReset() error {
	return safefile.Remove(filepath.Join(d.path, revocationResetFile))
}

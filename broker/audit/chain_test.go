package audit

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

// TestHeadStaysIfSigningFails checks that a head without a signature never replaces a good one.
func TestHeadStaysIfSigningFails(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, headFile)
	err := os.WriteFile(name, []byte("the old head"), 0o600)
	if err != nil {
		t.Fatal(err)
	}

	// JSON cannot encode this year, so there is no statement to sign.
	expired := time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC)
	c := &chain{log: new(Log), dir: dir, expired: expired, end: chainEnd{signer: new(identity.Signer)}}

	err = c.writeHead()
	if err == nil {
		t.Fatal("the head was signed")
	}

	head, err := os.ReadFile(name)
	if string(head) != "the old head" {
		t.Errorf("the head is %q (%v), want the old one", head, err)
	}
}

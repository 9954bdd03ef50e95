package ticketkey_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/ticketkey"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
)

// TestTicketKeyByAge: in normal operation a key is replaced by its age, also if the clock was far ahead when it was
// made.
func TestTicketKeyByAge(t *testing.T) {
	now := time.Date(2026, 5, 4, 3, 2, 1, 0, time.UTC)
	for name, c := range map[string]struct {
		made, seen time.Duration // ago
		want       bool
	}{
		"young":                     {time.Hour, time.Hour, false},
		"old, since a start":        {12 * time.Hour, time.Second, true},
		"seen for long":             {time.Second, 12 * time.Hour, true},
		"made by a clock far ahead": {-1000 * time.Hour, 12 * time.Hour, true},
		"far ahead, a moment ago":   {-1000 * time.Hour, 11 * time.Hour, false},
	} {
		if got := ticketkey.Due(now, now.Add(-c.made), now.Add(-c.seen)); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// A new key would not help such a node, so the leader would make keys without end.
func TestNodeWithAnUnusableEncryptionKeyNeedsNoCopy(t *testing.T) {
	noPoint := memberstate.EncryptionKey(bytes.Repeat([]byte{0xff}, 32))
	if !ticketkey.Fits(&memberstate.TicketKey{}, []memberstate.Member{{Node: "n1", EncryptionKey: noPoint}}) {
		t.Error("a new key is wanted")
	}
}

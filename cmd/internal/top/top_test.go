package top

import (
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
)

// A line too many or too long would scroll the terminal.
func TestScreenFitsTheTerminal(t *testing.T) {
	v := view{Traffic: []client.IdentityTraffic{{Identity: "cn:\x1b[2J" + strings.Repeat("x", 200)}}}
	for i := range 100 {
		v.Topics = append(v.Topics, client.TopicInfo{Name: fmt.Sprint("t", i)})
	}

	screen := v.screen(60, 24)
	if strings.Count(screen, "\n") != 23 || !strings.Contains(screen, "\nt14 ") || strings.Contains(screen, "\x1b[2J") {
		t.Errorf("got %q", screen)
	}

	for line := range strings.SplitSeq(strings.TrimPrefix(screen, "\x1b[H"), "\x1b[K\n") {
		if len(line) >= 60 {
			t.Errorf("too long: %q", line)
		}
	}
}

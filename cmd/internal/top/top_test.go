package top

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
)

// A line too many or too long would scroll the terminal.
func TestScreenFitsTheTerminal(t *testing.T) {
	v := view{Traffic: []admin.IdentityTraffic{{Identity: "cn:\x1b[2J" + strings.Repeat("x", 200)}}}
	for i := range 100 {
		v.Topics = append(v.Topics, client.TopicInfo{Name: fmt.Sprint("t", i)})
	}

	screen := v.screen(60, 24)
	if strings.Count(screen, "\n") != 23 || !strings.Contains(screen, "\nt14 ") || strings.Contains(screen, "\x1b[2J") {
		t.Errorf("got %q", screen)
	}

	for line := range strings.SplitSeq(strings.TrimPrefix(screen, "\x1b[H"), "\x1b[K\n") {
		if utf8.RuneCountInString(line) >= 60 {
			t.Errorf("too long: %q", line)
		}
	}
}

func TestAGroupWithOnlyDeadJobsComesFirst(t *testing.T) {
	dead := client.GroupInfo{Lag: &protocol.GroupLag{Dead: 1}}
	behind := client.GroupInfo{Lag: &protocol.GroupLag{Records: 1000}}
	healthy := client.GroupInfo{Lag: &protocol.GroupLag{}}

	if troubleFirst(dead, behind) >= 0 || troubleFirst(behind, healthy) >= 0 {
		t.Error("want dead jobs before a backlog, and that before a healthy group")
	}
}

package setting_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

func TestEveryRankMustBeAbleToHaveATopic(t *testing.T) {
	var tooMany []string
	for i := range protocol.RanksMax + 1 {
		tooMany = append(tooMany, fmt.Sprint("jobs.", i))
	}

	for ranks, want := range map[string]string{
		"jobs.a jobs.* jobs.> mail": "",
		"jobs.*.x jobs.a.>":         "",
		"*.urgent":                  "",
		"jobs":                      "matches none of the group's topics",
		"jobs.a jobs.a":             "jobs.a is listed before it",
		"jobs.* jobs.a":             "jobs.* is listed before it",
		"jobs.> jobs.*.>":           "jobs.> is listed before it",
		"jobs.>.a":                  "ranks:",
		strings.Join(tooMany, " "):  "can list 16 ranks",
	} {
		spec := protocol.GroupSpec{Topics: []string{"jobs.>", "mail"}, Ranks: strings.Fields(ranks)}
		err := setting.Group.Complete(&spec, format.Latest)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", ranks, err, want)
		}
	}
}

package doctor

import (
	"strings"
	"testing"
)

func TestEachMachineOfANameIsExamined(t *testing.T) {
	for ips, want := range map[string]string{
		"::1 127.0.0.1":             "mq:1",
		"10.0.0.1 10.0.0.1":         "mq:1",
		"10.0.0.1 10.0.0.2 fd00::1": "10.0.0.1:1 10.0.0.2:1",
		"fd00::1 fd00::2":           "[fd00::1]:1 [fd00::2]:1",
	} {
		if got := strings.Join(addressesOf("mq", "1", strings.Fields(ips)), " "); got != want {
			t.Errorf("%s: got %s, want %s", ips, got, want)
		}
	}
}

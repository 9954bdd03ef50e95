package group

import (
	"encoding/json"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
)

func TestSettingsFromFlagsToJSON(t *testing.T) {
	flags := map[string]string{"topic": "a.*", "ack-wait": "90s", "max-deliver": "5", "backoff": "1s,0s",
		"max-in-flight": "7", "order": "key", "dead-letter": "dead", "filter-header": "size=l"}
	var info client.GroupInfo
	for _, s := range info.Spec.Settings() {
		if err := setting(s).Set(flags[s.Flag]); err != nil || setting(s).String() == "" {
			t.Errorf("--%s %q is not set: %v", s.Flag, flags[s.Flag], err)
		}
	}
	const want = `{"ack_wait":"1m30s","backoff":["1s","0s"],"created_by":"","dead_letter":"dead",` +
		`"filter_headers":[{"name":"size","value":"l"}],` +
		`"kind":"native","max_deliver":5,"max_in_flight":7,"name":"","order":"key","paused":false,` +
		`"topics":["a.*"]}`
	if got, err := json.Marshal(groupOf(&info)); err != nil || string(got) != want {
		t.Errorf("got %s, %v\nwant %s", got, err, want)
	}
}

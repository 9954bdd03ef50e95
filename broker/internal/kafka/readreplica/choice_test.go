package readreplica

import (
	"fmt"
	"strings"
	"testing"
)

// parseReplicas reads the zones of some nodes, the leader first. One with - has no zone, one with ! is not ready, and
// one with ? has never reported.
func parseReplicas(text string) (replicas []Replica) {
	for i, word := range strings.Fields(text) {
		status := Status{Known: word != "?", Zone: strings.Trim(word, "-!?"), Ready: !strings.ContainsAny(word, "!?")}
		replicas = append(replicas, Replica{Status: status, ID: int32(i)})
	}
	return replicas
}

func TestChoose(t *testing.T) {
	for _, c := range []struct {
		nodes, rack string
		spread      bool
		want        string // the nodes of six partitions
	}{
		{"a b c", "", false, "000000"},
		{"- - -", "", false, "000000"},
		{"a b c", "b", false, "111111"},
		{"a b c", "x", false, "000000"},
		{"a a c", "a", false, "000000"},
		{"a a c", "a", true, "010101"},
		{"a b b", "b", false, "121212"},
		{"a b! b", "b", false, "222222"},
		{"a b! c", "b", true, "000000"},
		{"a ? c", "b", true, "000000"},
		{"a b c", "x", true, "012012"},
		{"- - -", "", true, "012012"},
		{"- -! -", "", true, "002022"},
		{"- ? -", "", true, "002022"},
		{"a! a b", "a", false, "111111"},
		{"a! b c", "a", false, "112212"},
		{"a! b! c!", "b", true, "000000"},
	} {
		replicas := parseReplicas(c.nodes)

		var got strings.Builder
		for key := range uint64(6) {
			choice := Choice{Leader: replicas[0], Replicas: replicas, Rack: c.rack, Spread: c.spread, Key: key}
			chosen := choice.Choose()
			fmt.Fprint(&got, chosen)

			if chosen != 0 && choice.ShouldLeave(replicas[chosen]) {
				t.Errorf("%+v: node %d would return partition %d to the leader", c, chosen, key)
			}
		}

		if got.String() != c.want {
			t.Errorf("%+v: got %s", c, &got)
		}
	}
}

func TestCheckZone(t *testing.T) {
	for zone, valid := range map[string]bool{"": true, "use1-az1": true, "/dc_1/rack.2": true, "a b": false, "a\n": false,
		strings.Repeat("a", 63): true, strings.Repeat("a", 64): false} {
		if err := CheckZone(zone); (err == nil) != valid {
			t.Errorf("%q: %v", zone, err)
		}
	}
}

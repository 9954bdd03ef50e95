package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
)

func TestAllBut(t *testing.T) {
	info := &admin.ClusterInfo{Node: "n1", Leader: "n3"}
	for _, id := range []string{"n1", "n2", "n3", "n4", "n5"} {
		info.Members = append(info.Members, protocol.MemberInfo{ID: id, Voter: true})
	}

	for keep, want := range map[string]string{
		"n1,n2":             "n4 n5 n3",
		"n4,n5":             "n2 n3 n1",
		"n1,n2,n3,n4,n5,n6": "",
		"n1,n2,m3":          `"m3" is not a member`,
		"n1, n2, n3":        `" n2" is not a member`,
	} {
		list, err := allBut(info, strings.Split(keep, ","))
		got := strings.Join(list, " ")
		if err == nil && got != want || err != nil && (want == "" || !strings.Contains(err.Error(), want)) {
			t.Errorf("all but %s: %q, %v; want %q", keep, got, err, want)
		}
	}
}

func TestTierLines(t *testing.T) {
	for leader, want := range map[string]string{
		"n2": "2 B on the disk of n2, 7 B due to move\ntiered storage: failing on node n3: no marker\n" +
			"tiered storage: not swept",
		"n3": "3 B on the disk of n3\ntiered storage: failing on node n3: no marker",
		"":   "1 B on the disk of n1\ntiered storage: failing on node n3: no marker",
	} {
		info := &admin.ClusterInfo{Leader: leader, Members: []protocol.MemberInfo{{ID: "n0", Error: "no answer"}}}
		for i, s := range []protocol.TierStatus{{}, {BacklogBytes: 7, Advice: []string{"not swept"}}, {Error: "no marker"}} {
			s.Bytes, s.LocalBytes = 9, uint64(i+1)
			info.Members = append(info.Members,
				protocol.MemberInfo{ID: fmt.Sprint("n", i+1), NodeFigures: protocol.NodeFigures{Tier: &s}})
		}
		if got := strings.Join(tierLines(info.Tier()), "\n"); got != "tiered storage: 9 B in the bucket, "+want {
			t.Errorf("leader %q: got %q, want it to end with %q", leader, got, want)
		}
	}
}

func TestArchiveLine(t *testing.T) {
	from, to := time.UnixMilli(1000), time.UnixMilli(9000)
	for want, s := range map[string]protocol.ArchiveStatus{
		"nothing can be restored; it fails: denied":              {Error: "denied"},
		"up to entry 7 (1970-01-01T00:00:01.000Z), 0.6 s behind": {Restorable: 7, RestorableTime: from, AgeMs: 600},
		"; gap since 1970-01-01T00:00:01.000Z":                   {GapFrom: from},
		"01.000Z to 1970-01-01T00:00:09.000Z":                    {GapFrom: from, GapTo: to},
	} {
		if got := archiveLine(&s); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want it to end with %q", got, want)
		}
	}
}

func TestStatusShowsBreakingLinks(t *testing.T) {
	member := protocol.MemberInfo{NodeFigures: protocol.NodeFigures{Stuck: "no space", BreakingLinks: "a link breaks"}}
	table := fmt.Sprint(statusTable(&admin.ClusterInfo{Members: []protocol.MemberInfo{member}}))
	if !strings.Contains(table, "no space; a link breaks") {
		t.Errorf("got %s, want both problems", table)
	}
}

package cluster

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
)

func clusterOfVoters(n int) admin.ClusterInfo {
	info := *healthyCluster()
	figures := info.Members[0].NodeFigures
	info.Members = nil
	for i := range n {
		info.Members = append(info.Members,
			admin.MemberInfo{ID: fmt.Sprint("node-", i+1), Voter: true, NodeFigures: figures})
	}
	return info
}

func TestOKToStop(t *testing.T) {
	type node = admin.MemberInfo
	for name, c := range map[string]struct {
		voters       int
		change       func(*node)
		ok, okToStop bool
	}{
		"healthy":          {3, func(*node) {}, true, true},
		"two voters":       {2, func(*node) {}, true, false},
		"not ready":        {3, func(m *node) { m.NotReady = "the log is being replayed" }, false, false},
		"down":             {3, func(m *node) { m.Error = "no answer" }, false, false},
		"one of four down": {4, func(m *node) { m.Error = "no answer" }, false, false},
		"one of five down": {5, func(m *node) { m.Error = "no answer" }, false, true},
		"another leader":   {3, func(m *node) { m.Leader = "node-3" }, false, false},
		"full disk":        {3, func(m *node) { m.DiskGuard = m.DiskFree + 1 }, false, false},
		"stuck":            {3, func(m *node) { m.Stuck = "it still needs the encryption key" }, false, false},
		"edited policy":    {3, func(m *node) { m.PolicyWarning = "policy.file was edited" }, false, true},
		"wrong clock":      {3, func(m *node) { m.AheadMs = 60_000 }, false, true},
		"standby down":     {4, func(m *node) { m.Voter, m.Error = false, "no answer" }, false, true},
	} {
		info := clusterOfVoters(c.voters)
		c.change(&info.Members[1])
		problems, err := clusterProblems(&info), checkRedundancy(&info)
		if (len(problems) == 0) != c.ok || (err == nil) != c.okToStop {
			t.Errorf("%s: the problems are %q, and a stop gives %v", name, problems, err)
		}
	}
}

// The leader applies an entry every millisecond.
func TestVoterThatTrailsIsNotReady(t *testing.T) {
	for delay, okToStop := range map[time.Duration]bool{0: true, time.Second: true, 20 * time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			info, err := probeStatus(t.Context(), func(context.Context) (admin.ClusterInfo, error) {
				info := clusterOfVoters(3)
				info.Members[0].Last = uint64(time.Now().UnixMilli())
				info.Members[0].Applied = uint64(time.Now().UnixMilli())
				info.Members[1].Applied = uint64(time.Now().UnixMilli())
				info.Members[2].Applied = uint64(time.Now().Add(-delay).UnixMilli())
				return info, nil
			})
			if err != nil {
				t.Fatal(err)
			}

			problems := clusterProblems(&info)
			want := []string{"node node-3: it is not ready: it is more than 2s behind the leader's log"}
			if (checkRedundancy(&info) == nil) != okToStop || slices.Equal(problems, want) == okToStop {
				t.Errorf("%v behind: the problems are %q", delay, problems)
			}
		})
	}
}

func TestClusterThatCommitsNothingCanSpareNoNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		info, err := probeStatus(t.Context(), func(context.Context) (admin.ClusterInfo, error) {
			info := clusterOfVoters(3)
			info.Members[0].Last = 8
			return info, nil
		})
		if err != nil || checkRedundancy(&info) == nil || len(clusterProblems(&info)) == 0 {
			t.Errorf("got the error %v and the problems %q", err, clusterProblems(&info))
		}
	})
}

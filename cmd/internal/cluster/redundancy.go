package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// catchUpMax is how long a voter may need for the entries that the leader has. If another voter stopped,
	// writes would wait about that long.
	catchUpMax      = 2 * time.Second
	catchUpInterval = 100 * time.Millisecond

	redundantVotersMin = 3
)

// probeStatus returns the status. In it, a voter that stays behind for catchUpMax is not ready. One status cannot show
// that: under load every follower is a few entries behind, and a few large entries can take minutes on a narrow link.
func probeStatus(ctx context.Context, get func(context.Context) (admin.ClusterInfo, error)) (admin.ClusterInfo, error) {
	info, err := get(ctx)
	if err != nil || info.Leader == "" || len(votersOf(&info)) < redundantVotersMin {
		return info, err
	}

	// The goal includes uncommitted entries, or a cluster that commits nothing would look current.
	var goal uint64
	for _, m := range info.Members {
		if m.ID == info.Leader {
			goal = m.Last
		}
	}
	isBehind := func(m admin.MemberInfo) bool { return m.Voter && m.Error == "" && m.NotReady == "" && m.Applied < goal }

	end := time.Now().Add(catchUpMax)
	for slices.ContainsFunc(info.Members, isBehind) && time.Now().Before(end) && tick.Pause(ctx, catchUpInterval) {
		if info, err = get(ctx); err != nil {
			return info, err
		}
	}

	for i, m := range info.Members {
		if isBehind(m) {
			info.Members[i].NotReady = fmt.Sprintf("it is more than %v behind the leader's log", catchUpMax)
		}
	}
	return info, nil
}

func votersOf(info *admin.ClusterInfo) []admin.MemberInfo {
	return slices.DeleteFunc(slices.Clone(info.Members), func(m admin.MemberInfo) bool { return !m.Voter })
}

// checkRedundancy returns an error unless a majority could go on at once without any one voter.
func checkRedundancy(info *admin.ClusterInfo) error {
	voters := votersOf(info)
	if len(voters) < redundantVotersMin {
		return fmt.Errorf("stopping a voter interrupts the service, because the cluster has only %s",
			cli.Plural(len(voters), "voter"))
	}

	var unfit []string
	for _, m := range voters {
		if !canCommit(&m, info.Leader) {
			unfit = append(unfit, m.ID)
		}
	}

	if remaining := len(voters) - len(unfit) - 1; remaining <= len(voters)/2 {
		return fmt.Errorf("stopping a voter now could hold up writes; wait for %s", strings.Join(unfit, ", "))
	}
	return nil
}

// canCommit reports whether a majority with this voter takes writes without delay.
func canCommit(m *admin.MemberInfo, leader string) bool {
	follows := m.Error == "" && leader != "" && m.Leader == leader && milliseconds(m.ContactMs) <= behindMax
	return follows && m.NotReady == "" && m.Stuck == "" && m.ToFetch == 0 && m.DiskFree >= m.DiskGuard
}

package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/protocol"
)

func voterAndStandby() *admin.ClusterInfo {
	return &admin.ClusterInfo{Removed: []protocol.RemovedMember{{ID: "node-7"}}, Members: []admin.MemberInfo{
		{ID: "node-1", Peer: "a:7421", Client: "a:7420", Voter: true},
		{ID: "node-2", Peer: "b:7421", Client: "b:7420", Role: admin.MemberStandby},
	}}
}

func TestAHostGetsItsIDAndRole(t *testing.T) {
	for want, h := range map[string]hostFolder{
		"join node-8@c:7421 --wait":           {host: "c"},
		"join node-10@c:7421 --wait":          {host: "c", hostSettings: hostSettings{LastNode: 9}},
		"join 'node-8@[fd07::3]:7421'":        {host: "fd07::3"},
		"replace node-2":                      {host: "b"},
		"join node-2@c:7421 --standby --wait": {host: "c", id: "node-2"},
		"b is the host of node node-2":        {host: "b", id: "other"},
		"no other node votes":                 {host: "a", standby: true},
	} {
		got := fmt.Sprint(h.place(voterAndStandby()))
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOnlyHostsOfTheCAAreUpdated(t *testing.T) {
	authority, err := ca.New("example.org", "a")
	if err != nil {
		t.Fatal(err)
	}

	for hosts, want := range map[string]string{"": "does not permit", "A": "node-1", "a c": "no member is at c"} {
		got := fmt.Sprint(membersAt(voterAndStandby().Members, strings.Fields(hosts), authority))
		if !strings.Contains(got, want) {
			t.Errorf("hosts %q: got %q, want %q", hosts, got, want)
		}
	}
}

func TestAllButKeepsAnIssuer(t *testing.T) {
	members := voterAndStandby().Members
	if removesAllIssuers(members, []string{"node-2"}) {
		t.Error("a cluster without issuers needs --force")
	}

	members[0].IssuingCA = "ca"
	if !removesAllIssuers(members, []string{"node-2"}) || removesAllIssuers(members, []string{"node-1"}) {
		t.Error("want --force only for the removal of node-1")
	}
}

func TestWaitOutlastsASlowStatus(t *testing.T) {
	for want, failures := range map[error][]error{
		nil:               {client.ErrTimeout, client.ErrNoQuorum},
		client.ErrDenied:  {client.ErrDenied},
		client.ErrTimeout: slices.Repeat([]error{client.ErrTimeout}, unansweredMax+1),
	} {
		synctest.Test(t, func(t *testing.T) {
			status := func(context.Context) (admin.ClusterInfo, error) {
				if len(failures) == 0 {
					return *voterAndStandby(), nil
				}
				err := failures[0]
				failures = failures[1:]
				return admin.ClusterInfo{}, err
			}

			err := awaitNode(t.Context(), &cli.App{Stderr: io.Discard}, status, "node-1", false)
			if !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}

func TestARepeatedHostKeepsAnUnusedID(t *testing.T) {
	for earlier, want := range map[string]string{"node-9": "node-9", "node-7": "node-8", "node-1": "node-8"} {
		h := hostFolder{host: "c"}
		h.noteAdded("c", earlier)

		err := h.chooseID(voterAndStandby())
		if err != nil || h.id != want {
			t.Errorf("after %s: got %s (%v), want %s", earlier, h.id, err, want)
		}
	}
}

func TestAStaleOrFutureCAIsNotHandedOut(t *testing.T) {
	authority, err := ca.New("example.org")
	if err != nil {
		t.Fatal(err)
	}

	own := authority.Issuer().Subject.String()
	now := time.Now().UnixMilli()
	for want, voter := range map[string]protocol.NodeFigures{
		"<nil>":           {IssuingCA: "one that has never worked", CertIssuer: own, ClockMs: now},
		"its latest copy": {IssuingCA: "newer", CertIssuer: "newer", ClockMs: now},
		"the wrong clock": {IssuingCA: own, CertIssuer: own, ClockMs: now - time.Hour.Milliseconds()},
	} {
		members := voterAndStandby().Members
		members[0].NodeFigures = voter
		members[1].CertIssuer = own

		got := fmt.Sprint(checkCAFits(authority, members))
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestWaitTellsAScriptWhatIsWrong has a voter with a new address, at which it does not answer.
func TestWaitTellsAScriptWhatIsWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		status := func(context.Context) (admin.ClusterInfo, error) {
			return admin.ClusterInfo{Members: []admin.MemberInfo{{ID: "node-4", Voter: true, Error: "it is node-5"}}}, nil
		}

		var out strings.Builder
		err := awaitNode(ctx, &cli.App{Stderr: &out}, status, "node-4", false)
		if err == nil || strings.Count(out.String(), "it is node-5") != 1 {
			t.Errorf("got %v, and the output %q", err, &out)
		}
	})
}

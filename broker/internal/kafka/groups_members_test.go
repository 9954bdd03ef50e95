package kafka_test

import (
	"encoding/hex"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// beginJoin sends a join in a version that needs no member id. The function waits for its answer.
func (m *member) beginJoin(t *testing.T, timeout time.Duration) func() *kmsg.JoinGroupResponse {
	q := m.joinRequest("orders")
	q.Version, q.RebalanceTimeoutMillis = 3, int32(timeout.Milliseconds())
	want(t, m.Send(q), nil)
	synctest.Wait()
	return func() *kmsg.JoinGroupResponse {
		a, err := m.Receive(q)
		want(t, err, nil)
		return a.(*kmsg.JoinGroupResponse)
	}
}

func TestFirstRebalanceWaitsForMoreMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{AllPorts: true, Memory: true,
			Change: func(o *node.Options) { o.Kafka = node.Options{}.Kafka }})
		for _, c := range []struct {
			group         string
			timeout, took time.Duration
		}{{"patient", time.Minute, 4 * time.Second}, {"hasty", 2 * time.Second, 2 * time.Second}} {
			var answers []func() *kmsg.JoinGroupResponse
			began := time.Now()
			for range 3 {
				answers = append(answers, connect(t, n, "app", c.group).beginJoin(t, c.timeout))
				time.Sleep(500 * time.Millisecond)
			}
			want(t, len(answers[0]().Members), 3)
			want(t, answers[2]().Generation, 1)
			want(t, time.Since(began).Round(100*time.Millisecond), c.took)
		}
	})
}

// The member is silent, has the longest timeouts, and the leader that saw its certificate may be gone.
func TestRevokedCertificateEndsItsMembershipAtOnce(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c, _ := start(t, 3, io.Discard)
		leader := c.AwaitLeader()
		join := func(group string) (*member, *ca.Issued) {
			cert := c.PKI.Client("ops")
			m := &member{Client: kafkatest.DialWith(t, leader, cert), version: newest, group: group, session: 30 * time.Minute}
			want(t, m.join("orders"), 0)
			return m, cert
		}
		revoke := func(cert *ca.Issued) {
			key := identity.SPKIHash(cert.Leaf)
			_, err := admin.New(c.Native("ops")).Revocations().Add(t.Context(),
				admin.Revocation{SPKI: hex.EncodeToString(key[:])}, admin.RevokeOptions{})
			want(t, err, nil)
			time.Sleep(100 * time.Millisecond)
		}
		state := func(group string) string { return connect(t, leader, "ops", group).describe().State }
		_, first := join("first")
		_, second := join("second")
		renewed, old := join("renewed")
		renewed.Client = kafkatest.Dial(t, leader, "ops")
		want(t, renewed.heartbeat(), 0)
		revoke(first)
		revoke(old)
		want(t, state("first")+state("second")+state("renewed"), "EmptyStableStable")

		c.Stop(leader.ID)
		time.Sleep(10 * time.Second)
		leader = c.AwaitLeader()
		want(t, state("second"), "Stable")
		revoke(second)
		want(t, state("second"), "Empty")
	})
}

func TestManageRemovesMembersOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var auditLog strings.Builder
		c, _ := start(t, 0, &auditLog)
		m := connect(t, c.Nodes["n1"], "app", "billing")
		m.instance = new("host-1")
		remove := func(who string, target kmsg.LeaveGroupRequestMember) int16 {
			a := do[*kmsg.LeaveGroupResponse](connect(t, c.Nodes["n1"], who, ""),
				&kmsg.LeaveGroupRequest{Group: "billing", Members: []kmsg.LeaveGroupRequestMember{target}})
			want(t, a.ErrorCode, 0)
			return a.Members[0].ErrorCode
		}

		for _, byInstance := range []bool{true, false} {
			m.id = ""
			want(t, m.join("orders"), 0)
			target := kmsg.LeaveGroupRequestMember{MemberID: m.id}
			if byInstance {
				target = kmsg.LeaveGroupRequestMember{InstanceID: m.instance}
			}
			want(t, remove("stolen", target) != 0 && m.heartbeat() == 0, true)
			want(t, remove("janitor", target), 0)
			want(t, m.heartbeat(), api.UnknownMemberID)
		}

		c.Stop("n1")
		want(t, len(regexp.MustCompile(`janitor.*"LeaveGroup","resource":"billing".*client/app`).
			FindAllString(auditLog.String(), -1)), 2)
	})
}

// A client joins again only at its next poll. If it were removed earlier, it could never commit a long job.
func TestRebalanceWaitsForTheWholePollInterval(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c, _ := start(t, 0, io.Discard)
		slow, other := connect(t, c.Nodes["n1"], "ops", "g"), connect(t, c.Nodes["n1"], "ops", "g")
		slow.session = 30 * time.Minute
		want(t, slow.join("orders"), 0)
		answer := other.beginJoin(t, 41*time.Minute)
		for range 2 {
			time.Sleep(20 * time.Minute)
			want(t, slow.heartbeat(), api.RebalanceInProgress)
		}
		time.Sleep(2 * time.Minute)
		want(t, slow.heartbeat(), api.UnknownMemberID)
		want(t, len(answer().Members), 1)
	})
}

// The expected answers are those of Kafka's group coordinator.
func TestAnswersAsKafka(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := start(t, 0, io.Discard)
		m, outsider := connect(t, c.Nodes["n1"], "ops", "g"), connect(t, c.Nodes["n1"], "ops", "g")
		check := func(what string, got, want any) {
			t.Helper()
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("%s: got %v, want %v", what, got, want)
			}
		}
		m.generation = 1
		check("a member commits in a missing group", m.commit("orders", 0, ""), api.IllegalGeneration)

		m.instance = new("host-1")
		q := m.joinRequest("orders")
		m.id = do[*kmsg.JoinGroupResponse](m, q).MemberID
		check("the protocol during a rebalance", m.describe().Protocol, "")
		check("an outsider commits during the first rebalance", outsider.commit("orders", 0, ""), api.UnknownMemberID)
		check("deleting during the first rebalance", outsider.delete(), api.NonEmptyGroup)

		want(t, m.join("orders"), 0)
		check("a member's own metadata", strings.Contains(string(m.describe().Members[0].ProtocolMetadata), "[orders]"), true)
		check("a state with spaces", m.list(" stable "), "g")
		m.generation = -1
		check("a member commits without its generation", m.commit("orders", 0, ""), api.IllegalGeneration)
		for filter, types := range map[string]string{"Classic": "classic", "consumer": "", "share": ""} {
			var got strings.Builder
			for _, g := range do[*kmsg.ListGroupsResponse](m, &kmsg.ListGroupsRequest{TypesFilter: []string{filter}}).Groups {
				got.WriteString(g.GroupType)
			}
			check("groups of the type "+filter, got.String(), types)
		}
		a := do[*kmsg.JoinGroupResponse](m, q)
		check("a static leader restarts", []any{a.SkipAssignment, a.LeaderID == a.MemberID, len(a.Members)}, "[true true 1]")
		m.version = 8
		a = do[*kmsg.JoinGroupResponse](m, q)
		check("an older one restarts", []any{a.LeaderID == a.MemberID, len(a.Members)}, "[false 0]")
	})
}

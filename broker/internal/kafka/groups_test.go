package kafka_test

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

const rights = `
bindings:
  - identity: spiffe://test.example/client/ops
    allow:
      - {verbs: [publish, subscribe, manage], topics: [">"]}
      - {verbs: [consume], topics: [">"], groups: [">"]}
      - {verbs: [admin, observe]}
  - identity: spiffe://test.example/client/app
    allow:
      - {verbs: [subscribe], topics: [orders]}
      - {verbs: [consume], topics: [orders], groups: [billing]}
  - {identity: spiffe://test.example/client/janitor, allow: [{verbs: [manage], topics: [billing, orders]}]}
  - identity: spiffe://test.example/client/stolen
    allow:
      - {verbs: [consume], topics: [orders], groups: [billing]}
`

// start makes the topics orders and secret, with three records each.
func start(t *testing.T, nodes int, auditLog io.Writer) (*brokertest.Cluster, *client.Client) {
	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: nodes, Policy: rights, Memory: true,
		Audit: &audit.Options{Writer: auditLog}})
	ops := c.Native("ops")
	for _, name := range slices.Repeat([]string{"orders", "secret"}, 3) {
		_, err := ops.Topics().Create(t.Context(), name, client.TopicSpec{})
		want(t, err, nil)
		_, err = ops.Publish(t.Context(), name, client.Record{})
		want(t, err, nil)
	}
	return c, ops
}

// TestGroups runs its steps in order on one broker.
func TestGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var auditLog strings.Builder
		c, ops := start(t, 0, &auditLog)
		for _, step := range []func(*testing.T, *brokertest.Cluster, *client.Client){
			everyVersion, onlyOwnRights, refusals, bothKinds, overHTTPS, staticMember, revokedMember,
			rightLostWhileJoining,
		} {
			step(t, c, ops)
		}

		c.Stop("n1")
		for _, text := range []string{`"GROUP_CREATE","resource":"static"`, `"GROUP_CREATE","resource":"large"`,
			`"GROUP_DELETE","resource":"g"`, `"consume","resource":"group:g","decision":"deny"`} {
			if !strings.Contains(auditLog.String(), text) {
				t.Errorf("the audit log lacks %s", text)
			}
		}
	})
}

func everyVersion(t *testing.T, c *brokertest.Cluster, _ *client.Client) {
	m, denied := connect(t, c.Nodes["n1"], "ops", "g"), connect(t, c.Nodes["n1"], "app", "g")
	for version := range int16(newest + 1) {
		m.version, denied.version, m.id = version, version, ""
		want(t, m.join("orders"), 0)
		want(t, m.heartbeat(), 0)
		want(t, m.commit("orders", 2, "\xff"), 0)
		want(t, m.offsets("orders", "secret", "missing"), "orders=2\xff secret=-1 missing=-1")
		want(t, m.describe().State+m.list("stable"), "Stableg")
		want(t, m.delete(), api.NonEmptyGroup)

		_, found := denied.find(0)
		want(t, fmt.Sprint(found, denied.join(), denied.heartbeat(), denied.commit("orders", 0, ""), denied.leave(),
			denied.describe().ErrorCode, denied.delete()), "30 30 30 30 30 30 30")
		want(t, denied.offsets("orders")+denied.list(), "error 30")

		want(t, m.leave(), 0)
		want(t, m.commit("orders", 1, ""), api.UnknownMemberID)
		want(t, m.delete(), 0)
		want(t, m.describe().State+m.offsets("orders"), "Deadorders=-1")
	}
}

// onlyOwnRights leaves the group billing without members.
func onlyOwnRights(t *testing.T, c *brokertest.Cluster, _ *client.Client) {
	m, app := connect(t, c.Nodes["n1"], "ops", "billing"), connect(t, c.Nodes["n1"], "app", "billing")
	want(t, m.join("orders", "secret")|m.commit("orders", 1, "")|m.commit("secret", 2, ""), 0)
	want(t, m.offsets()+m.list("Empty"), "orders=1 secret=2")
	want(t, app.offsets(), "orders=1")
	for _, name := range []string{"secret", "missing"} {
		want(t, app.offsets(name), "error 29")
		want(t, app.commit(name, 0, ""), api.TopicAuthorizationFailed)
	}

	info, err := c.Native("app").Groups().Get(t.Context(), "billing")
	seen := app.describe().Members[0]
	for _, text := range []string{string(seen.ProtocolMetadata), string(seen.MemberAssignment), fmt.Sprint(info, err)} {
		if !strings.Contains(text, "orders") || strings.Contains(text, "secret") {
			t.Errorf("app sees %q", text)
		}
	}

	want(t, app.commit("orders", 0, ""), api.UnknownMemberID)
	app.id, app.generation = m.id, m.generation
	want(t, fmt.Sprint(app.heartbeat(), app.commit("orders", 0, ""), app.leave(), app.join()), "25 25 25 25")
	want(t, m.leave(), 0)
	want(t, app.delete(), api.GroupAuthorizationFailed)
}

func refusals(t *testing.T, c *brokertest.Cluster, _ *client.Client) {
	_, code := connect(t, c.Nodes["n1"], "app", "billing").find(1)
	m := connect(t, c.Nodes["n1"], "ops", "large")
	want(t, code, api.TransactionalIDAuthorizationFailed)
	want(t, m.commit("missing", 0, ""), api.UnknownTopicOrPartition)
	want(t, m.commit("orders", 0, strings.Repeat("x", 4097)), api.OffsetMetadataTooLarge)
	want(t, m.commit("orders", 0, strings.Repeat("x", 4096)), 0)
	want(t, m.offsets(slices.Repeat([]string{"orders"}, 16<<10)...), "error 42")
	m.group = "\xff"
	want(t, m.join(), api.InvalidGroupID)
}

func bothKinds(t *testing.T, c *brokertest.Cluster, ops *client.Client) {
	ctx := t.Context()
	groups := ops.Groups()
	spec := client.GroupSpec{Topics: []string{"orders"}}
	_, err := groups.Create(ctx, "billing", spec, client.Earliest())
	want(t, errors.Is(err, client.ErrExists), true)
	_, err = ops.OpenConsumer(ctx, "billing", client.ConsumeOptions{})
	want(t, strings.Contains(fmt.Sprint(err), "is a Kafka group"), true)
	_, err = groups.Create(ctx, "jobs", spec, client.Earliest())
	want(t, err, nil)
	m := connect(t, c.Nodes["n1"], "ops", "jobs")
	want(t, fmt.Sprint(m.join(), m.commit("orders", 0, ""), m.delete()), "23 23 69")

	var list []any
	for info, err := range groups.List(ctx) {
		want(t, err, nil)
		list = append(list, info.Name, info.Kafka())
	}
	want(t, fmt.Sprint(list), "[billing true jobs false large true]")
	want(t, groups.Delete(ctx, "large"), nil)

	m.group = "billing"
	want(t, m.join(), 0)
	plan, err := groups.PlanReset(ctx, "billing", client.GroupReset{To: client.Earliest()})
	want(t, err, nil)
	_, err = groups.Reset(ctx, plan)
	want(t, plan.Kafka && errors.Is(err, client.ErrConflict), true)
	want(t, m.leave(), 0)
	moves, err := groups.Reset(ctx, plan)
	want(t, fmt.Sprint(moves, err), "[{orders 0 1 0 3 1 0} {secret 0 2 0 3 2 0}] <nil>")
	want(t, ops.Topics().Delete(ctx, "secret"), nil)
	want(t, m.offsets(), "orders=0")
}

func overHTTPS(t *testing.T, c *brokertest.Cluster, _ *client.Client) {
	h := webtest.DialHTTP1(t, c.Nodes["n1"], "ops")
	for path, texts := range map[string][]string{
		"/v1/groups":          {`"kind":"kafka"`, `"kind":"native"`},
		"/v1/groups/billing":  {`"kind":"kafka"`, `"lag":{"records":3`},
		"/groups?q=billing":   {">Kafka<", `"number">3<`},
		"/group?name=billing": {">Kafka<", "<dt>Lag</dt><dd>3<", "</html>"},
		"/metrics":            {`waxwing_group_pending_records{group="billing"} 3`},
	} {
		h.Do("GET", path, "").Want(200, texts...)
	}

	tick.Pause(t.Context(), time.Second)
	if text := h.Do("GET", "/metrics", "").Want(200).Body; strings.Contains(text, `lag_seconds{group="billing"} 0`+"\n") {
		t.Error("the lag of the Kafka group has no age")
	}
}

// staticMember restarts with other user data, and then with other topics.
func staticMember(t *testing.T, c *brokertest.Cluster, _ *client.Client) {
	m := connect(t, c.Nodes["n1"], "ops", "static")
	m.instance = new("host-1")
	want(t, m.join("orders"), 0)
	old := *m
	m.id = ""
	want(t, m.join("orders"), 0)
	want(t, m.generation, old.generation)
	want(t, old.heartbeat(), api.FencedInstanceID)
	m.id = ""
	want(t, m.join("orders", "more"), 0)
	want(t, m.generation, old.generation+1)
}

func revokedMember(t *testing.T, c *brokertest.Cluster, ops *client.Client) {
	m := connect(t, c.Nodes["n1"], "ops", "billing")
	want(t, connect(t, c.Nodes["n1"], "stolen", "billing").join("orders"), 0)
	time.Sleep(6 * time.Second)
	want(t, m.describe().State, "Stable")
	_, err := admin.New(ops).Revocations().Add(t.Context(),
		admin.Revocation{Identity: "spiffe://test.example/client/stolen"}, admin.RevokeOptions{})
	want(t, err, nil)
	time.Sleep(6 * time.Second)
	want(t, m.describe().State, "Empty")
}

func rightLostWhileJoining(t *testing.T, c *brokertest.Cluster, ops *client.Client) {
	m, app := connect(t, c.Nodes["n1"], "ops", "billing"), connect(t, c.Nodes["n1"], "app", "billing")
	want(t, m.join("orders"), 0)
	q := app.joinRequest("orders")
	want(t, app.Send(q), nil)
	synctest.Wait()
	want(t, m.heartbeat(), api.RebalanceInProgress)
	_, err := admin.New(ops).Policy().Apply(t.Context(),
		admin.PolicyChange{Expect: 1, Document: []byte(strings.Replace(rights, "billing", "other", 1))})
	want(t, err, nil)
	synctest.Wait() // The coordinator removes the member.
	want(t, m.join("orders"), 0)
	a, err := app.Receive(q)
	want(t, err, nil)
	want(t, a.(*kmsg.JoinGroupResponse).ErrorCode, api.GroupAuthorizationFailed)
	want(t, len(m.describe().Members), 1)
}

func TestFailoverDoesNotRebalance(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c, _ := start(t, 3, io.Discard)
		leader, other := c.AwaitLeader(), c.Followers()[0]
		m, follower := connect(t, leader, "app", "billing"), connect(t, other, "app", "billing")
		want(t, follower.join("orders"), api.NotCoordinator)
		want(t, m.join("orders"), 0)
		for offset := range int64(10) {
			want(t, m.commit("orders", offset, ""), 0)
			want(t, follower.offsets()+follower.list(), fmt.Sprint("orders=", offset))
		}

		c.Stop(leader.ID)
		time.Sleep(5 * time.Second)
		address, _ := connect(t, other, "app", "billing").find(0)
		want(t, address, c.AwaitLeader().KafkaAddr())
		m.Client = kafkatest.Dial(t, c.AwaitLeader(), "app")
		want(t, m.offsets(), "orders=9")
		want(t, m.heartbeat()|m.commit("orders", 1, ""), 0)
	})
}

func TestDenyOfConsumeOnATopicHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ops := start(t, 0, io.Discard)
		m := connect(t, c.Nodes["n1"], "ops", "g")
		want(t, m.join("orders", "secret")|m.commit("secret", 1, ""), 0)
		_, err := admin.New(ops).Policy().Apply(t.Context(), admin.PolicyChange{Expect: 1, Document: []byte(rights +
			"  - {identity: spiffe://test.example/client/ops, deny: [{verbs: [consume], topics: [secret]}]}\n")})
		want(t, err, nil)
		want(t, m.commit("secret", 2, ""), api.TopicAuthorizationFailed)
		time.Sleep(6 * time.Second)
		want(t, m.heartbeat(), api.UnknownMemberID)

		m.id, m.generation = "", -1
		want(t, m.commit("secret", 2, ""), api.TopicAuthorizationFailed)
		want(t, m.join("orders", "secret"), api.GroupAuthorizationFailed)
		want(t, m.join("orders")|m.commit("orders", 1, ""), 0)

		// The leader assigns what nobody has subscribed to.
		m.generation = do[*kmsg.JoinGroupResponse](m, m.joinRequest("orders")).Generation
		assigned := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{
			{Topic: "orders", Partitions: []int32{0, 1}}, {Topic: "secret", Partitions: []int32{0}}}}
		a := do[*kmsg.SyncGroupResponse](m, &kmsg.SyncGroupRequest{Group: "g", MemberID: m.id, Generation: m.generation,
			GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: m.id,
				MemberAssignment: assigned.AppendTo(nil)}}})
		want(t, fmt.Sprint(a.ErrorCode, a.MemberAssignment), "30 []")
		time.Sleep(6 * time.Second)
		want(t, m.describe().State, "Empty")
	})
}

// Each identity has the rights on one id, and none on the others, although some of them look like patterns.
func TestAnyTextIsAGroupID(t *testing.T) {
	suite.Need(t, suite.Check)
	inPolicy := map[string]string{"shop::orders": "shop::orders", "team/app": "team/app", "my group": "my group",
		"*": "%2A", "a.>": "a.%3E", "a.b": "a.b", "{x}": "%7Bx%7D", "%2A": "%252A", "größe": "größe", "..": "..",
		"(others)": "(others)", "\x1b\"<b>": "\x1b\"<b%3E", "line\n": "line\n", "x" + strings.Repeat(".x", 20): "x.>"}
	ids, document := slices.Sorted(maps.Keys(inPolicy)), rights
	for i, id := range ids {
		document += fmt.Sprintf("  - {identity: spiffe://test.example/client/c%d, allow: [{verbs: [consume], groups: [%q]},"+
			"{verbs: [manage], topics: [%[2]q]}, {verbs: [subscribe], topics: [orders]}]}\n", i, inPolicy[id])
	}

	synctest.Test(t, func(t *testing.T) {
		c, ops := start(t, 0, io.Discard)
		_, err := admin.New(ops).Policy().Apply(t.Context(), admin.PolicyChange{Expect: 1, Document: []byte(document)})
		want(t, err, nil)
		web := webtest.DialHTTP1(t, c.Nodes["n1"], "ops")
		for i, id := range ids {
			m := connect(t, c.Nodes["n1"], fmt.Sprint("c", i), id)
			want(t, m.join("orders")|m.commit("orders", 1, "")|m.leave(), 0)
			want(t, m.list(), id)
			for _, m.group = range slices.Delete(slices.Clone(ids), i, i+1) {
				want(t, fmt.Sprint(m.heartbeat(), m.delete()), "30 30")
			}

			info, err := ops.Groups().Get(t.Context(), id)
			want(t, fmt.Sprint(info.Name, err), id+"<nil>")
			path := "/v1/groups/" + strings.ReplaceAll(url.PathEscape(id), ".", "%2E")
			web.Do("GET", path, "").Want(200, `"lag":{"records":2`)
			web.Do("POST", path+"/reset", `{"to":"earliest"}`, "Content-Type", "application/json").Want(200)
			web.Do("GET", "/group?name="+url.QueryEscape(id), "").Want(200, "<dt>Lag</dt><dd>3<", "Reset…")
			web.Do("GET", "/reset?group="+url.QueryEscape(id), "").Want(200)
		}

		web.Do("GET", "/metrics", "").Want(200, `pending_records{group="my group"} 3`, `pending_records{group="line\n"} 3`,
			`pending_records{group="(others)"} 3`)
		for i, id := range ids {
			want(t, connect(t, c.Nodes["n1"], fmt.Sprint("c", i), id).delete(), 0)
		}

		_, err = ops.Groups().Create(t.Context(), "a b", client.GroupSpec{Topics: []string{"orders"}}, client.Earliest())
		want(t, errors.Is(err, client.ErrInvalid), true)
	})
}

func TestEveryTopicNameOfKafkaWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ops := start(t, 0, io.Discard)
		_, err := admin.New(ops).Policy().Apply(t.Context(), admin.PolicyChange{Expect: 1, Document: []byte(rights +
			`  - {identity: spiffe://test.example/client/app, allow: [{verbs: [subscribe], topics: [">"]}],` +
			` deny: [{verbs: [subscribe], topics: ["a.>", ".x"]}]}` + "\n")})
		want(t, err, nil)
		m, app := connect(t, c.Nodes["n1"], "ops", "g"), connect(t, c.Nodes["n1"], "app", "billing")
		web := webtest.DialHTTP1(t, c.Nodes["n1"], "ops")
		create := func(name string) int16 {
			return kafkatest.Do[*kmsg.CreateTopicsResponse](m.Client, &kmsg.CreateTopicsRequest{Topics: []kmsg.
				CreateTopicsRequestTopic{{Topic: name, NumPartitions: 1, ReplicationFactor: 1}}}).Topics[0].ErrorCode
		}

		for name, denied := range map[string]bool{"a..b": true, "a.": true, ".x": true, ".a.b": false, "...": false,
			"a" + strings.Repeat(".a", 16): true, strings.Repeat(".", 249): false} {
			want(t, create(name)|m.commit(name, 1, ""), 0)
			want(t, app.commit(name, 1, "") == api.TopicAuthorizationFailed, denied)
			_, err := ops.Publish(t.Context(), name, client.Record{Body: []byte("hello")})
			want(t, err, nil)
			web.Do("GET", "/v1/topics/"+name, "").Want(200, `"name":"`+name+`"`)
		}

		want(t, fmt.Sprint(create("."), create("..")), "17 17")
	})
}

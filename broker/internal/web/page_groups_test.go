package web_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func TestEveryNodeCountsTheJobsOfGroups(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true, Nodes: 3})
		s.Publish("orders.eu", pagetest.Orders(15)...)
		s.Group("billing", "orders.eu", "")
		s.Group("audit", "orders.eu", "")
		s.Reject("billing", "card declined", "b", "c", "d")

		ops := webtest.Dial(t, s.Followers()[0], "ops")

		// Three jobs wait for their retry. A fourth runs again, beside one that runs for the first time.
		consumer, err := s.Ops.OpenConsumer(t.Context(), "billing", client.ConsumeOptions{Window: 1})
		if err != nil {
			t.Fatal(err)
		}
		for _, delay := range []time.Duration{time.Hour, time.Hour, time.Hour, time.Second} {
			d, err := consumer.Next(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			d.NackWith(client.NackOptions{Delay: &delay})
		}
		consumer.Close()

		// A worker that polls is no member between its requests.
		time.Sleep(time.Second)
		see(t, get(ops, "groups"), 200, "dead records orders.eu 0 7 0 4 4")
		time.Sleep(3 * time.Minute)
		see(t, get(ops, "groups"), 200, "without a worker dead records orders.eu 0 7 0 4 4")

		ops.Do("POST", "/v1/groups/billing/take?wait=10s&max=2", "").Want(200)
		for _, n := range s.Nodes {
			h := webtest.Dial(t, n, "ops")
			see(t, get(h, "groups"), 200, "audit without a worker orders.eu 0 15 0 0 0 3 min billing",
				"dead records orders.eu 1 6 2 3 4 3 min")
			see(t, get(h, ""), 200, "2 groups with health issues", "dead records 1 group billing It has given up on 4 records",
				"without a worker 1 group audit It has a backlog of 15 records")
			see(t, get(webtest.Dial(t, n, "billing"), ""), 200, "1 group with health issues", "!audit", "!without a worker")
			see(t, get(webtest.Dial(t, n, "shop"), ""), 200, "!health issue", "!dead")
		}

		for order, want := range map[string]string{"name": "audit", "-name": "billing", "members": "audit",
			"-members": "billing", "waiting": "billing", "-running": "billing", "-retrying": "billing", "-dead": "billing"} {
			if got := listedGroups(get(ops, "groups?sort="+order)); got[0] != want {
				t.Errorf("sorted by %s, the groups are %v; want %s first", order, got, want)
			}
		}
		see(t, get(ops, "groups?sort=size"), 400, `cannot be sorted by "size"`)
	})
}

func listedGroups(r webtest.Response) []string {
	return find(r.Want(200).Body, `href="group\?name=(.*?)"`)
}

// The group in trouble is the last by name. Before it are more groups than a page lists or a scrape reads, and some
// that match more partitions than a page measures.
func TestPagesRankAllGroups(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		s.Publish("orders.eu", pagetest.Orders(3)...)
		s.Group("zoo", "orders.eu", "")
		s.Reject("zoo", "broken")
		time.Sleep(time.Minute)
		s.ManyTopics(5_000)
		s.ManyGroups(5_000)

		ops := s.Client("ops")
		for _, order := range []string{"-oldest", "-dead", "-waiting", "members"} {
			first := see(t, get(ops, "groups?sort="+order), 200, "Oldest zoo", "1 to 100 of 5,001", "!0 ?", "!too many")
			see(t, get(ops, find(first, `rel="next" href="(.*?)"`)[0]), 200, "101 to 200", "!zoo", "!0 ?")
		}
		see(t, get(ops, "groups?skip=9000"), 200, "zoo", "Previous page 5,001 to 5,001")
		see(t, get(ops, ""), 200, "dead records 1 group zoo", "without a worker 5,001 groups zoo", "See all 5,001")
		see(t, get(ops, "groups?trouble=dead+jobs"), 200, "zoo", "!g00000")
		see(t, get(ops, "groups?trouble=dead"), 400, `cannot be filtered by the health issue "dead"`)

		for i := range 25 {
			s.Group(strings.Repeat("a", i+1), "devices.>", "")
		}
		see(t, get(ops, "groups?sort=-oldest"), 200, "Oldest zoo", "dead records orders.eu 0 2 0 0 1", "too many partitions")
	})
}

func TestDeadJobsCountInTopicsThatTheGroupHasLeft(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, deadLetterTopic := range map[string]string{"parked": "", "copied": "orders.dead"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := pagetest.New(t, brokertest.Options{Memory: true})
				s.Topic("orders.new", client.TopicSpec{})
				s.Group("billing", "orders.new", deadLetterTopic)
				ops := s.Client("ops")

				for _, topic := range []string{"orders.eu", "orders.secret"} {
					s.Publish(topic, pagetest.Orders(1)...)
					ops.Do("PATCH", "/v1/groups/billing", `{"topics":["`+topic+`"]}`).Want(200)
					s.Reject("billing", "failed in "+topic)
				}
				ops.Do("PATCH", "/v1/groups/billing", `{"topics":["orders.new"]}`).Want(200)

				get(ops, "v1/groups/billing").Want(200, `"dead":2`)
				see(t, get(ops, ""), 200, "billing It has given up on 2 records", "!without a worker")
				see(t, get(ops, "group?name=billing"), 200, "Dead records 2", "failed in orders.eu", "failed in orders.secret")

				billing := s.Client("billing")
				get(billing, "v1/groups/billing").Want(200, `"dead":1,"incomplete":true`)
				see(t, get(billing, ""), 200, "billing It has given up on 1 record", "!secret")

				// A dead letter outlasts the topic of its job, and a parked record does not.
				ops.Do("DELETE", "/v1/topics/orders.eu", "")
				get(ops, "v1/groups/billing").Want(200, map[string]string{"parked": `"dead":1,`, "copied": `"dead":2}`}[name])
			})
		})
	}
}

func TestKafkaConsumerThatOnlyCommitsIsAWorker(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		s.Publish("orders.eu", pagetest.Orders(5)...)
		kafkatest.Do[kmsg.Response](kafkatest.Dial(t, s.Leader(), "ops"), &kmsg.OffsetCommitRequest{Version: 5,
			Group: "stream", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "orders.eu",
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 2}}}}})

		see(t, get(s.Client("ops"), ""), 200, "stream 3", "!health issue")
		time.Sleep(6 * time.Minute)
		see(t, get(s.Client("ops"), ""), 200, "without a worker 1 group stream Kafka It has a backlog of 3 records")
	})
}

func TestOverviewNamesAPendingUpgrade(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		supported := format.FirstServed
		s := pagetest.New(t, brokertest.Options{Memory: true, Nodes: 3, Change: func(o *node.Options) {
			*brokertest.Field[format.ClusterVersion](o.Peers, "versionMax") = supported
		}})

		see(t, get(s.Client("ops"), ""), 200, "!finalize-upgrade")

		supported = format.Latest
		for _, id := range s.IDs {
			s.Stop(id)
			s.Start(id)
		}

		time.Sleep(10 * time.Second) // The nodes reconnect.
		see(t, get(webtest.Dial(t, s.AwaitLeader(), "ops"), ""), 200, "3 nodes, healthy", format.Latest.FinalizeCommand())
	})
}

func TestOverviewSaysThatDeadLettersAreHidden(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		s.Publish("orders.eu", pagetest.Orders(1)...)
		s.Group("billing", "orders.eu", "orders.secret")
		s.Reject("billing", "broken")

		for _, page := range []string{"", "groups"} {
			see(t, get(s.Client("billing"), page), 200, "1 of the groups may have dead records")
			see(t, get(s.Client("ops"), page), 200, "!cannot see")
		}
	})
}

package web_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// traceback is longer than a line of a table, and names its error only at the end.
var traceback = "Traceback (most recent call last):\n" +
	strings.Repeat("  File \"/srv/shop/tasks.py\", line 17, in charge\n", 8) + "KeyError: 'iban'"

func order(offset int64) client.RecordPosition {
	return client.RecordPosition{Topic: "orders.eu", Offset: offset}
}

func (s *troubleSite) stateOf(group string, offset int64) protocol.RecordInGroup {
	s.t.Helper()
	status, err := s.Ops.Groups().RecordStatus(s.t.Context(), order(offset))
	clienttest.Check(s.t, err)
	for _, g := range status.Groups {
		if g.Group == group {
			return g
		}
	}
	return protocol.RecordInGroup{}
}

// wantStates checks the states of the records from offset 0 on. Attempts follow a state, as in "dead:2".
func (s *troubleSite) wantStates(group, want string) {
	s.t.Helper()
	var got []string
	for offset := range strings.Fields(want) {
		g := s.stateOf(group, int64(offset))
		got = append(got, strings.TrimSuffix(fmt.Sprintf("%s:%d", g.State, g.Attempts), ":0"))
	}
	if strings.Join(got, " ") != want {
		s.t.Fatalf("%s: got the states %q, want %q", group, got, want)
	}
}

// take returns the next deliveries of a group. Their leases last while the consumer is open.
func (s *troubleSite) take(group string, count int) (jobs []*client.Delivery, stop func()) {
	s.t.Helper()
	consumer, err := s.Ops.OpenConsumer(s.t.Context(), group, client.ConsumeOptions{Window: 1})
	clienttest.Check(s.t, err)
	s.t.Cleanup(func() { consumer.Close() })

	ctx, cancel := context.WithTimeout(s.t.Context(), 20*time.Second)
	defer cancel()
	for range count {
		job, err := consumer.Next(ctx)
		clienttest.Check(s.t, err)
		jobs = append(jobs, job)
		if job.Offset != 3 {
			clienttest.Check(s.t, s.settle(job))
		}
	}

	time.Sleep(time.Second) // Only some settlements wait for their confirmation.
	return jobs, func() { consumer.Close() }
}

// settle does what a job's body says.
func (s *troubleSite) settle(job *client.Delivery) error {
	switch string(job.Body) {
	case "fail":
		job.NackWith(client.NackOptions{Delay: new(time.Hour), Reason: traceback})
		return nil
	case "reject":
		return job.Term(s.t.Context(), traceback)
	case "postpone":
		return job.Postpone(time.Hour)
	}
	return job.AckSync(s.t.Context())
}

func (s *troubleSite) publishJobs(bodies ...string) {
	for _, body := range bodies {
		s.Publish("orders.eu", client.Record{Key: []byte("ada"), Body: []byte(body)})
	}
}

func TestRecordStatusShowsEachGroup(t *testing.T) {
	withTroubleSite(t, brokertest.Options{Nodes: 3}, client.TopicSpec{}, func(s *troubleSite) {
		s.Group("audit", "orders.eu", "orders.dead")
		s.publishJobs("succeed", "fail", "reject", "run", "wait")
		s.Publish("orders.eu", client.Record{TTL: time.Second})
		s.take("billing", 4)
		s.take("audit", 3)
		kafkatest.Do[kmsg.Response](kafkatest.Dial(s.t, s.Leader(), "ops"), &kmsg.OffsetCommitRequest{Version: 5,
			Group: "flink", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "orders.eu",
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}}}}})
		_, err := s.Ops.Groups().Create(s.t.Context(), "late", client.GroupSpec{Topics: []string{"orders.eu"}},
			client.Latest())
		clienttest.Check(s.t, err)
		time.Sleep(2 * time.Second)

		s.wantStates("billing", "finished retrying:1 dead:1 running:1 waiting expired")
		s.wantStates("audit", "finished retrying:1 dead:1")
		s.wantStates("flink", "finished waiting")
		s.wantStates("late", "skipped")
		for _, offset := range []int64{1, 2} {
			if got := s.stateOf("audit", offset).Error; got != traceback {
				s.t.Errorf("offset %d has the error %q", offset, got)
			}
		}

		for _, n := range s.Nodes {
			h := webtest.Dial(s.t, n, "ops")
			get(h, "v1/topics/orders.eu/record-status?offset=3").Want(200, `"state":"running"`, `client/ops"`, `"address":"`)
			see(s.t, get(h, "record?topic=orders.eu&offset=1"), 200, "billing retrying 1 attempt Due", "KeyError: 'iban'",
				"Retry now Set aside")
			see(s.t, get(h, "group?name=billing"), 200, "Failed: Traceback (most recent call last): … KeyError: 'iban'")
		}

		// A worker sees its own group, and gets no buttons. A publisher sees no group.
		see(s.t, get(s.Client("billing"), "record?topic=orders.eu&offset=1"), 200, "KeyError", "!audit", "!Retry now")
		get(s.Client("shop"), "v1/topics/orders.eu/record-status?offset=1").Want(200, `"groups":[]`)
		get(s.Client("ops"), "v1/topics/orders.eu/record-status?offset=6").Want(404, "next offset is 6")
	})
}

func TestRetryAndSetAsideSurviveAFailover(t *testing.T) {
	withTroubleSite(t, brokertest.Options{Nodes: 3}, client.TopicSpec{}, func(s *troubleSite) {
		s.Group("audit", "orders.eu", "orders.dead")
		s.publishJobs("fail", "fail", "postpone", "run", "wait")
		_, stop := s.take("billing", 4)
		_, stopAudit := s.take("audit", 3)
		stopAudit()

		groups, ctx := s.Ops.Groups(), s.t.Context()
		for _, err := range []error{groups.SetAside(ctx, "billing", order(3)), groups.Retry(ctx, "billing", order(4))} {
			if !errors.Is(err, client.ErrConflict) {
				s.t.Errorf("a running or waiting job: got %v, want a conflict", err)
			}
		}

		// The group is paused, so that the retry is still there after the failover.
		clienttest.Check(s.t, clienttest.ErrOf(groups.Pause(ctx, "billing")))
		follower := webtest.Dial(s.t, s.Followers()[0], "ops")
		see(s.t, post(follower, "change?group=billing", "op", "retry", "topic", "orders.eu", "at", "0.0"), 200, "is due now")
		follower.Do("POST", "/v1/groups/billing/set-aside", `{"topic":"orders.eu","offset":4}`).Want(200, `"count":1`)
		s.wantStates("billing", "retrying:1 retrying:1 retrying running:1 dead")
		s.wantStates("audit", "retrying:1 retrying:1 retrying waiting waiting")

		see(s.t, post(follower, "change?group=audit", "op", "set-aside", "all", ""), 200, "Set aside 2 records")
		stop()
		s.Stop(s.Leader().ID)
		s.AwaitLeader()

		s.wantStates("audit", "dead:1 dead:1 retrying waiting waiting")
		if got := s.stateOf("audit", 0).Error; !strings.HasPrefix(got, "set aside by") || !strings.HasSuffix(got, traceback) {
			s.t.Errorf("the dead record has the reason %q", got)
		}

		clienttest.Check(s.t, clienttest.ErrOf(groups.Resume(ctx, "billing")))
		if jobs, _ := s.take("billing", 1); jobs[0].Offset != 0 || jobs[0].Attempt != 2 {
			s.t.Errorf("got attempt %d of offset %d, want attempt 2 of offset 0", jobs[0].Attempt, jobs[0].Offset)
		}
		if due := time.Until(s.stateOf("billing", 1).Time); due < 50*time.Minute {
			s.t.Errorf("the other retry is due in %v", due)
		}
	})
}

func TestOperatorFreesTheKeyOfAFailedJob(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		groups, ctx := s.Ops.Groups(), s.t.Context()
		spec := client.GroupSpec{Topics: []string{"orders.eu"}, Order: protocol.OrderKey}
		clienttest.Check(s.t, clienttest.ErrOf(groups.Create(ctx, "ordered", spec, client.Earliest())))
		s.publishJobs("fail", "skip me", "succeed")

		next := func(want int64) {
			s.t.Helper()
			jobs, stop := s.take("ordered", 1)
			stop()
			if jobs[0].Offset != want {
				s.t.Fatalf("got offset %d, want %d", jobs[0].Offset, want)
			}
		}

		next(0)
		clienttest.Check(s.t, groups.Retry(ctx, "ordered", order(0)))
		next(0)
		clienttest.Check(s.t, groups.SetAside(ctx, "ordered", order(1)))
		clienttest.Check(s.t, groups.SetAside(ctx, "ordered", order(0)))
		next(2)
		s.wantStates("ordered", "dead:2 dead finished")

		for dead, err := range groups.DeadRecords(ctx, "ordered") {
			clienttest.Check(s.t, err)
			clienttest.Check(s.t, clienttest.ErrOf(groups.Replay(ctx, "ordered", dead)))
			break
		}
		next(0)
	})
}

func TestARecordThatIsNoJobCannotBeSetAside(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		ops := s.Client("ops")
		ops.Do("PUT", "/v1/groups/eu", `{"topics":["orders.eu"],"filter_headers":[{"name":"region","value":"eu"}]}`).Want(200)
		s.Publish("orders.eu", client.Record{TTL: time.Second})
		time.Sleep(2 * time.Second)

		const record = `{"topic":"orders.eu","offset":0}`
		ops.Do("POST", "/v1/groups/eu/set-aside", record).Want(409, "the group skips it")
		ops.Do("POST", "/v1/groups/billing/set-aside", record).Want(409, "it has expired")
	})
}

func TestARetriedJobStaysFailed(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.publishJobs("fail")
		groups, ctx := s.Ops.Groups(), s.t.Context()
		for range 2 {
			_, stop := s.take("billing", 1)
			stop()
			clienttest.Check(s.t, groups.Retry(ctx, "billing", order(0)))
		}
		clienttest.Check(s.t, groups.Retry(ctx, "billing", order(0)))

		info, err := groups.Get(ctx, "billing")
		clienttest.Check(s.t, err)
		r := info.Retries.List[0]
		if r.Postponed || r.Attempt != 2 || r.Reason != "retried by an operator: "+traceback {
			s.t.Errorf("got the retry %+v, want the second failure", r)
		}
		s.want(protocol.TroubleFailing)
	})
}

func TestAllRetriesAreNotLimitedToAPartition(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.Client("ops").Do("POST", "/v1/groups/billing/set-aside", `{"all":true,"partition":0}`).Want(400, "either")
	})
}

func TestDescribeDoesNotAllowCopyingARecord(t *testing.T) {
	const document = `bindings:
  - identity: spiffe://test.example/client/root
    allow: [{verbs: [admin]}, {verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}]
  - identity: spiffe://test.example/client/tenant
    allow:
      - {verbs: [describe], topics: [secret]}
      - {verbs: [publish, manage], topics: [own.>]}
`
	inBubble(t, brokertest.Options{Policy: document}, func(t *testing.T, c *brokertest.Cluster) {
		root, tenant := webtest.Dial(t, c.Nodes["n1"], "root"), webtest.Dial(t, c.Nodes["n1"], "tenant")
		root.Do("PUT", "/v1/topics/secret", `{}`).Want(200)
		tenant.Do("PUT", "/v1/groups/own.g", `{"topics":["secret"],"dead_letter":"own.dead"}`).Want(200)
		root.Do("POST", "/v1/topics/secret/records", "x").Want(200)

		const record = `{"topic":"secret","offset":0}`
		tenant.Do("POST", "/v1/groups/own.g/set-aside", record).Want(403, "subscribe")
		root.Do("POST", "/v1/groups/own.g/set-aside", record).Want(200)
	})
}

func TestPagesOfferNoChangeThatAQueueDenies(t *testing.T) {
	const document = `bindings:
  - identity: spiffe://test.example/client/root
    allow: [{verbs: [admin]}, {verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}]
  - identity: spiffe://test.example/client/tenant
    allow:
      - {verbs: [describe], topics: [jobs], groups: [workers]}
      - {verbs: [manage], topics: [workers]}
`
	inBubble(t, brokertest.Options{Policy: document}, func(t *testing.T, c *brokertest.Cluster) {
		root, tenant := webtest.Dial(t, c.Nodes["n1"], "root"), webtest.Dial(t, c.Nodes["n1"], "tenant")
		root.Do("PUT", "/v1/topics/jobs", `{"queue":true}`).Want(200)
		root.Do("PUT", "/v1/groups/workers", `{"topics":["jobs"]}`).Want(200)
		root.Do("POST", "/v1/topics/jobs/records", "x").Want(200)

		see(t, get(root, "group?name=workers"), 200, "Pause", "Reset")
		see(t, get(root, "record?topic=jobs&offset=0"), 200, "waiting", "Set aside")
		see(t, get(tenant, "group?name=workers"), 200, "Pause", "!Reset")
		see(t, get(tenant, "record?topic=jobs&offset=0"), 200, "waiting", "!Set aside")
	})
}

func TestALongErrorKeepsItsLastLine(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.publishJobs("succeed", "succeed", "succeed", "run")
		jobs, _ := s.take("billing", 4)
		clienttest.Check(s.t, jobs[3].Term(s.t.Context(), "Traceback"+strings.Repeat("\n  File ü", 200)+"\nKeyError"))

		got := s.stateOf("billing", 3).Error
		if !strings.HasPrefix(got, "Traceback") || !strings.HasSuffix(got, "\nKeyError") {
			s.t.Errorf("got the error %q", got)
		}
	})
}

func TestStatusOfAJobThatItsQueueHasDeleted(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{Queue: true}, func(s *troubleSite) {
		s.Publish("orders.eu", pagetest.Orders(1)...)
		s.take("billing", 1)
		time.Sleep(time.Minute)
		see(s.t, get(s.Client("ops"), "record?topic=orders.eu&offset=0"), 200, "billing finished", "no record at this offset")
		see(s.t, get(s.Client("ops"), "topics"), 200, "orders.eu queue", "until acknowledged", "!no limit")
	})
}

package web_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// troubleSite has the group billing, which consumes the topic orders.eu.
type troubleSite struct {
	*pagetest.Site
	t *testing.T
}

func withTroubleSite(t *testing.T, o brokertest.Options, spec client.TopicSpec, test func(*troubleSite)) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		o.Memory = true
		s := &troubleSite{pagetest.New(t, o), t}
		s.Topic("orders.eu", spec)
		s.Group("billing", "orders.eu", "")
		test(s)
	})
}

// work runs a worker until it is stopped, or the test ends.
func (s *troubleSite) work(handle func(context.Context, *client.Delivery) error) (stop func()) {
	stop = tick.Start(s.t.Context(), func(ctx context.Context) {
		_ = s.Ops.Consume(ctx, "billing", client.ConsumeOptions{}, handle)
	})
	s.t.Cleanup(stop)
	return stop
}

func succeed(context.Context, *client.Delivery) error { return nil }

// want checks that the API, the pages and the metrics agree on the troubles of the group, on every node.
func (s *troubleSite) want(kinds ...protocol.TroubleKind) {
	s.t.Helper()

	info, err := s.Ops.Groups().Get(s.t.Context(), "billing")
	clienttest.Check(s.t, err)

	var got []protocol.TroubleKind
	for _, trouble := range info.Troubles {
		got = append(got, trouble.Kind)
	}
	if !slices.Equal(got, kinds) {
		s.t.Fatalf("got the troubles %q, want %q", got, kinds)
	}

	for _, n := range s.Nodes {
		h := webtest.Dial(s.t, n, "ops")
		overview := get(h, "")
		if len(kinds) == 0 {
			see(s.t, overview, 200, "!health issue")
		}

		for _, trouble := range info.Troubles {
			name := strings.Replace(string(trouble.Kind), "jobs", "records", 1)
			see(s.t, overview, 200, fmt.Sprintf("%s 1 group billing", name), trouble.Text+" "+trouble.Next)
			see(s.t, get(h, "group?name=billing"), 200, fmt.Sprint(name, " ", trouble.Text))
			see(s.t, get(h, "groups"), 200, name)
			get(h, "v1/groups?lag=true").Want(200, fmt.Sprintf(`"kind":%q`, trouble.Kind))
		}
	}

	metrics := get(webtest.Dial(s.t, s.Leader(), "ops"), "metrics")
	for _, kind := range protocol.TroubleKinds() {
		value := 0
		if slices.Contains(kinds, kind) {
			value = 1
		}
		metrics.Want(200, fmt.Sprintf("waxwing_group_trouble{group=\"billing\",trouble=%q} %d\n", kind, value))
	}
}

func (s *troubleSite) wantLost(count int) {
	s.t.Helper()
	series := fmt.Sprintf("waxwing_group_lost_records_total{group=\"billing\"} %d\n", count)
	get(webtest.Dial(s.t, s.Leader(), "ops"), "metrics").Want(200, series)
}

func TestLostJobsStayInTheOverview(t *testing.T) {
	withTroubleSite(t, brokertest.Options{Nodes: 3}, client.TopicSpec{MaxAge: 20 * time.Second}, func(s *troubleSite) {
		s.Publish("orders.eu", pagetest.Orders(537)...)
		time.Sleep(time.Second) // The followers apply the last records after their acknowledgement.
		s.want(protocol.TroubleNoWorker)

		time.Sleep(90 * time.Second)
		s.want(protocol.TroubleLosingJobs)
		s.wantLost(537)
		see(s.t, get(s.Client("billing"), ""), 200, "deleted 537 records")

		// A restart of the leader forgets nothing.
		leader := s.Leader().ID
		s.Stop(leader)
		s.Start(leader)
		time.Sleep(10 * time.Second)
		s.want(protocol.TroubleLosingJobs)
	})
}

func TestPausedGroupThatLosesJobsIsToldToResume(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{MaxRecords: 10}, func(s *troubleSite) {
		_, err := s.Ops.Groups().Pause(s.t.Context(), "billing")
		clienttest.Check(s.t, err)
		s.Publish("orders.eu", pagetest.Orders(30)...)

		time.Sleep(time.Minute)
		s.want(protocol.TroubleLosingJobs)
		see(s.t, get(s.Client("ops"), ""), 200, "waxwing group resume billing", "!Add workers")
	})
}

func TestLossEndsAnHourAfterTheGroupWorksAgain(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{MaxRecords: 10}, func(s *troubleSite) {
		s.Publish("orders.eu", pagetest.Orders(30)...)
		time.Sleep(time.Minute)
		s.want(protocol.TroubleLosingJobs, protocol.TroubleNoWorker)

		s.work(succeed)
		time.Sleep(50 * time.Minute)
		s.want(protocol.TroubleLosingJobs)

		time.Sleep(11 * time.Minute)
		s.want()
		s.wantLost(20)
	})
}

func TestExpiredJobsHideNoLossInAnotherPartition(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{MaxAge: 20 * time.Second}, func(s *troubleSite) {
		s.Topic("orders.us", client.TopicSpec{})
		s.Client("ops").Do("PATCH", "/v1/groups/billing", `{"topics":["orders.eu","orders.us"]}`).Want(200)
		s.Publish("orders.us", slices.Repeat([]client.Record{{TTL: time.Second}}, 10)...)
		s.Publish("orders.eu", pagetest.Orders(7)...)

		time.Sleep(90 * time.Second)
		s.want(protocol.TroubleLosingJobs)
		see(s.t, get(s.Client("ops"), ""), 200, "deleted 7 records")
	})
}

func TestExpiredJobsAreNotLost(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.Publish("orders.eu", client.Record{TTL: 20 * time.Second})
		time.Sleep(30 * time.Second)
		clienttest.Check(s.t, clienttest.ErrOf(s.Ops.Topics().Purge(s.t.Context(), "orders.eu")))
		s.want()
	})
}

func TestFailingJobsShowBesideSuccessfulOnes(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.Publish("orders.eu", client.Record{Body: []byte("urgent")})
		s.work(func(_ context.Context, job *client.Delivery) error {
			if string(job.Body) == "urgent" {
				return errors.New("no database")
			}
			return nil
		})

		for range 4 {
			s.Publish("orders.eu", pagetest.Orders(50)...)
			time.Sleep(30 * time.Second)
			s.want(protocol.TroubleFailing)
		}
	})
}

func TestAnOutageShowsDuringTheFirstBackoff(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.Client("ops").Do("PATCH", "/v1/groups/billing", `{"backoff":["1h"]}`).Want(200)
		s.Publish("orders.eu", pagetest.Orders(10)...)
		s.work(func(context.Context, *client.Delivery) error { return errors.New("no database") })

		time.Sleep(time.Minute)
		s.want(protocol.TroubleFailing)
	})
}

func TestOverdueScheduledRecordsStallTheirGroup(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.Client("shop").Do("POST", "/v1/topics/orders.eu/scheduled?due=10s", `{"body":"x"}`,
			"Content-Type", "application/json").Want(200)
		document := strings.NewReplacer(`[publish], topics: ["orders.>"]`, `[publish], topics: [other]`,
			"publish orders.eu", "publish other").Replace(pagetest.Policy)
		_, err := admin.New(s.Ops).Policy().Apply(s.t.Context(), admin.PolicyChange{Document: []byte(document), Expect: 1})
		clienttest.Check(s.t, err)
		s.want()

		time.Sleep(20 * time.Second)
		s.want(protocol.TroubleStalled)
		see(s.t, get(s.Client("ops"), "group?name=billing"), 200, "overdue", "waxwing group show")
	})
}

func TestOldFailuresMakeNoPostponedJobATrouble(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.work(func(_ context.Context, job *client.Delivery) error {
			switch {
			case job.Offset > 0:
				return client.Postpone(time.Hour)
			case job.Attempt < 5:
				return errors.New("no database")
			}
			return nil
		})

		s.Publish("orders.eu", pagetest.Orders(1)...)
		time.Sleep(5 * time.Minute)
		s.want()

		s.Publish("orders.eu", pagetest.Orders(1)...)
		time.Sleep(10 * time.Second)
		s.want()
	})
}

func TestFailingGroup(t *testing.T) {
	withTroubleSite(t, brokertest.Options{Nodes: 3}, client.TopicSpec{}, func(s *troubleSite) {
		s.Publish("orders.eu", pagetest.Orders(1)...)
		stop := s.work(func(context.Context, *client.Delivery) error { return errors.New("no database") })
		for range 4 {
			time.Sleep(45 * time.Second)
			s.want(protocol.TroubleFailing)
		}
		stop()

		s.work(succeed)
		clienttest.Check(s.t, clienttest.ErrOf(s.Ops.Groups().RetryAll(s.t.Context(), "billing")))
		time.Sleep(time.Second)
		s.want()
	})
}

func TestStalledGroup(t *testing.T) {
	withTroubleSite(t, brokertest.Options{Nodes: 3}, client.TopicSpec{}, func(s *troubleSite) {
		consumer, err := s.Ops.OpenConsumer(s.t.Context(), "billing", client.ConsumeOptions{})
		clienttest.Check(s.t, err)
		defer consumer.Close()

		s.Publish("orders.eu", pagetest.Orders(3)...)
		time.Sleep(50 * time.Second)
		s.want()

		time.Sleep(20 * time.Second)
		s.want(protocol.TroubleStalled)

		_, err = consumer.Next(s.t.Context())
		clienttest.Check(s.t, err)
		s.want()
	})
}

func TestGroupWhoseAuthorIsRevokedCannotWriteDeadLetters(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		const author = "spiffe://test.example/client/author"
		ops := s.Client("ops")
		binding := "bindings:\n  - {identity: " + author + ", roles: [operator]}\n"
		document := strings.Replace(pagetest.Policy, "bindings:\n", binding, 1)
		_, err := admin.New(s.Ops).Policy().Apply(s.t.Context(), admin.PolicyChange{Document: []byte(document), Expect: 1})
		clienttest.Check(s.t, err)

		s.Client("author").Do("PATCH", "/v1/groups/billing", `{"dead_letter":"orders.secret"}`).Want(200)
		s.want()

		_, err = admin.New(s.Ops).Revocations().Add(s.t.Context(), admin.Revocation{Identity: author}, admin.RevokeOptions{})
		clienttest.Check(s.t, err)
		s.want(protocol.TroubleNoDeadLetters)
		see(s.t, get(s.Client("billing"), ""), 200, "!health issue", "!author")

		s.Publish("orders.eu", pagetest.Orders(1)...)
		s.Reject("billing", "broken")
		s.want(protocol.TroubleNoDeadLetters, protocol.TroubleDeadJobs)
		see(s.t, get(ops, "group?name=billing"), 200, "Dead records 1 1 of them parked")

		// This is the next step that the trouble names.
		ops.Do("PATCH", "/v1/groups/billing", `{"dead_letter":"orders.secret"}`).Want(200)
		s.want(protocol.TroubleDeadJobs)
	})
}

func TestIntendedDelaysAreNoTrouble(t *testing.T) {
	cases := map[string]func(*troubleSite){
		"paused": func(s *troubleSite) {
			s.Client("ops").Do("PATCH", "/v1/topics/orders.eu", `{"max_age":"1h"}`).Want(200)
			_, err := s.Ops.Groups().Pause(s.t.Context(), "billing")
			clienttest.Check(s.t, err)
			s.Publish("orders.eu", pagetest.Orders(3)...)
		},
		"long jobs": func(s *troubleSite) {
			s.Client("ops").Do("PATCH", "/v1/topics/orders.eu", `{"max_age":"1h"}`).Want(200)
			s.Publish("orders.eu", pagetest.Orders(3)...)
			s.work(func(ctx context.Context, _ *client.Delivery) error {
				<-ctx.Done()
				return nil
			})
		},
		"a time to live, and no worker": func(s *troubleSite) {
			s.Publish("orders.eu", client.Record{TTL: 8 * time.Second}, client.Record{TTL: 8 * time.Second})
		},
		"postponed jobs": func(s *troubleSite) {
			s.Client("ops").Do("PATCH", "/v1/topics/orders.eu", `{"max_age":"1h"}`).Want(200)
			s.Publish("orders.eu", pagetest.Orders(5)...)
			s.work(func(context.Context, *client.Delivery) error { return client.Postpone(20 * time.Second) })
		},
		"a job that fails now and then": func(s *troubleSite) {
			s.Publish("orders.eu", pagetest.Orders(40)...)
			s.work(func(_ context.Context, job *client.Delivery) error {
				time.Sleep(time.Second)
				if job.Offset%4 == 0 && job.Attempt == 1 {
					return errors.New("try again")
				}
				return nil
			})
		},
	}

	for name, begin := range cases {
		t.Run(name, func(t *testing.T) {
			withTroubleSite(t, brokertest.Options{}, client.TopicSpec{MaxAge: time.Minute}, func(s *troubleSite) {
				begin(s)
				for range 8 {
					time.Sleep(25 * time.Second)
					s.want()
				}
			})
		})
	}
}

func TestErasureReportsAPostponedJob(t *testing.T) {
	options := brokertest.Options{Nodes: 3, Change: func(o *node.Options) { o.Replica.EraseWithin = time.Minute }}
	withTroubleSite(t, options, client.TopicSpec{}, func(s *troubleSite) {
		logtest.Expect(s.t, "erasure deletes records")
		brief := client.Record{TTL: 5 * time.Second}
		s.Publish("orders.eu", brief, brief, client.Record{})
		s.work(func(_ context.Context, job *client.Delivery) error {
			if job.Offset == 0 {
				return nil
			}
			return client.Postpone(24 * time.Hour)
		})

		time.Sleep(time.Minute)
		s.want(protocol.TroubleLosingJobs)
		see(s.t, get(s.Client("ops"), ""), 200, "Erasure has deleted 1 record ")

		// A later round does not count the job again.
		s.Publish("orders.other", brief)
		time.Sleep(time.Minute)
		s.wantLost(1)
		get(s.Client("ops"), "v1/groups/billing").Want(200, `"lost":0`)
	})
}

func TestTroublesOfAKafkaGroup(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := &troubleSite{pagetest.New(t, brokertest.Options{Memory: true}), t}
		s.Topic("orders.eu", client.TopicSpec{MaxAge: 7 * time.Minute})
		s.Publish("orders.eu", pagetest.Orders(5)...)

		commit := func(offset int64) {
			kafkatest.Do[kmsg.Response](kafkatest.Dial(t, s.Leader(), "ops"), &kmsg.OffsetCommitRequest{Version: 5,
				Group: "billing", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "orders.eu",
					Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}}}})
		}

		// To reset offsets, KafkaJS commits -2, which stands for the first record.
		commit(-2)
		s.want()

		commit(2)
		time.Sleep(6 * time.Minute)
		s.want(protocol.TroubleNoWorker)

		time.Sleep(3 * time.Minute)
		s.want(protocol.TroubleLosingJobs)
		s.wantLost(3)
	})
}

func TestGroupPageShowsTheAddressesOfWorkers(t *testing.T) {
	withTroubleSite(t, brokertest.Options{Nodes: 3}, client.TopicSpec{}, func(s *troubleSite) {
		s.Publish("orders.eu", pagetest.Orders(1)...)
		webtest.Dial(s.t, s.Followers()[0], "billing").Do("POST", "/v1/groups/billing/take?wait=5s", "").Want(200)
		s.work(succeed)
		time.Sleep(time.Second)

		info, err := s.Ops.Groups().Get(s.t.Context(), "billing")
		clienttest.Check(s.t, err)
		if len(info.Members.List) != 2 {
			s.t.Fatalf("got the members %+v, want two", info.Members.List)
		}

		for _, m := range info.Members.List {
			if m.Address == "" {
				s.t.Errorf("%s has no address", m.Identity)
			}
			see(s.t, get(s.Client("ops"), "group?name=billing"), 200, m.ID+" "+m.Address)
		}
	})
}

// TestNextStepIsSafeToPaste: a tenant chooses the name of its group, and the admin runs the command.
func TestNextStepIsSafeToPaste(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.Publish("orders.eu", pagetest.Orders(5)...)

		commands := map[string]string{
			"old.v2":         "'waxwing group rm old.v2'",
			"old$(touch it)": "'waxwing group rm GROUP'",
			"--yes":          "'waxwing group rm GROUP'",
		}
		for name := range commands {
			kafkatest.Do[kmsg.Response](kafkatest.Dial(s.t, s.Leader(), "ops"), &kmsg.OffsetCommitRequest{Version: 5,
				Group: name, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "orders.eu",
					Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 2}}}}})
		}
		time.Sleep(6 * time.Minute)

		for name, want := range commands {
			info, err := s.Ops.Groups().Get(s.t.Context(), name)
			clienttest.Check(s.t, err)
			if len(info.Troubles) != 1 || !strings.Contains(info.Troubles[0].Next, want) {
				s.t.Errorf("the group %q has the troubles %+v, want one that advises %s", name, info.Troubles, want)
			}
		}
	})
}

func TestAStarvedRankIsStalled(t *testing.T) {
	withTroubleSite(t, brokertest.Options{Nodes: 3}, client.TopicSpec{}, func(s *troubleSite) {
		s.Topic("orders.urgent", client.TopicSpec{})
		webtest.Dial(s.t, s.Leader(), "ops").
			Do("PATCH", "/v1/groups/billing", `{"topics":["orders.*"],"ranks":["orders.urgent"]}`).
			Want(200, `"ranks":["orders.urgent"]`)

		s.Publish("orders.urgent", pagetest.Orders(10)...)
		s.Publish("orders.eu", pagetest.Orders(3)...)
		s.work(func(ctx context.Context, job *client.Delivery) error {
			if job.Topic == "orders.eu" {
				tick.Pause(ctx, time.Hour)
			}
			tick.Pause(ctx, 10*time.Second)
			return nil
		})

		time.Sleep(45 * time.Second)
		s.want()

		time.Sleep(30 * time.Second)
		s.want(protocol.TroubleStalled)
		h := webtest.Dial(s.t, s.Leader(), "ops")
		see(s.t, get(h, "group?name=billing"), 200, "The lowest priority has a backlog of 3 records", "orders.urgent 75 s 3",
			"All others 75 s 3")
		get(h, "v1/groups/billing").Want(200, `"rank_lags":[{"rank":"orders.urgent","records":3,"seconds":75`,
			`{"rank":"","records":3,"seconds":75`)

		// The worker has reached the lowest rank. Its job takes long, which is no trouble.
		time.Sleep(2 * time.Minute)
		s.want()
	})
}

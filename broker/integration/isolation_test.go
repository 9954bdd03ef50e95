package integration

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

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func TestGroupsGetNoDeepPatterns(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		groups := q.as("stranger").Groups()
		spec := func(patterns ...string) client.GroupSpec { return client.GroupSpec{Topics: patterns} }
		deep := "g" + strings.Repeat(".x", 15) + ".*"

		q.must(groups.Create(ctx, "g.new", spec(strings.Replace(deep, ".x", "", 1)), client.Earliest()))
		_, created := groups.Create(ctx, "g.deep", spec(deep), client.Earliest())
		_, altered := groups.Alter(ctx, "g.new", spec(deep))
		if !errors.Is(created, client.ErrInvalid) || !errors.Is(altered, client.ErrInvalid) {
			q.Errorf("got %v and %v, want two refusals", created, altered)
		}

		// This group is from an earlier release.
		_, _, err := q.cluster.Leader().Replica.ProposeAndWait(ctx,
			state.Encode(&groupstate.CreateGroup{Name: "g.old", Spec: spec(deep)}))
		q.must(nil, err)
		q.must(groups.Alter(ctx, "g.old", spec(deep, "g.>")))
		q.must(nil, groups.Delete(ctx, "g.old"))
	})
}

// Without a majority nothing is applied, so the log of the leader shows how many commands were let through.
func TestCostlyCommandsOfAnIdentityTakeTurns(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		leader := q.cluster.Leader()
		var conns []*brokertest.Raw
		for i := range 10 {
			q.must(q.as("stranger").Topics().Create(q.Context(), fmt.Sprint("g.t", i), client.TopicSpec{}))
			conns = append(conns, leader.Dial(q, "stranger"))
		}

		for _, follower := range q.cluster.Followers() {
			q.cluster.Kill(follower.ID)
		}

		before := leader.Replica.Status().Last
		for i, conn := range conns {
			conn.Send(&protocol.GroupCreate{Name: fmt.Sprint("g.g", i), Spec: client.GroupSpec{Topics: []string{"g.>"}}})
			synctest.Wait()
		}

		if got := leader.Replica.Status().Last - before; got != 4 {
			q.Errorf("%d commands are in the log, want 4", got)
		}
	})
}

func TestOffsetsOfATransactionAreLimited(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const partitions = 2000
		n := brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true})
		_, err := dial(t, n, "admin").Topics().Create(t.Context(), "t", client.TopicSpec{Partitions: partitions})
		noError(t, err)

		offsets := []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t"}}
		for p := range int32(partitions) {
			offsets[0].Partitions = append(offsets[0].Partitions, kmsg.TxnOffsetCommitRequestTopicPartition{Partition: p})
		}

		k := kafkatest.Dial(t, n, "admin")
		producer := kafkatest.Do[*kmsg.InitProducerIDResponse](k,
			&kmsg.InitProducerIDRequest{Version: 4, TransactionalID: new("id"), TransactionTimeoutMillis: 60_000,
				ProducerID: -1, ProducerEpoch: -1})
		stage := func(group int) int16 {
			request := &kmsg.TxnOffsetCommitRequest{Version: 5, TransactionalID: "id", ProducerID: producer.ProducerID,
				ProducerEpoch: producer.ProducerEpoch, Group: fmt.Sprint("g", group), Generation: -1, Topics: offsets}
			return kafkatest.Do[*kmsg.TxnOffsetCommitResponse](k, request).Topics[0].Partitions[0].ErrorCode
		}

		for group := range 10 {
			if code := stage(group); code != 0 {
				t.Fatalf("group %d got the code %d", group, code)
			}
		}
		if repeated, more := stage(0), stage(10); repeated != 0 || more == 0 {
			t.Errorf("a repeat got the code %d, and one more group %d; want only the second to be refused", repeated, more)
		}
	})
}

func TestGroupsOfATenantCrowdNoOthersOutOfAScrape(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		stranger := q.as("stranger")
		q.must(stranger.Topics().Create(ctx, "g.wide", client.TopicSpec{Partitions: 2000}))
		for i := range 120 {
			_, _, err := q.cluster.Leader().Replica.ProposeAndWait(ctx, state.Encode(&groupstate.CreateGroup{
				Name: topic.Name(fmt.Sprint("g.g", i)), Spec: client.GroupSpec{Topics: []string{"g.wide"}}, By: "stranger"}))
			q.must(nil, err)
		}

		q.publish(3)
		q.createGroup("worker", "g.workers")
		q.joinAndLeave("worker", "g.kafka")

		webtest.Dial(q, q.cluster.Leader(), "admin").Do("GET", "/metrics", "").Want(200,
			`waxwing_group_pending_records{group="g.workers"} 3`, `waxwing_group_pending_records{group="g.kafka"} 3`,
			`waxwing_group_pending_records{group="g.g40"} 0`) // The tenant keeps as many as fit.
	})
}

// strangerMay returns queuePolicy with further verbs for the stranger on one topic.
func strangerMay(verbs, name string) string {
	return strings.Replace(queuePolicy, "auto_create:", fmt.Sprintf(
		"  - {identity: spiffe://test.example/client/stranger, allow: [{verbs: [%s], topics: [%q]}]}\nauto_create:",
		verbs, name), 1)
}

func TestOnlyAnOwnerChoosesADeadLetterTopic(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		q.cluster.Leader().SetPolicy(q.T, strangerMay("publish", "orders"))
		admin := q.as("admin")
		stranger := q.as("stranger")
		q.must(admin.Topics().Create(ctx, "orders", client.TopicSpec{}))
		q.must(stranger.Topics().Create(ctx, "g.jobs", client.TopicSpec{Queue: true}))

		plain := client.GroupSpec{Topics: []string{"g.jobs"}}
		withLetters := client.GroupSpec{Topics: []string{"g.jobs"}, DeadLetter: "orders"}
		q.must(stranger.Groups().Create(ctx, "g.plain", plain, client.Earliest()))
		q.denied(stranger.Groups().Create(ctx, "g.new", withLetters, client.Earliest()))
		q.denied(stranger.Groups().Alter(ctx, "g.plain", withLetters))

		// A service may repeat what an owner has chosen.
		q.must(admin.Groups().Create(ctx, "g.old", withLetters, client.Earliest()))
		q.must(stranger.Groups().Create(ctx, "g.old", withLetters, client.Earliest()))
		q.must(stranger.Groups().Alter(ctx, "g.old", withLetters))
		q.reject(stranger, "g.jobs", "g.old")

		q.cluster.Leader().SetPolicy(q.T, `
bindings:
  - {identity: spiffe://test.example/client/owner, allow: [{verbs: [manage], topics: [orders]}]}
  - {identity: spiffe://test.example/client/admin, allow: [{verbs: [admin]}, {verbs: [manage], topics: [">"]}]}
`)
		time.Sleep(time.Second) // The follower must have the policy.

		owner := q.as("owner")
		err := owner.Topics().Delete(ctx, "orders")
		if !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), "waxwing group rm") ||
			strings.Contains(err.Error(), "g.jobs") {
			q.Errorf("got %v, want a denial with the admin's way out, and without the queue", err)
		}

		q.must(nil, admin.Groups().Delete(ctx, "g.old"))
		q.must(nil, owner.Topics().Delete(ctx, "orders"))
	})
}

// userRecord returns a record with the header "user".
func userRecord(user string) client.Record {
	return client.Record{Headers: []client.Header{{Name: "user", Value: []byte(user)}}}
}

// guessOf returns the settings of a group that takes only the records of one user.
func guessOf(name, user string) client.GroupSpec {
	return client.GroupSpec{Topics: []string{name}, Filters: []client.HeaderFilter{{Name: "user", Value: []byte(user)}}}
}

func TestFiltersConfirmNoGuessedHeader(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		q.cluster.Leader().SetPolicy(q.T, strangerMay("publish", "orders"))
		admin := q.as("admin")
		q.must(admin.Topics().Create(ctx, "orders", client.TopicSpec{}))
		for _, value := range []string{"ada", "bob", "bob"} {
			q.must(admin.Publish(ctx, "orders", userRecord(value)))
		}

		q.must(q.as("stranger").Groups().Create(ctx, "g.guess", guessOf("orders", "ada"), client.Earliest()))

		// The node remembers scans, so the order of the callers matters.
		wantLag := func(who string, want uint64) {
			q.Helper()
			info, err := q.as(who).Groups().Get(ctx, "g.guess")
			if err != nil || info.Lag.Records != want {
				q.Errorf("%s sees the lag %+v, want %d records; %v", who, info.Lag, want, err)
			}
		}
		wantLag("admin", 1)
		wantLag("stranger", 3)
		wantLag("admin", 1)

		q.cluster.Leader().SetPolicy(q.T, strangerMay("subscribe", "orders"))
		time.Sleep(time.Second) // The follower must have the policy.
		wantLag("stranger", 1)
	})
}

// The stranger sends the same requests about a hidden topic before and after it exists.
func TestAnswersDoNotDependOnHiddenTopics(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		leader := q.cluster.Leader()
		leader.SetPolicy(q.T, strings.Replace(strangerMay("describe", ">"), `topics: [">"]}]}
auto_create:`, `topics: [">"]}], deny: [{verbs: [describe], topics: ["hr.>"]}]}
auto_create:`, 1))

		stranger := q.as("stranger")
		spec := client.GroupSpec{Topics: []string{"*.salaries"}, DeadLetter: "g.letters"}
		q.must(stranger.Groups().Create(ctx, "g.probe", spec, client.Earliest()))
		for range 2 {
			q.must(stranger.Publish(ctx, "g.letters", client.Record{}))
		}

		letters, _ := leader.Replica.View().Topic("g.letters")
		guessedID := uint64(letters.Partitions[0]) + 1
		conn := leader.Dial(q, "stranger")

		probe := func(letter int64) (seen []any) {
			info, err := stranger.Groups().Get(ctx, "g.probe")
			q.must(nil, err)
			seen = append(seen, info.Lag.Incomplete)

			for _, m := range []*protocol.DeadSettle{
				{Op: protocol.DeadPurge, Items: []protocol.DeadItem{{ID: guessedID}}},
				{Op: protocol.DeadReplay, Items: []protocol.DeadItem{
					{ID: guessedID, DeadLetterID: uint64(letters.Partitions[0]), DeadLetterOffset: letter}}},
			} {
				m.Group = "g.probe"
				answer := conn.Request(m)
				if settled, ok := answer.(*protocol.DeadRecords); ok {
					settled.Applied = 0
				}
				seen = append(seen, fmt.Sprintf("%+v", answer))
			}
			return seen
		}

		before := probe(0)
		q.must(q.as("admin").Topics().Create(ctx, "hr.salaries", client.TopicSpec{Queue: true, Protected: true}))
		q.must(q.as("admin").Publish(ctx, "hr.salaries", client.Record{}))
		if hidden, _ := leader.Replica.View().Topic("hr.salaries"); uint64(hidden.Partitions[0]) != guessedID {
			q.Fatalf("the topic has the partition %d, want %d", hidden.Partitions[0], guessedID)
		}

		if after := probe(1); !slices.Equal(after, before) {
			q.Errorf("got %v with the topic, and %v without it", after, before)
		}
	})
}

// The admin's worker does the jobs of a group whose filter the stranger has guessed.
func TestWorkOfAFilteredGroupConfirmsNoGuess(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		q.cluster.Leader().SetPolicy(q.T, strings.Replace(strangerMay("manage", "orders"), "[publish, subscribe, manage]",
			"[publish, subscribe, consume, manage]", 1))

		admin := q.as("admin")
		stranger := q.as("stranger")
		q.must(admin.Topics().Create(ctx, "orders", client.TopicSpec{Queue: true}))
		q.must(admin.Groups().Create(ctx, "g.all", client.GroupSpec{Topics: []string{"orders"}}, client.Earliest()))
		q.must(stranger.Groups().Create(ctx, "g.guess", guessOf("orders", "ada"), client.Earliest()))
		for _, user := range []string{"ada", "ada", "bob", "bob"} {
			q.must(admin.Publish(ctx, "orders", userRecord(user)))
		}

		worker, err := admin.OpenConsumer(ctx, "g.guess", client.ConsumeOptions{})
		q.must(nil, err)
		defer worker.Close()

		q.must(worker.Next(ctx)) // The worker holds this job, so the ack floor stays at the start.
		dead, err := worker.Next(ctx)
		q.must(nil, err)
		q.must(nil, dead.Term(ctx, "wrong"))
		time.Sleep(5 * time.Second) // The leader settles the records that the filter leaves out.

		for who, want := range map[string]uint64{"admin": 1, "stranger": 0} {
			c := q.as(who)
			group, err := c.Groups().Get(ctx, "g.guess")
			q.must(nil, err)
			queue, err := c.Topics().Get(ctx, "orders")
			q.must(nil, err)
			loss, err := c.Topics().PreviewPurge(ctx, "orders")
			q.must(nil, err)

			mentions := func(lines []string, text string) uint64 {
				return uint64(strings.Count(strings.Join(lines, "\n"), text))
			}

			for figure, got := range map[string]uint64{
				"dead jobs of the group":   group.Lag.Dead,
				"leases":                   group.Members.InFlight,
				"leases of the member":     group.Members.List[0].Held,
				"dead jobs of the queue":   queue.Attached[0].Dead + queue.Attached[1].Dead,
				"reasons to keep":          mentions(queue.Kept, "1 dead"),
				"dead jobs in the preview": mentions(loss.Lines, "1 dead"),
			} {
				if got != want {
					q.Errorf("%s: %s sees %d, want %d", figure, who, got, want)
				}
			}

			guess := slices.IndexFunc(queue.Attached, func(g protocol.AttachedGroup) bool { return g.Name == "g.guess" })
			pending := []uint64{group.Lag.Records, group.Positions[0].Pending, queue.Attached[guess].Pending}
			if n := map[string]uint64{"admin": 1, "stranger": 4}[who]; !slices.Equal(pending, []uint64{n, n, n}) {
				q.Errorf("%s sees %v pending jobs, want %d everywhere", who, pending, n)
			}

			if mentions(loss.Lines, "g.guess") == 0 {
				q.Errorf("the preview does not warn %s of the group: %q", who, loss.Lines)
			}
		}
	})
}

// writeSecretLetters turns records of a topic that the stranger may not read into dead letters in g.letters.
func (q queueTest) writeSecretLetters(records ...client.Record) {
	ctx := q.Context()
	admin := q.as("admin")
	q.must(admin.Topics().Create(ctx, "secret", client.TopicSpec{}))

	spec := client.GroupSpec{Topics: []string{"secret"}, DeadLetter: "g.letters"}
	q.must(admin.Groups().Create(ctx, "g.workers", spec, client.Earliest()))
	rejecter, err := q.as("worker").OpenConsumer(ctx, "g.workers", client.ConsumeOptions{})
	q.must(nil, err)
	defer rejecter.Close()

	for _, record := range records {
		q.must(admin.Publish(ctx, "secret", record))
		job, err := rejecter.Next(ctx)
		q.must(nil, err)
		q.must(nil, job.Term(ctx, "wrong"))
	}
}

// A dead letter has the headers of its original, so reading it needs the right on that topic too.
func TestFiltersConfirmNoHeaderOfADeadLetter(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		q.writeSecretLetters(client.Record{})
		q.must(q.as("stranger").Groups().Create(ctx, "g.guess", guessOf("g.letters", "ada"), client.Earliest()))

		for who, want := range map[string]uint64{"admin": 0, "stranger": 1} {
			info, err := q.as(who).Groups().Get(ctx, "g.guess")
			if err != nil || info.Lag.Records != want {
				q.Errorf("%s sees the lag %+v, want %d records; %v", who, info.Lag, want, err)
			}
		}
	})
}

// A record that waited behind a dead letter would show that both have the same key.
func TestOrderConfirmsNoKeyOfADeadLetter(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		q.writeSecretLetters(client.Record{Key: []byte("ada")})
		q.must(q.as("admin").Publish(ctx, "g.letters", client.Record{Key: []byte("ada"), Body: []byte("guess")}))

		stranger := q.as("stranger")
		spec := client.GroupSpec{Topics: []string{"g.letters"}, Order: client.OrderKey}
		q.must(stranger.Groups().Create(ctx, "g.guess", spec, client.Earliest()))
		guesser, err := stranger.OpenConsumer(ctx, "g.guess", client.ConsumeOptions{})
		q.must(nil, err)
		defer guesser.Close()

		got, err := guesser.Fetch(ctx, 1, time.Minute)
		if err != nil || len(got) != 1 || string(got[0].Body) != "guess" {
			q.Errorf("got %v, %v; want the record with the guessed key", got, err)
		}
	})
}

// The ack floor would show whether the leader has skipped a dead letter for its headers.
func TestAckFloorConfirmsNoHeaderOfADeadLetter(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		q.writeSecretLetters(userRecord("bob"), userRecord("ada"))

		stranger := q.as("stranger")
		q.must(stranger.Groups().Create(ctx, "g.guess", guessOf("g.letters", "ada"), client.Earliest()))

		// consume works in the group for a while. It returns the offsets that it got, and the ack floor afterwards.
		consume := func(c *client.Client) (offsets []int64, ackFloor int64) {
			consumer, err := c.OpenConsumer(ctx, "g.guess", client.ConsumeOptions{})
			q.must(nil, err)
			defer consumer.Close()

			brief, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			for job, err := consumer.Next(brief); err == nil; job, err = consumer.Next(brief) {
				offsets = append(offsets, int64(job.Offset))
				job.Ack()
			}

			info, err := c.Groups().Get(ctx, "g.guess")
			q.must(nil, err)
			return offsets, int64(info.Positions[0].AckFloor)
		}

		if offsets, ackFloor := consume(stranger); len(offsets) > 0 || ackFloor != 0 {
			q.Errorf("the stranger got the offsets %v and the ack floor %d, want none and 0", offsets, ackFloor)
		}

		// The filter still holds for a member that joins after the leader has scanned the dead letters.
		if offsets, ackFloor := consume(q.as("worker")); !slices.Equal(offsets, []int64{1}) || ackFloor != 2 {
			q.Errorf("the worker got the offsets %v and the ack floor %d, want [1] and 2", offsets, ackFloor)
		}
	})
}

// The member's node gives back the dead letters that the member may not read, and each is due again a second later. One
// round through them takes longer than that, so some are always due. Without a distance it would take no time.
func TestHiddenDeadLettersStarveNoOtherRecord(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const letters, distance = 100, 20 * time.Millisecond
		q := queueTest{T: t, cluster: brokertest.StartCluster(t,
			brokertest.Options{Nodes: 3, Memory: true, Distance: distance, Policy: queuePolicy})}
		q.cluster.AwaitLeader()

		ctx := q.Context()
		q.writeSecretLetters(make([]client.Record, letters)...)
		q.must(q.as("admin").Publish(ctx, "g.letters", client.Record{Body: []byte("public")}))

		stranger := q.as("stranger")
		q.must(stranger.Groups().Create(ctx, "g.readers", client.GroupSpec{Topics: []string{"g.letters"}},
			client.Earliest()))
		reader, err := stranger.OpenConsumer(ctx, "g.readers", client.ConsumeOptions{})
		q.must(nil, err)
		defer reader.Close()

		got, err := reader.Fetch(ctx, 1, 30*time.Second)
		if err != nil || len(got) != 1 || string(got[0].Body) != "public" {
			q.Errorf("got %v, %v; want the record behind the dead letters", got, err)
		}
	})
}

func TestExplainShowsNoQuotaOfHiddenTopics(t *testing.T) {
	suite.Need(t, suite.Check)
	document := `
bindings:
  - {identity: spiffe://test.example/client/admin, allow: [{verbs: [admin]}, {verbs: [publish], topics: [">"]}]}
  - identity: spiffe://test.example/client/stranger
    allow: [{verbs: [publish], topics: [">"]}]
    deny: [{verbs: [publish], topics: ["hr.>"]}]
quotas:
  - {topics: "hr.>", storage: 1MiB}
`

	withAllPorts(t, brokertest.Options{Policy: document}, func(t *testing.T, n *brokertest.Node) {
		for who, want := range map[string]int{"admin": 1, "stranger": 0} {
			decision, err := clientadmin.New(dial(t, n, who)).Policy().Explain(t.Context(), "", "publish", ">")
			if err != nil || len(decision.Quotas) != want {
				t.Errorf("%s sees the quotas %+v, want %d; %v", who, decision.Quotas, want, err)
			}
		}
	})
}

// A taker is a member only while it holds records.
func TestTakersRevealNoHiddenTopic(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		q.publish(1)
		q.createOwnTopic()
		q.createGroup("stranger", "g.probe")
		webtest.Dial(q, q.cluster.Leader(), "worker").Do("POST", "/v1/groups/g.probe/take", "").Want(200, "secret")

		for who, want := range map[string]int{"admin": 1, "stranger": 0} {
			info, err := q.as(who).Groups().Get(q.Context(), "g.probe")
			if err != nil || len(info.Members.List) != want || info.Members.Count != uint64(want) {
				q.Errorf("%s sees the members %+v, want %d; %v", who, info.Members, want, err)
			}
		}
	})
}

func TestHiddenDeadLetterTopicHidesNoOtherRefusal(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		admin := q.as("admin")
		stranger := q.as("stranger")
		q.must(stranger.Topics().Create(ctx, "g.jobs", client.TopicSpec{}))
		q.must(admin.Topics().Create(ctx, "letters", client.TopicSpec{}))

		spec := client.GroupSpec{Topics: []string{"g.jobs"}, DeadLetter: "letters"}
		q.must(admin.Groups().Create(ctx, "g.workers", spec, client.Earliest()))
		q.reject(stranger, "g.jobs", "g.workers")

		for reason, change := range map[string]client.TopicSpec{
			"that you may not see": {Queue: true},
			"compact":              {Queue: true, Compact: true},
		} {
			_, err := stranger.Topics().Alter(ctx, "g.jobs", change)
			if err == nil || !strings.Contains(err.Error(), reason) || strings.Contains(err.Error(), "topic letters") {
				q.Errorf("got %v, want a refusal with %q", err, reason)
			}
		}
	})
}

package integration

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func mustSucceed(t *testing.T, r *brokertest.Raw, requests ...protocol.Message) {
	t.Helper()
	for _, q := range requests {
		if m := r.Request(q); brokertest.Code(m) != 0 {
			t.Fatalf("%v: %#v", q.Kind(), m)
		}
	}
}

// TestFailuresStayOutOfTheRaftLog sends requests that only the state can refuse, to each node of a cluster.
func TestFailuresStayOutOfTheRaftLog(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		limits := session.DefaultLimits()
		limits.Topics = 1
		c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, AllPorts: true,
			Limits: limits})
		spec := protocol.GroupSpec{Topics: []string{"t"}}
		mustSucceed(t, c.Nodes["n1"].Dial(t, "admin"),
			&protocol.TopicCreate{Name: "t", Spec: protocol.TopicSpec{Partitions: 2}},
			&protocol.GroupCreate{Name: "g", Spec: spec})
		time.Sleep(time.Second)
		applied := func() uint64 { return c.Leader().Replica.View().Applied() } // a follower learns of entries late

		for _, n := range c.Nodes {
			r := n.Dial(t, "admin")
			for _, q := range []protocol.Message{
				&protocol.ScheduleCancel{ID: 1},
				&protocol.TopicCreate{Name: "t", Spec: protocol.TopicSpec{Partitions: 3}},
				&protocol.TopicCreate{Name: "beyond.the.limit"},
				&protocol.TopicResolve{Names: []string{"beyond.the.limit"}, Create: true},
				&protocol.TopicAlter{Name: "t", Spec: protocol.TopicSpec{Partitions: 1}},
				&protocol.TopicDelete{Name: "missing"},
				&protocol.TopicPurge{Name: "missing"},
				&protocol.TopicPurge{Name: "t", Incarnation: 99},
				&protocol.TopicDelete{Name: "t", Incarnation: 99},
				&protocol.GroupCreate{Name: "g", Spec: protocol.GroupSpec{Topics: []string{"other"}}},
				&protocol.GroupPause{Name: "missing"},
				&protocol.GroupDelete{Name: "missing"},
				&protocol.GroupReset{Name: "g", Start: protocol.StartEarliest, Resets: 7},
			} {
				synctest.Wait()
				before := applied()
				m := r.Request(q)
				if after := applied(); brokertest.Code(m) == 0 || after != before {
					t.Errorf("%s: %#v got %v and wrote %d entries", n.ID, q, brokertest.Code(m), after-before)
				}
			}

			before, kafka := applied(), kafkatest.Dial(t, n, "admin") // g is no Kafka group
			joined := kafkatest.Do[*kmsg.JoinGroupResponse](kafka, &kmsg.JoinGroupRequest{Version: 3, Group: "g",
				SessionTimeoutMillis: 10_000, RebalanceTimeoutMillis: 10_000, ProtocolType: "consumer",
				Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}})
			kafkatest.Do[*kmsg.OffsetCommitResponse](kafka, &kmsg.OffsetCommitRequest{Version: 7, Group: "g", Generation: -1,
				Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "t",
					Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}}}})
			if after := applied(); joined.ErrorCode == 0 || after != before {
				t.Errorf("%s: Kafka requests got %d and wrote %d entries", n.ID, joined.ErrorCode, after-before)
			}
		}
	})
}

// TestNodeBehindRefusesNothing: a node that has not heard of a topic yet must not answer that it does not exist.
func TestNodeBehindRefusesNothing(t *testing.T) {
	suite.Need(t, suite.Check)
	c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3})
	var admins []*brokertest.Raw
	for _, n := range c.Nodes {
		admins = append(admins, n.Dial(t, "admin"))
	}
	for i := range 9 {
		mustSucceed(t, admins[i%3], &protocol.TopicCreate{Name: "t"})
		mustSucceed(t, admins[(i+1+i/3%2)%3], &protocol.TopicDelete{Name: "t"})
	}
}

// TestFailuresAreRateLimited fails in each protocol. Another connection of the identity is not held up.
func TestFailuresAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true, Limits: session.DefaultLimits(),
			Policy: brokertest.PolicyFor("other", "publish", "t")})
		native := n.Dial(t, "nobody")
		web := webtest.Dial(t, n, "nobody")
		kafka := kafkatest.Dial(t, n, "nobody")
		owner := n.Dial(t, "nobody")
		for range 1000 { // the burst
			native.Request(&protocol.ScheduleCancel{ID: 1})
		}

		// The response to several batches is no error, but lists theirs.
		invalid := &protocol.Publish{Batches: []protocol.PublishBatch{batchTo("no name", 0), batchTo("no name", 1)}}

		for name, fail := range map[string]func(){
			"native":  func() { native.Request(&protocol.ScheduleCancel{ID: 1}) },
			"batches": func() { native.Request(invalid) },
			"https":   func() { web.Do("DELETE", "/v1/scheduled/1", "").Want(404) },
			"denied":  func() { web.Do("GET", "/v1/topics/t/records", "").Want(403) },
			"kafka":   func() { kafkatest.Do[*kmsg.ProduceResponse](kafka, kafkaProduce("t")) },
		} {
			began := time.Now()
			for range 100 {
				fail()
			}

			if took := time.Since(began); took < 900*time.Millisecond || took > 1100*time.Millisecond {
				t.Errorf("%s: 100 failures took %v, want a second", name, took)
			}

			began = time.Now()
			mustSucceed(t, owner, &protocol.WhoAmI{})
			if time.Since(began) > 0 {
				t.Errorf("%s: another connection waited for %v", name, time.Since(began))
			}
		}
	})
}

// TestChangesOfNonAdminsArePaced: only time shortens the log of changes, so nobody may fill the disk with it.
func TestChangesOfNonAdminsArePaced(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		o := brokertest.Options{Memory: true, Policy: brokertest.PolicyFor("team", "manage", "t"),
			Limits: session.DefaultLimits()}
		o.Limits.ChangesPerDay = 100
		n := brokertest.Start(t, o)
		team, admin := n.Dial(t, "team"), n.Dial(t, "admin")

		purges := func(c *brokertest.Raw) (count int) {
			for count < 1000 && brokertest.Code(c.Request(&protocol.TopicPurge{Name: "t"})) != protocol.CodeLimit {
				count++
			}
			return count
		}

		for range 200 { // only the first one is a change
			mustSucceed(t, team, &protocol.TopicCreate{Name: "t", IfNotExists: true})
		}

		got := [3]int{purges(team), purges(admin)}
		mustSucceed(t, team, &protocol.TopicCreate{Name: "t", IfNotExists: true})
		time.Sleep(15 * time.Minute)
		got[2] = purges(n.Dial(t, "team"))
		if got != [3]int{99, 1000, 1} {
			t.Errorf("changes of the team, of the admin, and of the team after 15 minutes: %v", got)
		}
	})
}

func TestLeavingDuringARepeatedCreationIsNoChange(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		o := brokertest.Options{Memory: true, Policy: brokertest.PolicyFor("team", "manage", "t"),
			Limits: session.DefaultLimits()}
		o.Limits.ChangesPerDay = 10
		n := brokertest.Start(t, o)

		create := &protocol.TopicCreate{Name: "t", IfNotExists: true}
		mustSucceed(t, n.Dial(t, "team"), create)
		for range 50 {
			team := n.Dial(t, "team")
			for range 16 {
				team.Send(create)
			}
			team.Conn.Close()
		}

		synctest.Wait()
		mustSucceed(t, n.Dial(t, "team"), &protocol.TopicPurge{Name: "t"})
	})
}

func kafkaProduce(name string) *kmsg.ProduceRequest {
	records := recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: -1}, nil, kmsg.Record{Value: []byte("x")})
	return &kmsg.ProduceRequest{Version: 9, Acks: -1, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{
		{Topic: name, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}}}}
}

// TestNoiseCannotPushChangesOut rotates the activity log several times.
func TestNoiseCannotPushChangesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, document := t.TempDir(), brokertest.PolicyFor("other", "publish", "t")
		n := brokertest.Start(t, brokertest.Options{Memory: true, Dir: dir,
			Audit: &audit.Options{File: filepath.Join(dir, "audit.log"), BytesMax: 8 << 10}})
		n.SetPolicy(t, document)
		stranger := n.Dial(t, "stranger")
		for range 200 {
			stranger.Request(&protocol.ScheduleCancel{ID: 1})
			time.Sleep(50 * time.Millisecond)
		}

		n.Close()
		var kept strings.Builder
		files, _ := filepath.Glob(filepath.Join(dir, "audit", "changes-*"))
		for _, name := range files {
			text, _ := os.ReadFile(name)
			kept.WriteString(string(text))
		}

		if hash := fmt.Sprintf("sha256 %x", sha256.Sum256([]byte(document))); !strings.Contains(kept.String(), hash) ||
			strings.Contains(kept.String(), "stranger") {
			t.Errorf("want the policy with %s, and no stranger; the log of changes has:\n%s", hash, kept.String())
		}
	})
}

// TestFirstReadAndWriteAreAudited uses a topic twice on one connection of each protocol.
func TestFirstReadAndWriteAreAudited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		n := brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true, Audit: &audit.Options{Writer: &out}})
		native := n.Dial(t, "native")
		web := webtest.Dial(t, n, "web")
		kafka := kafkatest.Dial(t, n, "kafka")
		for i := range uint64(2) {
			native.Publish("t", i, "x")
			web.Do("POST", "/v1/topics/t/records", "x", "Content-Type", "text/plain")
			kafkatest.Do[*kmsg.ProduceResponse](kafka, kafkaProduce("t"))
		}

		for i := range uint64(2) {
			native.Send(&protocol.Subscribe{Sub: i + 1, Patterns: []string{">"}, Start: protocol.StartEarliest,
				CreditBytes: 1 << 20, CreditRecords: 100})
			web.Do("GET", "/v1/topics/t/records?from=earliest", "").Want(200)
			kafkatest.Do[*kmsg.FetchResponse](kafka, &kmsg.FetchRequest{Version: 11, ReplicaID: -1, SessionEpoch: -1,
				Topics: []kmsg.FetchRequestTopic{{Topic: "t",
					Partitions: []kmsg.FetchRequestTopicPartition{{CurrentLeaderEpoch: -1}}}}})
		}

		synctest.Wait()
		native.Close()
		n.Close()
		got, want := map[string]int{}, map[string]int{}
		for _, use := range []string{"read", "write"} {
			for _, who := range []string{"native", "web", "kafka"} {
				want[use+" "+who] = 1
				for line := range strings.Lines(out.String()) {
					if strings.Contains(line, `"event":"`+use+`"`) && strings.Contains(line, `client/`+who+`"`) &&
						strings.Contains(line, `"resource":"t"`) {
						got[use+" "+who]++
					}
				}
			}
		}

		if !maps.Equal(got, want) {
			t.Errorf("got the lines %v, want %v", got, want)
		}
	})
}

package integration

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestPendingTopicCreationsAreLimited: while the disk is slow, an identity cannot fill the memory with new topics, nor
// with the refused names beside them, not even by connecting again.
//
// Catalogue: O-05.
func TestPendingTopicCreationsAreLimited(t *testing.T) {
	suite.Need(t, suite.Check)
	var valid []string
	for i := range protocol.FramePartitionsMax {
		valid = append(valid, fmt.Sprintf("t.%050d.%050d", i, i))
	}
	oneValid := slices.Repeat([]string{strings.Repeat("*", topic.MaxBytes)}, protocol.FramePartitionsMax)
	oneValid[0] = "valid"
	for name, names := range map[string][]string{"all valid": valid, "one valid": oneValid} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { floodWithCreations(t, names) })
		})
	}
}

func floodWithCreations(t *testing.T, names []string) {
	n, _ := inBubble(t, func(*session.Limits) {})
	failpoint.Arm("raft.append", failpoint.Hang, 1)
	defer failpoint.Disarm()

	grown := grownBy(func() {
		for range 4 {
			c := n.Dial(t, "greedy")
			for range 16 {
				c.Send(&protocol.TopicResolve{Create: true, Names: names})
			}
			synctest.Wait()
			c.Close()
		}
		synctest.Wait()
	})
	if grown > 8<<20 {
		t.Errorf("64 requests of clients that have left made the broker grow by %d MiB", grown>>20)
	}

	failpoint.Disarm()
	if a := n.Dial(t, "greedy").Publish("later", 0, "x"); a.Kind() != protocol.KindPublished {
		t.Errorf("%+v", a)
	}
}

// TestAutoCreateOfLeavingClient: a client cannot keep a new topic out of the audit log by leaving before the answer.
func TestAutoCreateOfLeavingClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		n := brokertest.Start(t, brokertest.Options{Audit: &audit.Options{Writer: &out}, Memory: true})
		c := n.Dial(t, "admin")
		failpoint.Arm("raft.append", failpoint.Hang, 1)
		defer failpoint.Disarm()

		c.Send(&protocol.TopicResolve{Names: []string{"by.resolve"}, Create: true})
		c.Send(&protocol.TopicCreate{Name: "by.create", Auto: true})
		synctest.Wait()
		c.Close()
		synctest.Wait()
		failpoint.Disarm()
		n.Dial(t, "admin").Publish("later", 0, "x")
		view := n.Replica.View()
		n.Close()
		for _, name := range []topic.Name{"by.resolve", "by.create"} {
			if _, exists := view.Topic(name); !exists || !strings.Contains(out.String(), string(name)) {
				t.Errorf("topic %s exists: %v; the audit log:\n%s", name, exists, &out)
			}
		}
	})
}

// TestAutoCreateOfDeletedTopic: a topic that is deleted in the raft entry that creates it is created again.
func TestAutoCreateOfDeletedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		c := n.Dial(t, "admin")
		var deleted atomic.Bool
		deleteTopic := func() {
			n.Replica.Propose(state.Encode(&state.DeleteTopic{Name: "brief"}),
				func(r apply.Result, _ uint64, err error) { deleted.Store(err == nil && r.Status == apply.StatusOK) })
			synctest.Wait()
		}

		failpoint.Arm("raft.append", failpoint.Hang, 1)
		defer failpoint.Disarm()

		for range 8 { // with enough entries in flight, further commands wait and then share one
			deleteTopic()
		}

		c.Send(&protocol.TopicResolve{Names: []string{"brief"}, Create: true})
		synctest.Wait()
		deleteTopic()
		failpoint.Disarm()
		m, _ := c.Receive().(*protocol.TopicsResolved)
		synctest.Wait()
		if _, exists := n.Replica.View().Topic("brief"); !deleted.Load() || !exists || m == nil || len(m.Errors) > 0 {
			t.Errorf("deleted: %v, exists: %v, answer: %+v", deleted.Load(), exists, m)
		}
	})
}

// TestAutoCreateOfManyNames: each name of a request gets the settings of its rule, or an error of its own.
func TestAutoCreateOfManyNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limits := session.DefaultLimits()
		limits.Topics = 4
		n := brokertest.Start(t, brokertest.Options{Memory: true, Policy: manyNamesPolicy, Limits: limits})
		c := n.Dial(t, "admin")
		c.Request(&protocol.TopicCreate{Name: "two.old", Spec: protocol.TopicSpec{Partitions: 5}})
		m := c.Request(&protocol.TopicResolve{Create: true,
			Names: []string{"two.a", "three.a", "none.a", "two.old", "two.a", "three.b", "three.c", "three.a"},
		}).(*protocol.TopicsResolved)
		var got []string
		for _, resolved := range m.Topics {
			got = append(got, fmt.Sprint(resolved.Partitions))
		}

		for _, e := range m.Errors {
			got[e.Part] = e.Code.String()
		}

		if want := []string{"2", "3", "not_found", "5", "2", "3", "limit", "3"}; !slices.Equal(got, want) {
			t.Errorf("partitions or errors: %q, want %q", got, want)
		}
	})
}

const manyNamesPolicy = `
bindings:
  - identity: spiffe://test.example/client/admin
    allow: [{verbs: [publish, manage], topics: [">"]}]
auto_create:
  - {topics: "two.*", partitions: 2}
  - {topics: "three.*", partitions: 3}
`

package kafka_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func applyPolicy(document string) protocol.Message {
	return &protocol.PolicyApply{Expect: 1, Document: []byte(document)}
}

func revoke(name string) protocol.Message {
	return &protocol.Revoke{Entry: clientadmin.Revocation{Identity: "spiffe://test.example/client/" + name}, Force: true}
}

// TestChangeOvertakesWrites: the leader applies a change while writes that were checked before are on their way to its
// log, from one of its own clients or from another node. They fail only if the change forbids them.
func TestChangeOvertakesWrites(t *testing.T) {
	suite.Need(t, suite.Check)
	const early, writes = 12, 24
	denying := func(name string) protocol.Message {
		return applyPolicy(strings.Replace(brokertest.Policy, "bindings:",
			"    deny: [{verbs: [publish], topics: ["+name+"]}]\nbindings:", 1))
	}

	for name, c := range map[string]struct {
		change            protocol.Message
		forwarded, denied bool
	}{
		"a comment":                      {change: applyPolicy(brokertest.Policy + "# comment\n")},
		"a comment, forwarded":           {change: applyPolicy(brokertest.Policy + "# comment\n"), forwarded: true},
		"another topic, forwarded":       {change: denying("other"), forwarded: true},
		"another identity, forwarded":    {change: revoke("other"), forwarded: true},
		"the topic, forwarded":           {change: denying("kafka, native"), forwarded: true, denied: true},
		"the identity itself, forwarded": {change: revoke("a"), forwarded: true, denied: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3, Memory: true})
				leader, held := s.AwaitLeader(), s.Followers()
				at := leader
				if c.forwarded {
					at, held = held[0], held[:1]
				}

				admin := leader.Dial(t, "admin")
				k := kafkatest.Dial(t, at, "a")
				native := at.Dial(t, "a")
				send := func(from, to int) {
					for i := from; i < to; i++ {
						k.Send(produceRequest("kafka", plain(kmsg.Record{})))
						native.Send(brokertest.PublishOf("native", uint64(i), "body"))
						synctest.Wait()
					}
				}

				receive := func(from, to int) {
					for i := from; i < to; i++ {
						a, err := k.Receive(produceRequest("kafka", nil))
						must(t, err)
						if p := a.(*kmsg.ProduceResponse).Topics[0].Partitions[0]; p.BaseOffset != int64(i) {
							t.Errorf("Kafka's batch %d: offset %d, code %d", i, p.BaseOffset, p.ErrorCode)
						}
						if _, m := native.ReceiveID(); m.Kind() != protocol.KindPublished {
							t.Errorf("native batch %d: %+v", i, m)
						}
					}
				}

				send(0, 1)
				receive(0, 1)
				for _, n := range held {
					s.Peers.Hold(leader.ID, n.ID)
				}

				admin.Send(c.change)
				synctest.Wait()
				send(1, early)
				for _, n := range held {
					s.Peers.Release(leader.ID, n.ID)
				}

				if _, m := admin.ReceiveID(); m.Kind() == protocol.KindError {
					t.Fatalf("the change: %+v", m)
				}

				if c.denied {
					time.Sleep(time.Second)
					observer := kafkatest.Dial(t, leader, "b")
					for _, name := range []string{"kafka", "native"} {
						if end := listOffset(observer, name, -1).Offset; end != 1 {
							t.Errorf("topic %s ends at %d, want no record after the change", name, end)
						}
					}
					return
				}

				send(early, writes)
				receive(1, writes)
			})
		})
	}
}

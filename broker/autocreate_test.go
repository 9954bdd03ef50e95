package broker_test

import (
	"bytes"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/audit"
	"github.com/waxwing-mq/waxwing/broker/brokertest"
	"github.com/waxwing-mq/waxwing/broker/session"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/memnet"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/topic"
)

// TestO05CreationsOfIdentity: while the disk is slow, an identity cannot fill the shared queue of commands with new
// topics, not even by connecting again.
func TestO05CreationsOfIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		failpoint.Arm("raft.append", failpoint.Hang, 1)
		defer failpoint.Disarm()
		m := &protocol.TopicResolve{Create: true}
		for i := range protocol.FramePartitionsMax {
			m.Names = append(m.Names, fmt.Sprint("t.", i))
		}
		grown := grownBy(func() {
			for range 4 {
				c := n.Dial(t, "greedy")
				for range 16 {
					c.Send(m)
				}
				synctest.Wait()
				c.Close()
			}
		})
		if grown > 8<<20 {
			t.Errorf("less than 1 MiB of requests made the broker grow by %d MiB", grown>>20)
		}
		failpoint.Disarm()
		if a := n.Dial(t, "greedy").Publish("later", 0, "x"); a.Kind() != protocol.KindPublished {
			t.Errorf("%+v", a)
		}
	})
}

// TestAutoCreateOfLeavingClient: a client cannot keep a new topic out of the audit log by leaving before the answer.
func TestAutoCreateOfLeavingClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		network := new(memnet.Network)
		n := brokertest.Start(t, brokertest.Options{Audit: &audit.Options{Writer: &out}, Dial: network.DialContext,
			Listen: func() (net.Listener, error) { return network.Listen(bubbleAddress) }})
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

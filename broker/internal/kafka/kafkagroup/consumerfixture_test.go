package kafkagroup_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// withTopic runs a test in a cluster that has the consumer protocol, and the topic t with 6 partitions.
func withTopic(t *testing.T, test func(f *fixture)) {
	inBubble(t, func(f *fixture) {
		f.setUp(6)
		test(f)
	})
}

func (f *fixture) setUp(partitions uint32) {
	f.apply(state.Encode(&state.Init{ClusterID: "c"}))
	f.apply(state.Encode(&state.FinalizeUpgrade{Version: 2}))
	f.createTopic("t", partitions)
}

func (f *fixture) createTopic(name topic.Name, partitions uint32) {
	f.apply(state.Encode(&state.CreateTopic{Name: name, Spec: protocol.TopicSpec{Partitions: partitions}}))
}

func (f *fixture) apply(cmd []byte) {
	f.Helper()

	r, _, err := f.replica.apply(cmd)
	if err != nil || !r.Status.Done() {
		f.Fatalf("got %s %q and %v, want the command to be applied", r.Status, r.Text, err)
	}
}

func (f *fixture) failOver() {
	f.stepDown()
	f.lead()
}

func (f *fixture) describe() kafkagroup.Description {
	f.Helper()

	d, err := f.Describe("g")
	f.want(err, nil)
	return d
}

func (f *fixture) wantCode(err error, want protocol.Code) {
	f.Helper()

	if fail := apierror.As(err); fail == nil || fail.Code() != want {
		f.Fatalf("got %v, want the code %s", err, want)
	}
}

// run lets time pass, in which each client sends a heartbeat every second.
func (f *fixture) run(d time.Duration, clients ...*client) {
	f.Helper()

	for range d / time.Second {
		for _, c := range clients {
			f.want(c.beat(), nil)
		}
		time.Sleep(time.Second)
		synctest.Wait()
	}
}

// pair returns the members of a stable group, which have 3 partitions each.
func (f *fixture) pair(instanceA, instanceB string) (a, b *client) {
	f.Helper()

	a, b = f.client("a", instanceA), f.client("b", instanceB)
	f.run(4*time.Second, a, b)
	f.wantGroup(kafkagroup.Stable, 2, 2)
	a.wantUsing(3)
	b.wantUsing(3)

	return a, b
}

// client is a member of the consumer protocol. Like real clients, it reports its partitions only after a change.
type client struct {
	kafkagroup.ConsumerHeartbeat // its next request
	f                            *fixture
	using                        []topic.PartitionID
	last                         kafkagroup.ConsumerAnswer
}

func (f *fixture) client(id, instance string) *client {
	return &client{f: f, ConsumerHeartbeat: kafkagroup.ConsumerHeartbeat{
		MemberRef:          kafkagroup.MemberRef{Principal: "p", ID: id, InstanceID: instance},
		SessionTimeout:     sessionTimeout,
		RebalanceTimeoutMs: int32(rebalanceTimeout.Milliseconds()),
		Names:              []topic.Name{"t"},
		Owned:              []topic.PartitionID{},
		Created:            func() {},
	}}
}

// beat sends a heartbeat, and follows the answer.
func (c *client) beat() error {
	a, err := c.f.ConsumerHeartbeat("g", c.ConsumerHeartbeat)
	if err != nil {
		return err
	}

	c.last = a
	c.ID = a.MemberID
	c.Generation = a.Epoch
	c.Owned = nil
	if a.Assignment != nil && !slices.Equal(a.Assignment, c.using) {
		c.using = a.Assignment
		c.Owned = a.Assignment
	}

	return nil
}

// loseAnswer sends a heartbeat whose answer does not arrive.
func (c *client) loseAnswer() error {
	_, err := c.f.ConsumerHeartbeat("g", c.ConsumerHeartbeat)
	return err
}

// restartAt gives all partitions up, and sends a heartbeat that joins or leaves.
func (c *client) restartAt(epoch int) error {
	c.using = nil
	c.Owned = []topic.PartitionID{}
	c.Generation = epoch

	return c.beat()
}

func (c *client) wantUsing(partitions int) {
	c.f.Helper()

	if len(c.using) != partitions {
		c.f.Fatalf("member %s uses the partitions %v, want %d", c.ID, c.using, partitions)
	}
}

var errRefused = errors.New("the state machine has refused the commit")

func (c *client) commit(epoch int, partition topic.PartitionID) error {
	ref := c.MemberRef
	ref.Generation = epoch
	generation, err := c.f.CommitGeneration("g", ref, false)
	if err != nil {
		return err
	}

	r, _, err := c.f.replica.apply(state.Encode(&groupstate.CommitOffsets{Group: "g", Generation: generation, Member: c.ID,
		By: c.Principal, Offsets: []groupstate.CommittedOffset{{Partition: partition}}}))
	if !r.Status.Done() {
		return errRefused
	}

	return err
}

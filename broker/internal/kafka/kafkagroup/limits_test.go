package kafkagroup_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// shortNames returns the subscription of a classic consumer to count topics, each with a name of one byte.
func shortNames(count int) []byte { return repeatedEntries(count, "\x00\x01t") }

// shortAssignment returns an assignment of count such topics, without partitions.
func shortAssignment(count int) []byte { return repeatedEntries(count, "\x00\x01t\x00\x00\x00\x00") }

func repeatedEntries(count int, entry string) []byte {
	list := binary.BigEndian.AppendUint32([]byte{0, 0}, uint32(count))
	for range count {
		list = append(list, entry...)
	}
	return list
}

func isLimit(err error) bool {
	fail := apierror.As(err)
	return fail != nil && fail.Code() == protocol.CodeLimit
}

// pendingMembers counts the members with this metadata that the identity p can add to some groups. It ends at 20.
func (f *fixture) pendingMembers(groups int, protocolType string, metadata []byte) (accepted int) {
	c := f.consumer("", "range")
	c.TwoSteps = true
	c.ProtocolType = protocolType
	c.Protocols[0].Metadata = metadata

	for ; accepted < 20; accepted++ {
		_, err := f.Join(f.Context(), topic.Name(fmt.Sprint("pending", accepted%groups)), c.Join)
		if isLimit(err) {
			break
		}
		f.want(err, kafkagroup.ErrMemberIDRequired)
	}

	return accepted
}

func TestNamesOfKafkaMembersAreLimited(t *testing.T) {
	for _, c := range []struct {
		name, protocolType  string
		groups, names, want int
	}{
		{"a member", "consumer", 1, 100_001, 0},
		{"a group", "consumer", 1, 100_000, 2},
		{"an identity", "consumer", 20, 100_000, 6},
		{"other protocols have no names", "connect", 1, 100_001, 20},
	} {
		inBubble(t, func(f *fixture) {
			if got := f.pendingMembers(c.groups, c.protocolType, shortNames(c.names)); got != c.want {
				f.Errorf("%s: %d members were accepted, want %d", c.name, got, c.want)
			}
		})
	}
}

func TestNamesOfTheConsumerProtocolCountAlike(t *testing.T) {
	withTopic(t, func(f *fixture) {
		var names []topic.Name
		for i := range 10_000 {
			names = append(names, topic.Name(fmt.Sprint(i)))
		}

		for i := range 21 {
			c := f.client(fmt.Sprint("m", i), "")
			c.Names = names
			if err := c.beat(); isLimit(err) != (i == 20) {
				f.Fatalf("member %d got %v, want room for 20", i+1, err)
			}
		}
	})
}

// assign sends the sync of a group leader, which gives each member the same assignment.
func (c *consumer) assign(assignment []byte) error {
	s := kafkagroup.Sync{MemberRef: c.ref(), Assignments: map[string][]byte{}}
	for _, m := range c.last.Members {
		s.Assignments[m.ID] = assignment
	}
	return c.send(func(ctx context.Context) (kafkagroup.Membership, error) { return c.f.Sync(ctx, "g", s) })
}

func TestAssignmentsHaveRoomForTheSubscribedNames(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("", "b")
		large := []groupstate.KafkaProtocol{{Name: "range", Metadata: shortNames(100_000)}}
		a.Protocols = large
		b.Protocols = large

		rebalance := func(names int) error {
			f.want(a.join(), errWaiting)
			f.want(errors.Join(b.join(), a.poll()), nil)
			return a.assign(shortAssignment(names))
		}

		if err := rebalance(100_001); !isLimit(err) {
			f.Fatalf("more names than the members subscribe to: got %v, want a limit", err)
		}
		f.want(rebalance(100_000), nil)

		// A static member must not keep names for which it no longer pays.
		smaller := f.consumer("b", "range")
		smaller.SameInput = func(_, _ []byte) bool { return true }
		f.want(smaller.join(), errWaiting)
	})
}

// A member that delays a rebalance keeps the others in the replicated state, long after they have left. If they no
// longer counted, an identity could store any number of such groups, and then empty them all at once.
func TestMembersCountWhileTheyAreStored(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("", "")
		b.Protocols = []groupstate.KafkaProtocol{{Name: "range", Metadata: shortNames(100_000)}}
		f.want(b.join(), errWaiting)
		f.want(errors.Join(a.join(), b.poll(), a.sync()), nil)

		wantRoom := func(when string, want int) {
			if got := f.pendingMembers(20, "consumer", shortNames(100_000)); got != want {
				f.Errorf("%s: the identity has got %d large members, want %d", when, got, want)
			}
			f.pass(sessionTimeout, a) // The pending members time out.
		}

		f.want(b.leave(), nil)
		wantRoom("during the rebalance", 5)

		f.want(errors.Join(a.join(), a.sync()), nil)
		wantRoom("after it", 6)
	})
}

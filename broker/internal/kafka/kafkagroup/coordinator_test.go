package kafkagroup_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestSessionTimeout(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("", "")
		f.pass(sessionTimeout-time.Second, b)
		f.want(b.heartbeat(), nil)
		f.pass(time.Second)
		f.want(b.heartbeat(), kafkagroup.ErrRebalancing)
		f.want(a.commit(), kafkagroup.ErrUnknownMember)
		f.want(errors.Join(b.commit(), b.join(), b.sync()), nil)
		f.pass(sessionTimeout)
		f.wantGroup(kafkagroup.Empty, 4, 0)
		time.Sleep(2 * groupstate.KafkaEmptyGroupTTL)
		f.wantGroup(kafkagroup.Dead, 0, 0)
	})
}

func TestHeartbeatsDoNotProlongARebalance(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("", "")
		c := f.consumer("", "range")
		a.join()
		c.join()
		f.pass(rebalanceTimeout-time.Second, b) // b never joins
		f.want(a.poll(), errWaiting)
		f.pass(time.Second)
		f.want(errors.Join(a.poll(), c.poll()), nil)
		f.want(b.heartbeat(), kafkagroup.ErrUnknownMember)
		f.want(c.sync(), errWaiting)
		f.pass(rebalanceTimeout, a) // a never assigns
		f.want(c.poll(), kafkagroup.ErrRebalancing)
		f.wantGroup(kafkagroup.PreparingRebalance, 3, 1)
	})
}

func TestDisconnectedWhileJoining(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("", "")
		f.want(a.join(), errWaiting)
		a.disconnect()
		f.pass(sessionTimeout, b)
		f.wantGroup(kafkagroup.PreparingRebalance, 2, 1)
	})
}

// A cooperative assignor joins again with other metadata, and commits between the rounds.
func TestJoinAgain(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("", "")
		f.want(b.join(), nil)
		f.wantGroup(kafkagroup.Stable, 2, 2)
		old := *b
		b.Protocols = []groupstate.KafkaProtocol{{Name: "range", Metadata: []byte("fewer partitions")}}
		f.want(b.join(), errWaiting)
		f.want(errors.Join(a.join(), b.poll()), nil)
		f.want(old.commit(), kafkagroup.ErrGeneration)
		f.want(b.commit(), kafkagroup.ErrRebalancing)
		f.want(a.leave(), nil) // generation 3 is never stored
		f.want(b.sync(), kafkagroup.ErrRebalancing)
		f.want(b.commit(), nil)
	})
}

func TestProtocols(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a := f.consumer("", "x", "y", "z")
		b := f.consumer("", "z", "y")
		c := f.consumer("", "x", "z", "y")
		a.join()
		b.join()
		c.join()
		f.want(f.consumer("", "x").join(), kafkagroup.ErrProtocol)
		f.want(errors.Join(a.join(), b.poll()), nil)
		if a.last.Protocol != "z" || len(b.last.Members) > 0 {
			f.Errorf("the leader got %+v, another member %+v", a.last, b.last)
		}

		b.ProtocolType = "connect"
		f.want(b.join(), kafkagroup.ErrProtocol)
	})
}

func TestJoinInTwoSteps(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.consumer("", "range"), f.consumer("", "range")
		a.TwoSteps, b.TwoSteps = true, true
		f.want(a.join(), kafkagroup.ErrMemberIDRequired)
		f.want(b.join(), kafkagroup.ErrMemberIDRequired)
		f.want(errors.Join(a.join(), a.sync()), nil)
		f.pass(sessionTimeout, a)
		f.want(b.join(), kafkagroup.ErrUnknownMember)
		f.wantGroup(kafkagroup.Stable, 1, 1)
	})
}

func TestStaticMemberRestarts(t *testing.T) {
	inBubble(t, func(f *fixture) {
		old, b := f.stable("a", "b")
		a := f.consumer("a", "range")
		f.want(a.join(), nil)
		if a.last.LeaderID == a.ID {
			f.Error("the restarted leader is asked to assign")
		}
		f.want(a.sync(), nil)
		if string(a.last.Assignment) != old.ID {
			f.Errorf("assignment %q", a.last.Assignment)
		}
		f.stepDown()
		f.lead()
		f.want(errors.Join(a.commit(), b.heartbeat()), nil)
		f.want(old.commit(), kafkagroup.ErrFencedInstance)
		f.want(old.join(), kafkagroup.ErrFencedInstance)

		changed := f.consumer("b", "range")
		changed.Protocols[0].Metadata = []byte("other topics")
		f.want(changed.join(), errWaiting)
		a.ID = "" // as a tool removes it
		f.want(errors.Join(a.leave(), changed.poll()), nil)
	})
}

func TestMemberBelongsToItsIdentity(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("", "b")
		codes := map[*consumer]error{a: kafkagroup.ErrUnknownMember, b: kafkagroup.ErrFencedInstance,
			f.consumer("b", "range"): kafkagroup.ErrFencedInstance}
		for thief, want := range codes {
			thief.Principal = "q"
			for _, try := range []func() error{thief.heartbeat, thief.commit, thief.sync, thief.join, thief.leave} {
				f.want(try(), want)
			}
		}
		f.wantGroup(kafkagroup.Stable, 2, 2)
	})
}

func TestFailover(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("", "")
		f.want(a.join(), errWaiting)
		f.stepDown()
		f.want(a.poll(), kafkagroup.ErrNotCoordinator)
		f.want(b.heartbeat(), kafkagroup.ErrNotCoordinator)
		time.Sleep(time.Hour)
		f.lead()
		f.pass(sessionTimeout - time.Second)
		f.want(errors.Join(a.heartbeat(), a.commit(), b.join(), b.sync()), nil)
		if string(b.last.Assignment) != b.ID {
			f.Errorf("assignment %q", b.last.Assignment)
		}

		f.stepDown()
		f.lead()
		f.pass(sessionTimeout) // nobody asks for the group
		f.wantGroup(kafkagroup.Empty, 3, 0)
	})
}

func TestLogFailsOrIsSlow(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("", "")
		a.join()
		f.want(errors.Join(b.join(), a.poll()), nil)
		f.replica.broken.Store(true)
		f.want(b.sync(), errWaiting)
		f.want(a.sync(), kafkagroup.ErrNotCoordinator)
		f.want(b.poll(), kafkagroup.ErrRebalancing)

		f.replica.broken.Store(false)
		f.replica.delay.Store(int64(2 * sessionTimeout))
		a.join()
		f.want(errors.Join(b.join(), a.poll()), nil)
		f.want(a.sync(), errWaiting)
		f.pass(2 * sessionTimeout)
		f.want(errors.Join(a.poll(), b.sync()), nil)

		f.replica.delay.Store(0)
		f.replica.broken.Store(true)
		f.want(errors.Join(a.leave(), b.leave()), nil)
		f.replica.broken.Store(false)
		f.pass(time.Second)
		if g, _ := f.replica.View().KafkaGroup("g"); len(g.Members) > 0 {
			f.Error("the members that have left are still stored")
		}
	})
}

func TestKafkaMembersAreLimited(t *testing.T) {
	inBubble(t, func(f *fixture) {
		// accepted counts the member ids that an identity gets in some groups.
		accepted := func(who string, groups, metadataBytes int) (n int) {
			c := f.consumer("", "range")
			c.Principal = who
			c.TwoSteps = true
			c.Protocols[0].Metadata = make([]byte, metadataBytes)
			for ; n <= groupstate.KafkaMembersMax; n++ {
				if _, err := f.Join(f.Context(), topic.Name(fmt.Sprint(who, n%groups)), c.Join); apierror.As(err) != nil {
					break
				}
			}
			return n
		}

		for range 2 {
			got := fmt.Sprint(accepted("a", 1, 4<<20), accepted("b", 20, 254<<10), accepted("c", 1, 254<<10),
				accepted("d", 1, 0))
			if got != "0 128 40 1000" {
				f.Errorf("accepted: %s", got)
			}
			f.pass(sessionTimeout)
		}

		c := f.consumer("", "range")
		c.SessionTimeoutMs = 1 << 31
		f.want(c.join(), kafkagroup.ErrSessionTimeout)
	})
}

// TestKafkaMembersShareTheMemory: each identity gets half of what the others have left.
func TestKafkaMembersShareTheMemory(t *testing.T) {
	withMemory(t, 8<<20, func(f *fixture) {
		for i, want := range []int{16, 8, 4} {
			c, got := f.consumer("", "range"), 0
			c.Principal = fmt.Sprint("id", i)
			c.TwoSteps = true
			c.Protocols[0].Metadata = make([]byte, 254<<10)
			for ; got < 200; got++ {
				if _, err := f.Join(f.Context(), topic.Name(fmt.Sprint(c.Principal, got)), c.Join); apierror.As(err) != nil {
					break
				}
			}

			if got != want {
				f.Errorf("identity %d has %d members, want %d", i+1, got, want)
			}
		}
	})
}

func TestStaticMemberStaysUntilItsSessionEnds(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("a", "b")
		c := f.consumer("", "range")
		c.join()
		b.join()
		f.pass(rebalanceTimeout, a) // the leader never joins
		f.want(errors.Join(b.poll(), c.poll()), nil)
		if b.last.LeaderID != b.ID || len(b.last.Members) != 3 {
			f.Fatalf("%s leads %d members, want %s with 3", b.last.LeaderID, len(b.last.Members), b.ID)
		}
		f.want(errors.Join(b.sync(), c.sync()), nil)
		f.want(a.commit(), kafkagroup.ErrGeneration)
		f.want(errors.Join(a.join(), a.sync()), nil)
		if string(a.last.Assignment) != a.ID {
			f.Fatalf("the late member got the assignment %q", a.last.Assignment)
		}
		f.wantGroup(kafkagroup.Stable, 3, 3)

		f.want(c.leave(), nil)
		f.pass(3*rebalanceTimeout, a, b) // nobody joins, so nobody can assign
		f.wantGroup(kafkagroup.PreparingRebalance, 3, 2)
		f.want(b.join(), errWaiting)
		f.want(errors.Join(a.join(), b.poll()), nil)
		f.pass(rebalanceTimeout, a, b) // the leader never assigns
		f.wantGroup(kafkagroup.PreparingRebalance, 4, 2)
		f.pass(sessionTimeout)
		f.wantGroup(kafkagroup.Empty, 5, 0)
	})
}

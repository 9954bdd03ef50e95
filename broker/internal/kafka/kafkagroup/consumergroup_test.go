package kafkagroup_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestPartitionMovesOnlyAfterItsOwnerHasReportedIt(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.client("", ""), f.client("", "")
		f.want(a.beat(), nil)
		a.wantUsing(6)

		f.want(errors.Join(b.beat(), a.beat(), b.beat()), nil)
		a.wantUsing(3)
		b.wantUsing(0)
		f.wantGroup(kafkagroup.Reconciling, 2, 2)
		waitingInterval := b.last.Interval
		moving := f.describe().Targets[b.ID][0]
		f.want(a.commit(1, moving), nil)

		f.want(errors.Join(a.beat(), b.beat()), nil)
		b.wantUsing(3)
		f.wantGroup(kafkagroup.Stable, 2, 2)
		if waitingInterval >= b.last.Interval {
			f.Errorf("got the interval %v while waiting, want less than %v", waitingInterval, b.last.Interval)
		}

		f.want(a.commit(1, moving), errRefused)
		f.want(a.commit(1, a.using[0]), nil)
		f.want(a.commit(3, a.using[0]), kafkagroup.ErrStaleEpoch)
	})
}

func TestStableGroupWritesNothingEvenAfterAFailover(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.pair("", "b")
		before := f.replica.View().Applied()

		f.stepDown()
		f.want(a.beat(), kafkagroup.ErrNotCoordinator)
		time.Sleep(time.Hour)
		f.lead()
		f.wantGroup(kafkagroup.Stable, 2, 2)

		a.Names = nil
		a.Owned = a.using
		b.Names = []topic.Name{"t", "t"}
		f.run(time.Minute, a, b)
		if writes := f.replica.View().Applied() - before; writes != 0 || a.last.Assignment != nil {
			f.Errorf("got %d writes and the assignment %v, want neither", writes, a.last.Assignment)
		}
	})
}

func TestMemberHasTwoSessionsToFindTheNewLeader(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, _ := f.pair("", "")
		f.failOver()

		f.run(2*sessionTimeout-time.Second, a)
		a.wantUsing(3)

		f.run(3*time.Second, a)
		a.wantUsing(6)
	})
}

func TestLostAnswersAreRepeated(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.pair("", "")
		f.want(b.restartAt(kafkagroup.LeaveEpoch), nil)
		f.want(a.loseAnswer(), nil)

		// Now a must give up partitions that it has never heard of.
		f.want(b.restartAt(kafkagroup.JoinEpoch), nil)
		f.want(errors.Join(a.loseAnswer(), a.loseAnswer(), a.beat()), nil)
		a.wantUsing(6)

		f.want(errors.Join(a.loseAnswer(), a.beat(), a.beat(), b.loseAnswer(), b.beat()), nil)
		a.wantUsing(3)
		b.wantUsing(3)

		// The previous epoch does not count with the partitions of another member, and older ones never do.
		a.Generation = 3
		a.Owned = b.using
		f.want(a.beat(), kafkagroup.ErrFencedEpoch)
		a.Generation = 2
		a.Owned = nil
		f.want(a.beat(), kafkagroup.ErrFencedEpoch)

		f.want(a.restartAt(kafkagroup.JoinEpoch), nil)
		a.wantUsing(3)
	})
}

func TestPartitionMovesOnAfterItsGrantWasLostManyTimes(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b, c := f.client("a", ""), f.client("b", ""), f.client("c", "")
		f.want(errors.Join(a.beat(), b.beat(), a.beat(), a.beat()), nil)

		// These answers grant partitions without a new epoch, so the next heartbeat does not show that they were lost.
		f.want(errors.Join(b.loseAnswer(), b.loseAnswer()), nil)
		b.Names = []topic.Name{}
		f.want(errors.Join(b.loseAnswer(), b.loseAnswer()), nil)

		for range 5 {
			f.run(time.Second, a, b, c)
			f.wantSingleOwners([]*client{a, b, c})
		}
		a.wantUsing(3)
		c.wantUsing(3)
	})
}

func TestFailingWritesAreAnsweredAfterAPause(t *testing.T) {
	withTopic(t, func(f *fixture) {
		f.replica.broken.Store(true)
		began := time.Now()

		f.want(f.client("a", "").beat(), kafkagroup.ErrNotCoordinator)
		if time.Since(began) == 0 {
			f.Error("got the answer at once, want a pause")
		}
	})
}

func TestMemberThatKeepsPartitionsIsRemoved(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.client("a", "static"), f.client("b", "")
		f.want(errors.Join(a.beat(), b.beat(), a.beat()), nil)

		a.Owned = nil
		f.run(rebalanceTimeout, a, b)
		b.wantUsing(0)

		f.want(a.beat(), kafkagroup.ErrUnknownMember)
		f.want(b.beat(), nil)
		b.wantUsing(6)
	})
}

func TestMemberThatMissesAllAnswersIsRemoved(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.pair("", "")
		f.want(b.restartAt(kafkagroup.LeaveEpoch), nil)
		f.want(errors.Join(a.loseAnswer(), b.restartAt(kafkagroup.JoinEpoch)), nil)

		for i := range sessionTimeout / time.Second {
			a.Rack = new(fmt.Sprint(i))
			f.want(a.loseAnswer(), nil)
			f.run(time.Second, b)
		}

		f.want(b.beat(), nil)
		b.wantUsing(6)
	})
}

func TestDeadMemberExpiresInABusyGroup(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, _ := f.pair("", "")

		const writeTime = 100 * time.Millisecond
		f.replica.delay.Store(int64(writeTime))
		for i := range 2 * sessionTimeout / writeTime {
			a.Rack = new(fmt.Sprint(i))
			f.want(a.beat(), nil)
		}

		a.wantUsing(6)
	})
}

func TestSlowWriteEndsNoSessionAndDelaysNoOtherGroup(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.pair("", "")
		f.replica.delay.Store(int64(time.Minute))
		joined := make(chan error, 1)
		go func() { joined <- f.client("c", "").beat() }()
		synctest.Wait()

		f.replica.delay.Store(0)
		began := time.Now()
		_, err := f.ConsumerHeartbeat("other", f.client("d", "").ConsumerHeartbeat)
		if err != nil || time.Since(began) > 0 {
			f.Errorf("the other group answered %v after %v, want success at once", err, time.Since(began))
		}

		f.want(<-joined, nil)
		f.run(2*time.Second, a, b)
	})
}

func TestWriteWithUnknownOutcomeIsSettled(t *testing.T) {
	withTopic(t, func(f *fixture) {
		// A join is applied after it has failed. Its member must time out, although no request follows.
		f.replica.broken.Store(true)
		f.want(f.client("gone", "").beat(), kafkagroup.ErrNotCoordinator)
		synctest.Wait()
		f.apply(*f.replica.lastFailed.Load())
		f.replica.broken.Store(false)

		f.run(2 * sessionTimeout)
		if stored, _ := f.replica.View().KafkaGroup("g"); len(stored.Members) > 0 {
			f.Fatalf("got %d stored members, want none", len(stored.Members))
		}

		// A removal fails, and then its member returns. The removal must not be applied after that answer.
		a := f.client("a", "")
		f.want(a.beat(), nil)
		f.replica.broken.Store(true)
		f.run(sessionTimeout + time.Second)
		f.replica.broken.Store(false)
		f.want(a.beat(), nil)

		r, _, err := f.replica.apply(*f.replica.lastFailed.Load())
		if r.Status != apply.StatusFenced {
			f.Errorf("the late removal got %s and %v, want it to be fenced", r.Status, err)
		}
	})
}

func TestStaticConsumerKeepsItsPartitions(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.pair("one", "two")
		had := a.using
		next := f.client("next", "one")
		f.want(next.beat(), kafkagroup.ErrUnreleasedInstance)

		f.want(a.restartAt(kafkagroup.StaticLeaveEpoch), nil)
		f.want(a.commit(2, had[0]), kafkagroup.ErrStaleEpoch)
		f.failOver()
		f.run(sessionTimeout-time.Second, b)

		f.want(errors.Join(next.loseAnswer(), next.beat()), nil)
		f.wantGroup(kafkagroup.Stable, 2, 2)
		if !slices.Equal(next.using, had) {
			f.Errorf("the next instance got %v, want %v", next.using, had)
		}
		a.Generation = 2
		f.want(a.beat(), kafkagroup.ErrFencedInstance)

		// An absent member does not hold up a new one.
		f.want(next.restartAt(kafkagroup.StaticLeaveEpoch), nil)
		c := f.client("c", "")
		f.run(4*time.Second, c, b)
		c.wantUsing(2)

		_, err := f.Leave("g", kafkagroup.MemberRef{Principal: "p", InstanceID: "one"})
		f.want(errors.Join(err, c.beat()), nil)
		c.wantUsing(3)
	})
}

func TestConsumerBelongsToItsIdentity(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.pair("", "two")
		f.want(b.restartAt(kafkagroup.StaticLeaveEpoch), nil)

		a.Principal = "stranger"
		f.want(a.beat(), kafkagroup.ErrUnknownMember)
		f.want(a.commit(2, a.using[0]), kafkagroup.ErrUnknownMember)
		f.want(a.restartAt(kafkagroup.LeaveEpoch), kafkagroup.ErrUnknownMember)
		f.wantCode(a.restartAt(kafkagroup.JoinEpoch), protocol.CodeDenied)

		a.ID = "other"
		a.InstanceID = "two"
		f.want(a.beat(), kafkagroup.ErrFencedInstance)
	})
}

func TestOnlyTheCurrentCertificateOfAConsumerCounts(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.pair("", "")
		a.Chain = []byte("old")
		b.Chain = []byte("old")
		f.run(time.Second, a, b)
		a.Chain = []byte("renewed")
		f.want(a.beat(), nil)
		f.failOver()

		f.denied.Store("old", true)
		f.Recheck()
		synctest.Wait()
		f.want(a.beat(), nil)
		a.wantUsing(6)
	})
}

func TestAssignmentFollowsTopicsAndRights(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a := f.client("a", "")
		a.Regex = new("u.*")
		f.want(a.beat(), nil)

		f.createTopic("u1", 1)
		f.createTopic("u2", 1)
		f.apply(state.Encode(&state.AlterTopic{Name: "t", Spec: protocol.TopicSpec{Partitions: 8}}))
		f.want(a.beat(), nil)
		a.wantUsing(10)

		// A client that has dropped a deleted topic by itself need not report that again to get a new one of that name.
		f.apply(state.Encode(&state.DeleteTopic{Name: "t"}))
		f.createTopic("t", 1)
		a.Owned = a.using[6:8] // the partitions of u1 and u2
		f.run(2*time.Second, a)
		a.wantUsing(2)
		a.Owned = nil
		f.want(a.beat(), nil)
		a.wantUsing(3)

		f.denied.Store(topic.Name("u1"), true)
		f.apply(state.Encode(&policystate.SetPolicy{Document: []byte("without u1")}))
		f.run(20*time.Second, a)
		a.wantUsing(2)

		// A member cannot keep a forbidden topic for its whole rebalance timeout.
		f.denied.Store(topic.Name("u2"), true)
		f.apply(state.Encode(&policystate.SetPolicy{Expect: 1, Document: []byte("without u2")}))
		f.run(6 * time.Second)
		f.want(a.beat(), nil)
		a.Owned = nil
		f.run(5*time.Second, a)
		f.run(5 * time.Second)
		f.want(a.beat(), kafkagroup.ErrUnknownMember)
	})
}

func TestMembersChooseTheAssignor(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.pair("", "")
		a.Assignor = new("sticky")
		f.want(a.beat(), kafkagroup.ErrAssignor)

		a.Assignor = new("range")
		f.want(a.beat(), nil)
		withOneVote := f.describe().Protocol

		b.Assignor = new("uniform")
		f.want(b.beat(), nil)
		if withTie := f.describe().Protocol; withOneVote != "range" || withTie != "uniform" {
			f.Errorf("got %s and then %s, want range and then uniform", withOneVote, withTie)
		}
	})
}

func TestGroupHasOneProtocolAtATime(t *testing.T) {
	withTopic(t, func(f *fixture) {
		leaving, _ := f.stable("", "")
		c := f.client("c", "")
		f.want(c.beat(), kafkagroup.ErrOtherProtocol)
		if !f.describe().Waiting {
			f.Error("the description does not say that a consumer is waiting")
		}

		// One member leaves, one has crashed, and one is only pending.
		f.want(leaving.leave(), nil)
		f.run(sessionTimeout)
		pending := f.consumer("", "range")
		pending.TwoSteps = true
		f.want(pending.join(), kafkagroup.ErrMemberIDRequired)

		f.want(c.beat(), nil)
		c.wantUsing(6)
		f.want(pending.join(), kafkagroup.ErrOtherProtocol)
		f.want(f.Heartbeat("g", c.MemberRef), kafkagroup.ErrUnknownMember)

		f.want(c.restartAt(kafkagroup.LeaveEpoch), nil)
		if d := f.describe(); d.Phase != kafkagroup.Empty || d.Type != groupstate.KafkaConsumerGroup {
			f.Errorf("got a %s group that is %s, want an empty consumer group", d.Type, d.Phase)
		}

		classic := f.consumer("", "range")
		f.want(errors.Join(classic.join(), classic.sync(), classic.commit()), nil)
	})
}

func TestStaticMemberChangesProtocolBeforeItsSessionEnds(t *testing.T) {
	withTopic(t, func(f *fixture) {
		classic := f.consumer("one", "range")
		classic.SessionTimeoutMs = 30 * 60 * 1000
		f.want(errors.Join(classic.join(), classic.sync()), nil)

		c := f.client("c", "one")
		f.pass(time.Minute, classic)
		f.want(c.beat(), kafkagroup.ErrOtherProtocol)

		f.pass(10 * time.Second)
		stranger := f.client("stranger", "one")
		stranger.Principal = "stranger"
		f.want(stranger.beat(), kafkagroup.ErrOtherProtocol)
		f.want(c.beat(), nil)

		f.want(c.restartAt(kafkagroup.StaticLeaveEpoch), nil)
		classic = f.consumer("one", "range")
		f.want(errors.Join(classic.join(), classic.sync()), nil)
	})
}

// beatTogether sends the heartbeats of all clients while a write is under way, and returns their errors.
func (f *fixture) beatTogether(clients []*client) []error {
	f.replica.delay.Store(int64(time.Millisecond))

	errs := make([]error, len(clients))
	var running sync.WaitGroup
	for i, c := range clients {
		running.Go(func() { errs[i] = c.beat() })
		synctest.Wait()
	}
	running.Wait()

	return errs
}

func TestLargestGroupFormsWithFewWrites(t *testing.T) {
	inBubble(t, func(f *fixture) {
		f.setUp(groupstate.KafkaMembersMax)
		before := f.replica.View().Applied()
		var clients []*client
		for i := range groupstate.KafkaMembersMax {
			clients = append(clients, f.client(fmt.Sprint(i), ""))
		}

		for range 3 {
			f.want(errors.Join(f.beatTogether(clients)...), nil)
		}
		for _, c := range clients {
			c.wantUsing(1)
		}
		if writes := f.replica.View().Applied() - before; writes > 6 {
			f.Errorf("got %d writes, want at most 2 in each of 3 rounds", writes)
		}

		f.wantCode(f.client("one more", "").beat(), protocol.CodeLimit)
	})
}

func TestLimitRefusesOnlyTheConsumerThatExceedsIt(t *testing.T) {
	test := func(f *fixture) {
		f.setUp(6)
		large := f.client("large", "")
		large.Chain = make([]byte, 20_000)

		// The rounds would use up the memory if a refused or departed member kept any.
		for range 20 {
			a, b := f.client("a", ""), f.client("b", "")
			errs := f.beatTogether([]*client{a, large, b})
			f.wantCode(errs[1], protocol.CodeLimit)
			f.want(errors.Join(errs[0], errs[2]), nil)
			f.want(errors.Join(a.restartAt(kafkagroup.LeaveEpoch), b.restartAt(kafkagroup.LeaveEpoch)), nil)
		}

		f.wantCode(f.client(strings.Repeat("x", groupstate.KafkaNameBytesMax+1), "").beat(), protocol.CodeInvalid)

		greedy := f.client("greedy", "")
		greedy.Names = slices.Repeat(greedy.Names, groupstate.KafkaSubscribedMax+1)
		f.wantCode(greedy.beat(), protocol.CodeLimit)
	}

	t.Run("memory of the leader", func(t *testing.T) { withMemory(t, 20_000, test) })
	t.Run("replicated state", func(t *testing.T) { withLimits(t, apply.Limits{OneGroupBytes: 10_000}, 100_000, test) })
}

func TestRandomFaultsNeverGiveAPartitionTwoOwners(t *testing.T) {
	suite.Need(t, suite.Check)
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inBubble(t, func(f *fixture) { runWithFaults(f, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func runWithFaults(f *fixture, random *rand.Rand) {
	f.setUp(12)
	clients := []*client{f.client("a", ""), f.client("b", ""), f.client("c", "c"), f.client("d", "d")}

	for range 300 {
		f.replica.broken.Store(random.IntN(12) == 0)
		f.replica.losesResults.Store(random.IntN(12) == 0)

		// Less time than a session passes, so no member may be removed or fenced.
		err := clients[random.IntN(len(clients))].actRandomly(random)
		if !errors.Is(err, kafkagroup.ErrNotCoordinator) {
			f.want(err, nil)
		}

		synctest.Wait()
		f.wantSingleOwners(clients)
	}

	f.replica.broken.Store(false)
	f.replica.losesResults.Store(false)
	f.failOver()
	for _, c := range clients {
		c.Generation = max(c.Generation, kafkagroup.JoinEpoch)
	}
	f.run(10*time.Second, clients...)

	f.wantSingleOwners(clients)
	for _, c := range clients {
		c.wantUsing(3)
	}
}

// actRandomly sends a heartbeat of any kind, or causes a fault.
func (c *client) actRandomly(random *rand.Rand) error {
	if c.Generation <= kafkagroup.JoinEpoch {
		return c.restartAt(kafkagroup.JoinEpoch)
	}

	switch random.IntN(16) {
	case 0:
		epochs := []int{kafkagroup.JoinEpoch, kafkagroup.LeaveEpoch, kafkagroup.StaticLeaveEpoch}
		return c.restartAt(epochs[random.IntN(len(epochs))])
	case 1, 2:
		return c.loseAnswer()
	case 3:
		c.f.failOver()
	case 4:
		c.Assignor = new([]string{"range", "uniform"}[random.IntN(2)])
	case 5:
		if late := c.f.replica.lastFailed.Load(); late != nil {
			_, _, err := c.f.replica.apply(*late)
			return err
		}
	}

	return c.beat()
}

func (f *fixture) wantSingleOwners(clients []*client) {
	f.Helper()

	owners := map[topic.PartitionID]string{}
	for _, c := range clients {
		for _, id := range c.using {
			if owners[id] != "" {
				f.Fatalf("the members %s and %s both use partition %d", owners[id], c.ID, id)
			}
			owners[id] = c.ID
		}
	}
}

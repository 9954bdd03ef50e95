package kafkagroup_test

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func (f *fixture) regexClient(id, regex string) *client {
	c := f.client(id, "")
	c.Names = []topic.Name{}
	c.Regex = &regex

	return c
}

// createNumberedTopics creates topics with one partition each.
func (f *fixture) createNumberedTopics(prefix string, count int) {
	for i := range count {
		f.createTopic(topic.Name(fmt.Sprint(prefix, i)), 1)
	}
}

// slowDownSearches adds topics that take a search 200 ms, and that come before the topic t.
func (f *fixture) slowDownSearches() {
	f.createNumberedTopics("slow", 10)
	f.rightDelay.Store(int64(20 * time.Millisecond))
}

func TestExpressionGainsATopicThatANewPolicyAllows(t *testing.T) {
	withTopic(t, func(f *fixture) {
		f.createTopic("t2", 1)
		f.denied.Store(topic.Name("t2"), true)
		a := f.regexClient("a", "t.*")
		a.Names = []topic.Name{"t", "missing"}
		f.want(a.beat(), nil)
		a.wantUsing(6)

		f.denied.Clear()
		f.apply(state.Encode(&policystate.SetPolicy{Document: []byte("new")}))
		f.want(a.beat(), nil)
		a.wantUsing(7)
	})
}

func TestSlowSearchIsSpreadOverHeartbeatsAndMovesNothing(t *testing.T) {
	withTopic(t, func(f *fixture) {
		f.slowDownSearches()
		a := f.regexClient("a", "t.*")
		f.want(a.beat(), nil)
		a.wantUsing(0)

		// The search ends although the topics keep changing.
		for i := range 6 {
			f.createTopic(topic.Name(fmt.Sprint("other", i)), 1)
			f.run(time.Second, a)
		}
		a.wantUsing(6)

		// The slow topics are not tried again for a new one.
		f.createTopic("t2", 1)
		f.want(a.beat(), nil)
		a.wantUsing(7)

		epoch := a.Generation
		f.failOver()
		f.run(6*time.Second, a)
		f.wantGroup(kafkagroup.Stable, epoch, 1)
	})
}

func TestSlowSearchKeepsNoOldState(t *testing.T) {
	withTopic(t, func(f *fixture) {
		f.slowDownSearches()
		old := weak.Make(f.replica.View())
		a := f.regexClient("a", ".*t")
		f.want(a.beat(), nil)

		// The search has passed the first name, and not yet the second.
		f.createTopic("at", 1)
		f.createTopic("zt", 1)
		runtime.GC()
		if old.Value() != nil {
			f.Error("the state from the start of the search is still in memory")
		}

		f.run(10*time.Second, a)
		a.wantUsing(8)
	})
}

func TestExpressionGainsATopicWhenItsImportEnds(t *testing.T) {
	withTopic(t, func(f *fixture) {
		f.apply(state.Encode(&state.BeginImport{Name: "t2", Ranges: []topic.OffsetRange{{}}}))
		a := f.regexClient("a", "t.*")
		f.want(a.beat(), nil)
		a.wantUsing(6)

		f.apply(state.Encode(&state.EndImport{ID: f.replica.View().Import("t2").ID}))
		f.want(a.beat(), nil)
		a.wantUsing(7)
	})
}

func TestSlowSearchDelaysOnlyItsOwnIdentity(t *testing.T) {
	withTopic(t, func(f *fixture) {
		f.slowDownSearches()
		slow := make(chan error)
		go func() {
			_, err := f.ConsumerHeartbeat("slow", f.regexClient("a", "t").ConsumerHeartbeat)
			slow <- err
		}()
		synctest.Wait()
		f.rightDelay.Store(0)

		stranger := f.regexClient("b", "t")
		stranger.Principal = "other"
		answer, err := f.ConsumerHeartbeat("other", stranger.ConsumerHeartbeat)
		if len(answer.Assignment) != 6 {
			f.Errorf("another identity got %v and %v, want 6 partitions", answer.Assignment, err)
		}

		same := f.regexClient("c", "t")
		f.want(same.beat(), nil)
		same.wantUsing(0)

		f.want(<-slow, nil)
		f.want(same.beat(), nil)
		same.wantUsing(6)
	})
}

func TestMatchedTopicsCountAgainstTheMemory(t *testing.T) {
	// One identity gets half. That is enough for two members, 100 partitions and 100 matches, but not for 200 matches.
	withMemory(t, 14<<10, func(f *fixture) {
		f.setUp(6)
		f.createNumberedTopics("many", 100)
		a, b := f.regexClient("a", "many.*"), f.regexClient("b", "many.*")
		f.want(a.beat(), nil)
		f.wantCode(b.beat(), protocol.CodeLimit)
		f.want(a.beat(), nil)
		a.wantUsing(100)

		// A member frees the memory when it drops its expression, and when it leaves.
		a.Regex = new("")
		f.run(3*time.Second, a, b)
		f.want(b.restartAt(kafkagroup.LeaveEpoch), nil)
		f.want(b.restartAt(kafkagroup.JoinEpoch), nil)
		b.wantUsing(100)

		f.createNumberedTopics("many.more", 100)
		f.wantCode(b.beat(), protocol.CodeLimit)
		f.want(a.beat(), nil)

		// The only member of a new group is refused in the same way.
		_, err := f.ConsumerHeartbeat("new", f.regexClient("c", "many.*").ConsumerHeartbeat)
		f.wantCode(err, protocol.CodeLimit)
	})
}

func TestChangingExpressionHoldsUpNoOtherMember(t *testing.T) {
	withTopic(t, func(f *fixture) {
		f.slowDownSearches()
		restless := f.regexClient("restless", "x")
		byName, byRegex := f.client("a", ""), f.regexClient("b", "t")

		for i := range 12 {
			restless.Regex = new(fmt.Sprint("x", i))
			f.run(time.Second, restless, byName, byRegex)
		}

		byName.wantUsing(3)
		byRegex.wantUsing(3)
	})
}

func TestHiddenTopicIsNeverAssigned(t *testing.T) {
	withTopic(t, func(f *fixture) {
		f.apply(state.Encode(&state.BeginImport{Name: "t2", Ranges: []topic.OffsetRange{{}}}))

		// The first scheduled record creates the topic of the schedule.
		visible, _ := f.replica.View().Topic("t")
		record := producerstate.PublishBatch{Partition: visible.Partitions[0], Records: []byte("record")}
		record.Info.Count = 1
		f.apply(state.AppendSchedule(nil, &state.Schedule{DelayMs: 1,
			Publish: producerstate.Publish{Producer: [16]byte{1}, Principal: "p",
				Batches: []producerstate.PublishBatch{record}}}))

		a := f.regexClient("a", ".*")
		for stored := range f.replica.View().StoredTopics {
			a.Names = append(a.Names, stored.Name)
		}
		f.want(a.beat(), nil)
		a.wantUsing(6)
	})
}

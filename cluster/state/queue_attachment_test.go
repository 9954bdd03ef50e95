package state_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var (
	finalize    = state.Encode(&state.FinalizeUpgrade{Version: 2})
	createQueue = state.Encode(&state.CreateTopic{Name: "q", Spec: protocol.TopicSpec{Queue: true}})
)

func TestFinalizingAttachesWhatCountsOnce(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.want(apply.StatusOK, createQueue)
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "all", Spec: groupSpec(">")}))
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "other", Spec: groupSpec("t")}))
	l.want(apply.StatusOK, commitOffsets("p", "", 0, groupstate.CommittedOffset{Partition: 1, Offset: 1e12}))

	l.want(apply.StatusOK, finalize)
	l.restart(apply.Limits{})
	view := l.m.View()
	for group, want := range map[topic.Name]bool{"all": true, "g": true, "other": false} {
		if got := view.Attachment("q", group) != nil; got != want {
			t.Errorf("group %s is attached: %t, want %t", group, got, want)
		}
	}

	kafka, _ := view.KafkaGroup("g")
	if o, ok := kafka.Offset(1); ok {
		t.Errorf("offset %d still covers records that do not exist", o.Offset)
	}
	if _, whole := view.Expired(kafka, 1<<45); whole {
		t.Error("an attached group expires")
	}

	l.want(apply.StatusOK, state.Encode(&groupstate.DetachGroup{Queue: "q", Group: "all"}))
	l.want(apply.StatusOK, finalize)
	if l.m.View().Attachment("q", "all") != nil {
		t.Error("finalizing again has undone a detachment")
	}
}

// A group and a queue are created at the same time, so that neither proposer knows of the other.
func TestQueueAwaitsAReviewThatHasSeenEveryGroup(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.want(apply.StatusOK, finalize)
	beforeQueue := l.m.View().Applied()
	l.want(apply.StatusOK, createQueue)
	earlyReview := state.Encode(&groupstate.ReviewQueue{Queue: "q", Seen: l.m.View().Applied()})
	l.want(apply.StatusOK, earlyReview)

	l.want(apply.StatusOK, state.Encode(&groupstate.CreateAttachedGroup{Rights: groupstate.QueueRights{Seen: beforeQueue},
		Name: "all", Spec: groupSpec(">"), By: "p"}))
	l.want(apply.StatusOK, earlyReview)
	l.restart(apply.Limits{})
	if !l.m.View().AwaitsReview("q") {
		t.Fatal("the queue may delete, although no review has seen the group")
	}

	l.want(apply.StatusOK, state.Encode(&groupstate.ReviewQueue{Queue: "q", Seen: l.m.View().Applied(),
		Groups: []groupstate.ReviewedGroup{{Group: "all", By: "p"}}}))
	if got := len(l.m.View().Queues()); got != 1 {
		t.Errorf("%d queues may delete after the review, want 1", got)
	}
}

// The limit has room for one attachment, so each round fails if an earlier one has left something behind.
func TestAttachmentsAreLimitedAndFreed(t *testing.T) {
	l := newLog(t, apply.Limits{PrincipalGroupBytes: 300})
	l.want(apply.StatusOK, finalize)

	for _, end := range [][]byte{
		state.Encode(&groupstate.DetachGroup{Queue: "q", Group: "a"}),
		state.Encode(&groupstate.DeleteGroup{Name: "a"}),
		state.Encode(&state.DeleteTopic{Name: "q"}),
		state.Encode(&groupstate.AlterGroup{Name: "a", Spec: protocol.GroupSpec{Topics: []string{"t"}}}),
	} {
		queue := l.apply(createQueue)[0].Incarnation
		create := func(name topic.Name) []byte {
			return state.Encode(&groupstate.CreateAttachedGroup{Name: name,
				Spec:   groupSpec("q"),
				Rights: groupstate.QueueRights{Queues: []groupstate.QueueRight{{Queue: queue, Consumes: true}}}})
		}

		l.want(apply.StatusOK, create("a"))
		l.want(apply.StatusLimit, create("b"))
		l.want(apply.StatusOK, end)
		if l.m.View().Attachment("q", "a") != nil {
			t.Errorf("the group is still attached after a command of kind %d", state.CommandKind(end))
		}
	}
}

func TestGroupRemembersItsLastUsers(t *testing.T) {
	suite.Need(t, suite.Check)
	l := newLog(t, apply.Limits{})
	l.want(apply.StatusOK, finalize)
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "a", Spec: groupSpec("q"), By: "creator"}))

	for count := 1; count <= groupstate.GroupUsersMax+1; count++ {
		l.want(apply.StatusOK, state.Encode(&groupstate.AttachGroup{Group: "a", ID: 1, By: fmt.Sprint(count)}))
		if got := slices.Contains(l.m.View().GroupUsers("a"), "1"); got != (count <= groupstate.GroupUsersMax) {
			t.Fatalf("with %d users, the first is remembered: %t", count, got)
		}
	}
	l.restart(apply.Limits{})
}

func TestManyChoicesMakeNoPatternTheCreators(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.want(apply.StatusOK, finalize)
	queue := l.apply(createQueue)[0].Topic
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "a", Spec: groupSpec("t"), By: "admin"}))
	l.want(apply.StatusOK, state.Encode(&groupstate.AlterGroup{Name: "a", Spec: protocol.GroupSpec{Topics: []string{"q"}},
		By: "tenant"}))

	var changes [][]byte
	for i := range groupstate.GroupUsersMax {
		changes = append(changes, state.Encode(&groupstate.AlterGroup{Name: "a", Spec: protocol.GroupSpec{DeadLetter: "dead"},
			By: fmt.Sprint("tenant", i)}))
	}
	for _, r := range l.apply(changes...) {
		if r.Status != apply.StatusOK {
			t.Fatalf("got %s %q, want a change", r.Status, r.Text)
		}
	}
	l.restart(apply.Limits{})

	choosers, anyUser := l.m.View().Choosers("a", queue)
	if anyUser || !slices.Equal(choosers, []string{"tenant"}) {
		t.Errorf("the pattern has the rights of %v, and of all users: %t; want only the tenant's", choosers, anyUser)
	}
}

func TestAKafkaGroupWithoutOffsetsKeepsItsTopicsThroughARecovery(t *testing.T) {
	l := numbered(t, 1)
	l.want(apply.StatusOK, finalize)

	subscription := groupstate.KafkaProtocol{Name: "range", Metadata: []byte("\x00\x00\x00\x00\x00\x01\x00\x01q")}
	member := groupstate.KafkaMember{ID: "m", Principal: "p", Protocols: []groupstate.KafkaProtocol{subscription}}
	l.want(apply.StatusOK, state.Encode(&groupstate.SetGeneration{Group: "g", By: "p",
		Generation: 1, ProtocolType: "consumer", Protocol: "range", Members: []groupstate.KafkaMember{member}}))

	l.recover(100)
	if got := l.m.View().MatchingGroups("q"); len(got) != 1 {
		t.Errorf("the groups of the topic are %v, want g", got)
	}
}

package state_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var (
	finalize    = state.Encode(&state.FinalizeUpgrade{Version: 2})
	createQueue = state.Encode(&state.CreateTopic{Name: "q", Spec: state.Spec{Queue: true}})
)

func TestFinalizingAttachesWhatCountsOnce(t *testing.T) {
	l := newLog(t, state.Limits{})
	l.want(state.StatusOK, createQueue)
	l.want(state.StatusOK, state.Encode(&state.CreateGroup{Name: "all", Spec: groupSpec(">")}))
	l.want(state.StatusOK, state.Encode(&state.CreateGroup{Name: "other", Spec: groupSpec("t")}))
	l.want(state.StatusOK, commitOffsets("p", "", 0, state.CommittedOffset{Partition: 1, Offset: 1e12}))

	l.want(state.StatusOK, finalize)
	l.restart(state.Limits{})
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

	l.want(state.StatusOK, state.Encode(&state.DetachGroup{Queue: "q", Group: "all"}))
	l.want(state.StatusOK, finalize)
	if l.m.View().Attachment("q", "all") != nil {
		t.Error("finalizing again has undone a detachment")
	}
}

// A group and a queue are created at the same time, so that neither proposer knows of the other.
func TestQueueAwaitsAReviewThatHasSeenEveryGroup(t *testing.T) {
	l := newLog(t, state.Limits{})
	l.want(state.StatusOK, finalize)
	beforeQueue := l.m.View().Applied()
	l.want(state.StatusOK, createQueue)
	earlyReview := state.Encode(&state.ReviewQueue{Queue: "q", Seen: l.m.View().Applied()})
	l.want(state.StatusOK, earlyReview)

	l.want(state.StatusOK, state.Encode(&state.CreateAttachedGroup{Rights: state.QueueRights{Seen: beforeQueue},
		CreateGroup: state.CreateGroup{Name: "all", Spec: groupSpec(">"), By: "p"}}))
	l.want(state.StatusOK, earlyReview)
	l.restart(state.Limits{})
	if !l.m.View().AwaitsReview("q") {
		t.Fatal("the queue may delete, although no review has seen the group")
	}

	l.want(state.StatusOK, state.Encode(&state.ReviewQueue{Queue: "q", Seen: l.m.View().Applied(),
		Groups: []state.ReviewedGroup{{Group: "all", By: "p"}}}))
	if got := len(l.m.View().Queues()); got != 1 {
		t.Errorf("%d queues may delete after the review, want 1", got)
	}
}

// The limit has room for one attachment, so each round fails if an earlier one has left something behind.
func TestAttachmentsAreLimitedAndFreed(t *testing.T) {
	l := newLog(t, state.Limits{PrincipalGroupBytes: 300})
	l.want(state.StatusOK, finalize)

	for _, end := range [][]byte{
		state.Encode(&state.DetachGroup{Queue: "q", Group: "a"}),
		state.Encode(&state.DeleteGroup{Name: "a"}),
		state.Encode(&state.DeleteTopic{Name: "q"}),
		state.Encode(&state.AlterGroup{Name: "a", Spec: state.GroupSpec{Topics: []string{"t"}}}),
	} {
		queue := l.apply(createQueue)[0].Incarnation
		create := func(name topic.Name) []byte {
			return state.Encode(&state.CreateAttachedGroup{CreateGroup: state.CreateGroup{Name: name, Spec: groupSpec("q")},
				Rights: state.QueueRights{Queues: []state.QueueRight{{Queue: queue, Consumes: true}}}})
		}

		l.want(state.StatusOK, create("a"))
		l.want(state.StatusLimit, create("b"))
		l.want(state.StatusOK, end)
		if l.m.View().Attachment("q", "a") != nil {
			t.Errorf("the group is still attached after a command of kind %d", state.CommandKind(end))
		}
	}
}

func TestGroupRemembersItsLastUsers(t *testing.T) {
	suite.Need(t, suite.Check)
	l := newLog(t, state.Limits{})
	l.want(state.StatusOK, finalize)
	l.want(state.StatusOK, state.Encode(&state.CreateGroup{Name: "a", Spec: groupSpec("q"), By: "creator"}))

	for count := 1; count <= state.GroupUsersMax+1; count++ {
		l.want(state.StatusOK, state.Encode(&state.AttachGroup{Group: "a", ID: 1, By: fmt.Sprint(count)}))
		if got := slices.Contains(l.m.View().GroupUsers("a"), "1"); got != (count <= state.GroupUsersMax) {
			t.Fatalf("with %d users, the first is remembered: %t", count, got)
		}
	}
	l.restart(state.Limits{})
}

func TestManyChoicesMakeNoPatternTheCreators(t *testing.T) {
	l := newLog(t, state.Limits{})
	l.want(state.StatusOK, finalize)
	queue := l.apply(createQueue)[0].Topic
	l.want(state.StatusOK, state.Encode(&state.CreateGroup{Name: "a", Spec: groupSpec("t"), By: "admin"}))
	l.want(state.StatusOK, state.Encode(&state.AlterGroup{Name: "a", Spec: state.GroupSpec{Topics: []string{"q"}},
		By: "tenant"}))

	var changes [][]byte
	for i := range state.GroupUsersMax {
		changes = append(changes, state.Encode(&state.AlterGroup{Name: "a", Spec: state.GroupSpec{DeadLetter: "dead"},
			By: fmt.Sprint("tenant", i)}))
	}
	for _, r := range l.apply(changes...) {
		if r.Status != state.StatusOK {
			t.Fatalf("got %s %q, want a change", r.Status, r.Text)
		}
	}
	l.restart(state.Limits{})

	choosers, anyUser := l.m.View().Choosers("a", queue)
	if anyUser || !slices.Equal(choosers, []string{"tenant"}) {
		t.Errorf("the pattern has the rights of %v, and of all users: %t; want only the tenant's", choosers, anyUser)
	}
}

func TestAKafkaGroupWithoutOffsetsKeepsItsTopicsThroughARecovery(t *testing.T) {
	l := numbered(t, 1)
	l.want(state.StatusOK, finalize)

	subscription := state.KafkaProtocol{Name: "range", Metadata: []byte("\x00\x00\x00\x00\x00\x01\x00\x01q")}
	member := state.KafkaMember{ID: "m", Principal: "p", Protocols: []state.KafkaProtocol{subscription}}
	l.want(state.StatusOK, state.Encode(&state.SetGeneration{Group: "g", By: "p", KafkaGeneration: state.KafkaGeneration{
		Generation: 1, ProtocolType: "consumer", Protocol: "range", Members: []state.KafkaMember{member}}}))

	l.recover(100)
	if got := l.m.View().MatchingGroups("q"); len(got) != 1 {
		t.Errorf("the groups of the topic are %v, want g", got)
	}
}

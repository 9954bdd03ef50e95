package state_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// newConsumerLog returns a cluster that has the consumer protocol, and a topic with the partitions 1 to 3.
func newConsumerLog(t *testing.T, limits apply.Limits) *log {
	l := newLog(t, limits)
	l.apply(state.Encode(&state.Init{ClusterID: "first"}), finalize)
	l.create("a", 3)

	return l
}

// consumer returns a member of the identity p that got all its partitions in its current epoch.
func consumer(id string, epoch int, partitions ...topic.PartitionID) groupstate.KafkaMember {
	m := groupstate.KafkaMember{ID: id, Principal: "p",
		Epoch: epoch}
	for _, partition := range partitions {
		m.Owned = append(m.Owned, groupstate.OwnedPartition{ID: partition, Epoch: epoch})
	}

	return m
}

// subscriber returns a member without partitions.
func subscriber(id, regex string, names ...topic.Name) groupstate.KafkaMember {
	m := consumer(id, 1)
	m.Regex = regex
	m.Subscribed = names

	return m
}

func changeConsumers(revision uint64, epoch int, removed []string, changed ...groupstate.KafkaMember) []byte {
	return state.Encode(&groupstate.ChangeConsumers{Group: "g", Revision: revision, Epoch: epoch, Assignor: "uniform",
		Removed: removed, Changed: changed, By: "p"})
}

// ownership describes the group g as its type and its members, such as "consumer m:1:2 n:3".
func ownership(v *state.View) string {
	g, _ := v.KafkaGroup("g")

	var text strings.Builder
	text.WriteString(g.Type.String())
	for _, m := range g.Members {
		fmt.Fprintf(&text, " %s", m.ID)
		for _, p := range m.Owned {
			fmt.Fprintf(&text, ":%d", p.ID)
		}
	}

	return text.String()
}

func TestAWrongChangeOfConsumersLeavesNoTrace(t *testing.T) {
	owner := consumer("m", 2, 1, 2)
	owner.InstanceID = "i"
	owner.Owned[1].Revoking = true
	join := changeConsumers(0, 2, nil, owner)
	add := func(members ...groupstate.KafkaMember) []byte { return changeConsumers(1, 2, nil, members...) }

	twin := consumer("n", 2)
	twin.InstanceID = "i"
	stranger := consumer("m", 2)
	stranger.Principal = "q"
	behind := consumer("n", 2, 3)
	behind.Epoch = 1

	var crowd []groupstate.KafkaMember
	for i := range groupstate.KafkaMembersMax {
		crowd = append(crowd, consumer(fmt.Sprint(i), 2))
	}
	longName := topic.Name(strings.Repeat("a", topic.MaxBytes))
	large := subscriber("n", "", slices.Repeat([]topic.Name{longName}, groupstate.KafkaSubscribedMax)...)

	for _, test := range []struct {
		name string
		cmd  []byte
		want apply.Status
	}{
		{"a repeat", join, apply.StatusFenced},
		{"a future revision", changeConsumers(2, 2, []string{"m"}), apply.StatusFenced},
		{"an old epoch", changeConsumers(1, 1, []string{"m"}), apply.StatusFenced},
		{"a second owner", add(consumer("n", 2, 1)), apply.StatusInvalid},
		{"a partition that is being revoked", add(consumer("n", 2, 2)), apply.StatusInvalid},
		{"two new owners", add(consumer("m", 2, 3), consumer("n", 2, 3)), apply.StatusInvalid},
		{"a partition twice", add(consumer("n", 2, 3, 3)), apply.StatusInvalid},
		{"a member twice", add(consumer("n", 2), consumer("n", 2)), apply.StatusInvalid},
		{"an instance twice", add(twin), apply.StatusInvalid},
		{"no id", add(consumer("", 2)), apply.StatusInvalid},
		{"another identity", add(stranger), apply.StatusInvalid},
		{"a member ahead of its group", add(consumer("n", 3)), apply.StatusInvalid},
		{"a partition ahead of its member", add(behind), apply.StatusInvalid},
		{"too many members", add(crowd...), apply.StatusLimit},
		{"too many bytes", add(large), apply.StatusLimit},
		{"a classic generation", setGeneration("g", 3), apply.StatusConflict},
		{"a commit from outside", commitOffsets("p", "", 0), apply.StatusConflict},
		{"expiry", deleteKafkaGroup("g", true), apply.StatusConflict},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := newConsumerLog(t, apply.Limits{OneGroupBytes: 2 << 20})
			l.is(l.apply(join)[0].Status, apply.StatusOK)

			l.want(test.want, test.cmd)
			if got, want := ownership(l.m.View()), "consumer m:1:2"; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestAGroupChangesItsOwnersAndItsProtocol(t *testing.T) {
	l := newConsumerLog(t, apply.Limits{})
	queue := l.apply(createQueue)[0].Incarnation
	l.want(apply.StatusOK, state.Encode(&groupstate.AttachGroup{Group: "g", By: "p",
		Rights: groupstate.QueueRights{Queues: []groupstate.QueueRight{{Queue: queue, Consumes: true}}}}))
	l.want(apply.StatusOK, setGeneration("g", 1, "x"))
	l.want(apply.StatusConflict, changeConsumers(0, 2, []string{"x"}, consumer("m", 2)))

	for _, step := range []struct {
		cmd  []byte
		want string
	}{
		{setGeneration("g", 2), "classic"},
		{changeConsumers(0, 3, nil, consumer("m", 3, 1, 2), consumer("n", 3)), "consumer m:1:2 n"},
		{changeConsumers(1, 3, nil, consumer("n", 3, 3)), "consumer m:1:2 n:3"},
		{changeConsumers(2, 4, nil, consumer("n", 4, 2, 3), consumer("m", 4, 1)), "consumer m:1 n:2:3"},
		{changeConsumers(3, 4, []string{"m"}, consumer("o", 4, 1)), "consumer n:2:3 o:1"},
		{state.Encode(&state.DeleteTopic{Name: "a"}), "consumer n:2:3 o:1"},
		{changeConsumers(4, 5, []string{"n", "o"}), "consumer"},
		{setGeneration("g", 6, "x"), "classic x"},
	} {
		old := l.m.View()
		before := ownership(old)

		l.want(apply.StatusOK, step.cmd)
		if got := ownership(l.m.View()); got != step.want {
			t.Fatalf("got %q, want %q", got, step.want)
		}
		if got := ownership(old); got != before {
			t.Fatalf("an old view has changed from %q to %q", before, got)
		}
		if l.m.View().Attachment("q", "g") == nil {
			t.Fatalf("the group has lost its queue at %q", step.want)
		}
	}
}

func TestAnOlderEpochCommitsOnlyWhatItsMemberHasOwnedSince(t *testing.T) {
	member := consumer("m", 5)
	member.Owned = []groupstate.OwnedPartition{{ID: 1, Epoch: 2, Revoking: true}, {ID: 2, Epoch: 4}}
	away := consumer("away", 5, 3)
	away.Away = true

	for _, test := range []struct {
		name, by, member string
		epoch            int
		partitions       []topic.PartitionID
		want             bool
	}{
		{"the epoch of the member", "p", "m", 5, []topic.PartitionID{1, 2, 3}, true},
		{"the epoch of the group", "p", "m", 6, []topic.PartitionID{1}, false},
		{"the epoch of the assignment", "p", "m", 4, []topic.PartitionID{1, 2}, true},
		{"before one assignment", "p", "m", 3, []topic.PartitionID{1, 2}, false},
		{"a partition that has moved", "p", "m", 4, []topic.PartitionID{3}, false},
		{"another identity", "q", "m", 5, []topic.PartitionID{1}, false},
		{"a static member that has left", "p", "away", 5, []topic.PartitionID{3}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := newConsumerLog(t, apply.Limits{})
			l.want(apply.StatusOK, changeConsumers(0, 6, nil, member, away))
			producer := l.transactional(test.by, "id")
			l.is(producer.init(), apply.StatusOK)

			commit := groupstate.CommitOffsets{Group: "g", Generation: test.epoch, Member: test.member, By: test.by}
			for _, id := range test.partitions {
				commit.Offsets = append(commit.Offsets, groupstate.CommittedOffset{Partition: id})
			}
			stage := groupstate.StageOffsets{TransactionRef: producer.TransactionRef, Adds: true, Commit: commit}

			for _, cmd := range [][]byte{state.Encode(&commit), state.Encode(&stage)} {
				status := l.apply(cmd)[0].Status
				if status.Done() != test.want {
					t.Errorf("%s: got %v, want it done: %t", nameOf(cmd), status, test.want)
				}
			}
		})
	}
}

func TestARegularExpressionIsKeptAsLongAsAName(t *testing.T) {
	leave := changeConsumers(1, 2, []string{"m"})

	for _, test := range []struct {
		name string
		then [][]byte
		want bool
	}{
		{"a member", nil, true},
		{"it has left", [][]byte{leave}, true},
		{"another user", [][]byte{leave, commitOffsets("other", "", 0)}, true},
		{"a classic member is about to join", [][]byte{leave, setGeneration("g", 2)}, true},
		{"a restore", [][]byte{state.Encode(&state.Recover{From: "first", Cluster: "second"})}, true},
		{"the next member reads something else", [][]byte{leave, changeConsumers(2, 3, nil, consumer("n", 3))}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			member := subscriber("m", "job.", "named")
			member.Principal = "worker"

			l := newConsumerLog(t, apply.Limits{})
			l.want(apply.StatusOK, changeConsumers(0, 1, nil, member))
			for _, cmd := range test.then {
				l.want(apply.StatusOK, cmd)
			}

			view := l.m.View()
			hasName := slices.Contains(view.MatchingGroups("named"), "g")
			hasRegex := maps.Collect(view.KafkaRegexes())["g"] == groupstate.KafkaRegex{Principal: "worker", Text: "job."}
			if hasName != test.want || hasRegex != test.want {
				t.Errorf("the group has the name: %t, and the expression: %t; want %t", hasName, hasRegex, test.want)
			}
			if got := view.GroupUsers("g"); !slices.Contains(got, "worker") {
				t.Errorf("a review would check the rights of %v, want worker among them", got)
			}
		})
	}
}

// The backup is older than the group, so nothing in it tells which epochs the member has had.
func TestACommitFromBeforeARestoreStaysInvalid(t *testing.T) {
	offset := groupstate.CommittedOffset{Partition: 1, Offset: 9}
	lostEpochs := []int{1}

	for _, restoredAt := range []timeline.Epoch{200, 201} {
		l := newConsumerLog(t, apply.Limits{})
		l.recover(restoredAt)
		l.want(apply.StatusFenced, changeConsumers(0, 1, nil, consumer("m", 1, 1)))

		epoch := l.m.View().KafkaEpoch("g") + 1
		l.want(apply.StatusOK, changeConsumers(0, epoch, nil, consumer("m", epoch, 1)))
		l.want(apply.StatusOK, commitOffsets("p", "m", epoch, offset))
		for _, lost := range lostEpochs {
			l.want(apply.StatusFenced, commitOffsets("p", "m", lost, offset))
		}
		lostEpochs = append(lostEpochs, epoch)

		l.want(apply.StatusOK, changeConsumers(1, epoch+1, []string{"m"}))
		if got := l.m.View().KafkaEpoch("g"); got != epoch+1 {
			t.Errorf("the empty group continues from epoch %d, want %d", got, epoch+1)
		}
	}
}

func TestACheckpointWithInconsistentConsumersIsRefused(t *testing.T) {
	l := newConsumerLog(t, apply.Limits{})
	l.want(apply.StatusOK, changeConsumers(0, 1, nil, consumer("member-1", 1), consumer("member-2", 1)))

	chunks := encoded(l.m.Checkpoint())
	for i, chunk := range chunks {
		chunks[i] = bytes.ReplaceAll(chunk, []byte("member-2"), []byte("member-1"))
	}

	_, err := state.Restore(apply.Limits{}, from(chunks))
	if !errors.Is(err, checkpoint.ErrDamaged) {
		t.Errorf("got %v, want %v", err, checkpoint.ErrDamaged)
	}
}

func TestRefusedRemovalSaysThatStaticMembersStay(t *testing.T) {
	stopped := consumer("m", 1)
	stopped.InstanceID = "i"
	stopped.Away = true

	l := newConsumerLog(t, apply.Limits{})
	l.want(apply.StatusOK, changeConsumers(0, 1, nil, stopped))

	refusal := l.apply(deleteKafkaGroup("g", false))[0]
	if !strings.Contains(refusal.Text, "session timeout") {
		t.Errorf("the refusal is %q", refusal.Text)
	}
}

package state_test

import (
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TestLimitsFollowTheSmallestNode: the limits come from the log alone, so they are the same after a checkpoint.
func TestLimitsFollowTheSmallestNode(t *testing.T) {
	limits := apply.Limits{Topics: 3200, Producers: 320}
	l, made := newLog(t, limits), 0
	set := func(node string, bytes uint64) []byte {
		return state.Encode(&memberstate.SetMemory{Node: node, Bytes: bytes})
	}

	wantTopics := func(step string, want int) {
		t.Helper()
		restored, err := state.Restore(limits, from(encoded(l.m.Checkpoint())))
		if err != nil || restored.Digest() != l.m.Digest() {
			t.Fatalf("%s: the checkpoint differs: %v", step, err)
		}

		l.m = restored
		createUntilFull(l, "a", func(topic.Name) []byte {
			made++
			return state.Encode(&state.CreateTopic{Name: topic.Name(fmt.Sprint("t", made)), By: "a"})
		})

		if got := l.m.View().TopicCount(); got != want {
			t.Fatalf("%s: one identity has %d topics, want %d", step, got, want)
		}
	}

	l.apply(set("n1", 1<<30), set("n2", 256<<20), set("n3", 512<<20))
	wantTopics("256 MiB", 50)
	first, _ := l.m.View().Topic("t1")
	for producer := range byte(11) {
		l.apply(publish(first.Partitions[0], "a", 1+producer, 1, 0, 1))
	}

	for producer, want := range map[byte]apply.Status{1: apply.StatusSequence, 11: apply.StatusOK} {
		if got := l.apply(publish(first.Partitions[0], "a", producer, 1, 1, 1))[0]; got.Status != want {
			t.Errorf("producer %d of 11, with room for 10: got %+v, want %v", producer, got, want)
		}
	}

	l.apply(state.Encode(&memberstate.RemoveMember{Node: "n2"}))
	wantTopics("the smallest node is removed", 100)
	l.apply(set("n3", 0))
	wantTopics("the next one has no limit any more", 200)
	l.apply(set("n1", 256<<20))
	wantTopics("what exists is kept", 200)
}

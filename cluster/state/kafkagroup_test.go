package state_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// setGeneration has members of the identity p.
func setGeneration(group topic.Name, generation int, members ...string) []byte {
	c := groupstate.SetGeneration{Group: group, By: "p",
		Generation:   generation,
		ProtocolType: "consumer",
		Protocol:     "range"}
	for _, id := range members {
		c.Members = append(c.Members, groupstate.KafkaMember{ID: id, Principal: "p", Assignment: []byte{1},
			Protocols: []groupstate.KafkaProtocol{{Name: "range", Metadata: []byte{2}}}})
	}
	return state.Encode(&c)
}

func checkedGeneration(checkedMs int64, members ...groupstate.KafkaMember) []byte {
	set := groupstate.SetGeneration{Group: "g", By: "p",
		Members: members}

	return state.Encode(&groupstate.SetCheckedGeneration{SetGeneration: set, CheckedMs: checkedMs})
}

func commitOffsets(by, member string, generation int, offsets ...groupstate.CommittedOffset) []byte {
	return state.Encode(
		&groupstate.CommitOffsets{Group: "g", Generation: generation, Member: member, Offsets: offsets, By: by})
}

func deleteKafkaGroup(group topic.Name, onlyExpired bool) []byte {
	return state.Encode(&groupstate.DeleteKafkaGroup{Group: group, OnlyExpired: onlyExpired})
}

func committed(v *state.View) string {
	g, ok := v.KafkaGroup("g")
	if !ok {
		return "no group"
	}
	var list []string
	for o := range g.Offsets() {
		list = append(list, fmt.Sprint(o.Offset))
	}
	return strings.Join(list, " ")
}

// TestKafkaGroups runs once on one machine, and once on a machine that is restored after every step.
func TestKafkaGroups(t *testing.T) {
	if kafkaGroupSteps(t, false) != kafkaGroupSteps(t, true) {
		t.Error("the restored machine differs")
	}
}

func kafkaGroupSteps(t *testing.T, restore bool) [32]byte {
	limits := apply.Limits{Groups: 3, OneGroupBytes: 4000, PrincipalGroupBytes: 5000}
	l := newLog(t, limits)
	a := l.create("a", 2)
	b := l.create("b", 1)[0]
	ttl := groupstate.KafkaOffsetTTL.Milliseconds()
	type at = groupstate.CommittedOffset
	native := func(name topic.Name) []byte {
		return state.Encode(&groupstate.CreateGroup{Name: name, By: "p",
			Spec: protocol.GroupSpec{Topics: []string{"a"}, AckWait: time.Second}})
	}

	nine, expire := at{Partition: a[0], Offset: 9}, deleteKafkaGroup("g", true)
	for _, c := range []struct {
		name    string
		afterMs int64
		cmd     []byte
		status  apply.Status
		offsets string
	}{
		{"a member of no group", 0, commitOffsets("p", "m", 0, nine), apply.StatusFenced, "no group"},
		{"a commit creates", 0, commitOffsets("p", "", 0, nine, at{Partition: 99}), 0, "9"},
		{"a native group", 0, native("n"), 0, "9"},
		{"the name is native", 0, setGeneration("n", 0), apply.StatusExists, "9"},
		{"the name is Kafka's", 0, native("g"), apply.StatusExists, "9"},
		{"a generation", 0, setGeneration("g", 2, "m", "n"), 0, "9"},
		{"an older one", 0, setGeneration("g", 1, "x"), apply.StatusFenced, "9"},
		{"offsets go back", 0, commitOffsets("p", "m", 2, at{Partition: a[0], Offset: 1},
			at{Partition: a[1], Offset: 2, TTLMs: 50}, at{Partition: b, Offset: 3}), 0, "1 2 3"},
		{"an old generation", 0, commitOffsets("p", "m", 1, nine), apply.StatusFenced, "1 2 3"},
		{"another identity", 0, commitOffsets("q", "m", 2, nine), apply.StatusFenced, "1 2 3"},
		{"another member", 0, commitOffsets("p", "x", 2, nine), apply.StatusFenced, "1 2 3"},
		{"no member", 0, commitOffsets("p", "", 0, nine), apply.StatusConflict, "1 2 3"},
		{"bytes of a group", 0, commitOffsets("p", "m", 2, at{Partition: b, Metadata: make([]byte, 2000)}),
			apply.StatusLimit, "1 2 3"},
		{"bytes of an identity", 0, setGeneration("h", 1, "x", "y", "z"), apply.StatusLimit, "1 2 3"},
		{"the last group", 0, setGeneration("h", 0), 0, "1 2 3"},
		{"too many groups", 0, setGeneration("i", 0), apply.StatusLimit, "1 2 3"},
		{"a topic is deleted", 0, state.Encode(&state.DeleteTopic{Name: "b"}), 0, "1 2"},
		{"members prevent deleting", 0, deleteKafkaGroup("g", false), apply.StatusConflict, "1 2"},
		{"members prevent expiry", 2 * ttl, expire, apply.StatusConflict, "1 2"},
		{"all have left", 0, setGeneration("g", 3), 0, "1 2"},
		{"their bytes are free", 0, setGeneration("h", 1, "x", "y", "z"), 0, "1 2"},
		{"expiry counts from now", 50, expire, 0, "1 2"},
		{"the commit's own time", 1, expire, 0, "1"},
		{"the last moment", ttl - 51, expire, 0, "1"},
		{"expired", 1, expire, 0, "no group"},
		{"its place is free", 0, commitOffsets("p", "", 0, nine), 0, "9"},
		{"an offset is deleted twice", 0,
			state.Encode(&groupstate.DeleteOffsets{Group: "g", Offsets: []at{nine, nine, {Partition: 99}}}), 0, ""},
		{"deleted", 0, deleteKafkaGroup("g", false), 0, "no group"},
	} {
		l.at += c.afterMs
		old := l.m.View()
		before, r := committed(old), l.apply(c.cmd)[0]
		if got := committed(l.m.View()); r.Status != c.status || got != c.offsets || committed(old) != before {
			t.Fatalf("%s: offsets %q, in the old view %q: %+v", c.name, got, committed(old), r)
		}

		restored, err := state.Restore(limits, from(encoded(l.m.Checkpoint())))
		if err != nil || restored.Digest() != l.m.Digest() {
			t.Fatalf("%s: the restored machine differs: %v", c.name, err)
		}
		if restore {
			l.m.Adopt(restored)
		}
	}

	return l.m.Digest()
}

func kafkaGroupCommands() [][]byte {
	return append(transactionCommands(), setGeneration("g", 1, "m"), deleteKafkaGroup("g", true),
		state.Encode(&groupstate.DeleteOffsets{Group: "g", Offsets: []groupstate.CommittedOffset{{Partition: 1}}}),
		commitOffsets("p", "", 0, groupstate.CommittedOffset{Partition: 1, Offset: -1, Metadata: []byte{0xff}}))
}

func TestKafkaGroupCommandsAreReadStrictly(t *testing.T) {
	for _, cmd := range kafkaGroupCommands() {
		if again, err := state.Recode(cmd); err != nil || !bytes.Equal(again, cmd) {
			t.Errorf("%x became %x, %v", cmd, again, err)
		}
		for n := range len(cmd) {
			if err := state.Check(cmd[:n]); !errors.Is(err, state.ErrMalformed) {
				t.Errorf("the first %d bytes of %x: %v", n, cmd, err)
			}
		}
	}
}

func TestAnOldCheckDoesNotExpireAnEmptyGroup(t *testing.T) {
	l := newConsumerLog(t, apply.Limits{})
	l.want(apply.StatusOK, checkedGeneration(0))

	view := l.m.View()
	g, _ := view.KafkaGroup("g")
	_, expired := view.Expired(g, view.TimeMs()+groupstate.KafkaEmptyGroupTTL.Milliseconds())
	if expired {
		t.Error("the group has expired early")
	}
}

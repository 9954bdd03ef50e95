package state_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
)

// nameOf returns the name of a command's kind.
func nameOf(cmd []byte) string {
	name, _, _ := strings.Cut(state.Describe(state.AppendCommand(state.AppendEntryHeader(nil, 1), cmd)).Commands[0], ",")
	return name
}

func TestCommandsAboutDataDestroyNothing(t *testing.T) {
	var got []string
	for k := range 256 {
		if cmd := []byte{1, byte(k)}; state.IsAboutData(cmd) {
			got = append(got, nameOf(cmd))
		}
	}

	want := []string{"publish", "create a topic", "create a group", "settle deliveries", "schedule a record",
		"publish a scheduled record", "cancel a scheduled record", "postpone a scheduled record",
		"requeue a scheduled record", "plain publish", "detach leases", "produce", "store a generation of a Kafka group",
		"commit offsets", "create topics", "initialise a transactional producer", "add to a transaction",
		"commit offsets in a transaction", "end a transaction", "abort a transaction",
		"settle skipped records", "settle and postpone deliveries", "create a group", "attach a group", "review a queue",
		"plain publish", "schedule a record", "schedule a record", "change members of a Kafka group",
		"store a checked generation"}
	if !slices.Equal(got, want) || state.IsAboutData(nil) {
		t.Errorf("about data are %q, want %q", got, want)
	}
}

func TestNodeDescribesItself(t *testing.T) {
	for _, c := range []struct {
		cmd  []byte
		want string
	}{
		{state.Encode(&memberstate.SetMemory{Node: "n4", Bytes: 1}), "n4"},
		{state.Encode(&memberstate.SetKafkaAddress{Node: "n4", Address: "n4:9093"}), "n4"},
		{state.Encode(&memberstate.SetMemory{Node: "n4"})[:4], ""},
		{state.Encode(&memberstate.RemoveMember{Node: "n4"}), ""},
		{nil, ""},
	} {
		if node, ok := state.DescribedNode(c.cmd); node != c.want || ok != (c.want != "") {
			t.Errorf("%x: got %q, %v, want %q", c.cmd, node, ok, c.want)
		}
	}
}

func TestOnlyRoutineCommandsAreLeftOutOfTheArchivesList(t *testing.T) {
	for want, cmds := range map[bool][][]byte{
		true: {state.Encode(&state.PurgeTopic{By: "a"}), state.Encode(&state.BeginErase{By: "a"}),
			state.Encode(&groupstate.ResetOffsets{By: "a"}),
			state.Encode(&txnstate.AbortTransaction{By: "a", NewProducer: 1}),
			state.Encode(&schedulestate.CancelScheduled{Admin: "a"}),
			state.Encode(&groupstate.DeleteKafkaGroup{By: "a"}), state.Encode(&groupstate.DeleteOffsets{By: "a"}),
			state.Encode(&certstate.RemoveToken{By: "a"}), state.Encode(&memberstate.RemoveMember{By: "a"}),
			state.Encode(&memberstate.ReplaceMember{By: "a"})},
		false: {state.Encode(&state.Trim{}), state.Encode(&state.BeginErase{}),
			state.Encode(&groupstate.CommitOffsets{By: "a"}),
			state.Encode(&txnstate.AbortTransaction{NewProducer: 1}), state.Encode(&schedulestate.CancelScheduled{By: "a"})},
	} {
		for _, cmd := range cmds {
			entry := entryOf(cmd)
			if list := state.DescribeChanges(entry); state.HasChanges(entry) != want || want && list[0].By != "a" {
				t.Errorf("%s: got %+v, want it listed: %v", nameOf(cmd), list, want)
			}
		}
	}
}

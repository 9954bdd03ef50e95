package state_test

import (
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
)

func TestKafkaBrokersKeepTheirNumbers(t *testing.T) {
	set := func(node, address string) []byte {
		return state.Encode(&memberstate.SetKafkaAddress{Node: node, Address: address})
	}
	l := newLog(t, apply.Limits{})
	l.apply(state.Encode(&state.Init{ClusterID: "c", Number: 1, Version: 1}))
	l.apply(set("gone", "g:1"), set("off", "o:1"), set("moved", "m:1"), set("", "x:1"))
	old := l.m.View()
	l.apply(state.Encode(&memberstate.RemoveMember{Node: "gone"}), set("off", ""), set("moved", "m:2"),
		set("added", "a:1"))
	restored, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint())))
	if err != nil {
		t.Fatal(err)
	}

	if got := fmt.Sprint(restored.View().KafkaBrokers()); got != "[{65539 moved m:2} {65540 added a:1}]" {
		t.Error(got)
	}
	if got := old.KafkaBrokers(); len(got) != 3 || got[2].Address != "m:1" {
		t.Errorf("an older view has changed: %v", got)
	}
}

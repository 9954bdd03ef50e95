package state_test

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TestNewSettingWaitsForTheUpgrade: a command with a setting that some nodes may not know is not proposed, and its
// default is not stored, until the cluster version has it. Commands without it are as before.
func TestNewSettingWaitsForTheUpgrade(t *testing.T) {
	added, err := setting.Topic.Find(new(protocol.TopicSpec), "tombstone_age")
	if err != nil {
		t.Fatal(err)
	}

	added.Since++
	defer func() { added.Since-- }()

	m, e := state.New(apply.Limits{}), new(apply.Effects)
	plain := state.Encode(&state.CreateTopic{Name: "a", Spec: protocol.TopicSpec{Compact: true}})
	if err := m.Apply(1, entryOf(plain), e); err != nil || e.Results[0].Topic.Spec.TombstoneAge != 0 {
		t.Fatalf("%+v, %v; want a topic without the new default", e.Results, err)
	}
	if m.View().NeedsUpgrade(plain) {
		t.Error("a command without the new setting needs an upgrade")
	}

	spec := protocol.TopicSpec{Compact: true, TombstoneAge: time.Hour}
	for i, cmd := range [][]byte{
		state.Encode(&state.CreateTopic{Name: "b", Spec: spec}),
		state.Encode(&state.CreateTopics{Names: []topic.Name{"b", "c"}, Specs: []protocol.TopicSpec{{}, spec}}),
		state.Encode(&state.AlterTopic{Name: "a", Spec: spec}),
		state.Encode(&state.AlterTopic{Name: "a", Reset: []string{"tombstone_age"}}),
	} {
		if !m.View().NeedsUpgrade(cmd) {
			t.Errorf("command %d has the new setting, and would be proposed", i)
		}
	}

	for _, cmd := range commandsOfVersion2() {
		if !m.View().NeedsUpgrade(cmd) {
			t.Errorf("%q would be proposed in cluster version 1", nameOf(cmd))
		}
	}
}

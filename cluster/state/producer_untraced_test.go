package state_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// keyedCommands returns a publish and a scheduled record with these digests.
func keyedCommands(to topic.PartitionID, digest, untraced byte) [][]byte {
	records, info := blob(1, "body")
	publish := producerstate.Publish{Principal: "p", Producer: [16]byte{1},
		Batches: []producerstate.PublishBatch{{Partition: to, Info: info, Records: records}}}

	return [][]byte{
		state.AppendPlainPublish(nil, &producerstate.PlainPublish{Key: [16]byte{1}, Digest: [16]byte{digest},
			UntracedDigest: [16]byte{untraced}, Publish: publish}),
		state.AppendSchedule(nil, &state.Schedule{Key: [16]byte{2}, Digest: [16]byte{digest},
			UntracedDigest: [16]byte{untraced}, Publish: publish}),
	}
}

// TestEitherDigestMakesARepeat restores the machine from its checkpoint after every step.
func TestEitherDigestMakesARepeat(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.apply(state.Encode(&state.FinalizeUpgrade{Version: 2}))
	partition := l.create("a", 1)[0]

	for _, c := range []struct {
		name             string
		digest, untraced byte
		want             apply.Status
	}{
		{"the first request", 1, 9, apply.StatusOK},
		{"other trace headers", 2, 9, apply.StatusDuplicate},
		{"no trace headers", 9, 0, apply.StatusDuplicate},
		{"through a node that has not seen the upgrade yet", 1, 0, apply.StatusDuplicate},
		{"another record", 2, 8, apply.StatusConflict},
		{"another record without trace headers", 8, 0, apply.StatusConflict},
	} {
		for _, r := range l.apply(keyedCommands(partition, c.digest, c.untraced)...) {
			if r.Status != c.want {
				t.Errorf("%s: got %+v, want %v", c.name, r, c.want)
			}
		}

		restored, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint())))
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		l.m = restored
	}
}

func TestUntracedCommandsAreReadStrictly(t *testing.T) {
	for _, cmd := range keyedCommands(1, 1, 2) {
		again, err := state.Recode(cmd)
		if err != nil || !bytes.Equal(again, cmd) || !state.IsPublish(cmd) {
			t.Errorf("%x became %x, %v", cmd, again, err)
		}

		for n := range len(cmd) {
			if err := state.Check(cmd[:n]); !errors.Is(err, state.ErrMalformed) {
				t.Errorf("the first %d bytes: got %v, want ErrMalformed", n, err)
			}
		}
	}
}

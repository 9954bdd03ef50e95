package state_test

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestProtectionRefusesWhatDeletesRecords(t *testing.T) {
	type spec = protocol.TopicSpec
	const day = 24 * time.Hour

	var (
		plain     = spec{}
		limited   = spec{MaxAge: day, MaxBytes: 100, MaxRecords: 100}
		compacted = spec{Compact: true, MinAge: day, TombstoneAge: 2 * day}
		queue     = spec{Queue: true}

		trim = state.Trim{Offsets: []topicstate.LowOffset{{Partition: 1, Low: 1}}}
		dead = []groupstate.Span{{Partition: 1, Count: 1}}
	)

	alter := func(change spec, reset ...string) []byte {
		return state.Encode(&state.AlterTopic{Name: "t", Spec: change, Reset: reset})
	}
	reset := func(to topic.Offset) []byte {
		return state.Encode(&groupstate.ResetGroup{Name: "reads", ID: 1,
			Starts: []topic.Position{{Partition: 1, Offset: to}}})
	}
	resetKafka := func(to topic.Offset) []byte {
		offsets := []groupstate.CommittedOffset{{Partition: 1, Offset: to}}
		return state.Encode(&groupstate.ResetOffsets{Group: "g", Offsets: offsets,
			By: "p"})
	}
	purgeParked := state.Encode(&groupstate.PurgeDead{Group: "reads", ID: 1, Items: dead})
	purgeDeadLetters := state.Encode(&groupstate.PurgeDead{Group: "fails", ID: 2, Items: dead, DeadLetter: "t"})

	for _, c := range []struct {
		name    string
		spec    spec
		cmd     []byte
		refused bool
	}{
		{"removal", plain, state.Encode(&state.DeleteTopic{Name: "t"}), true},
		{"purge", plain, state.Encode(&state.PurgeTopic{Name: "t", Trim: trim}), true},
		{"reset of the setting", plain, alter(spec{}, "protected"), true},
		{"first max_age", plain, alter(spec{MaxAge: day}), true},
		{"lower max_age", limited, alter(spec{MaxAge: time.Hour}), true},
		{"lower max_bytes", limited, alter(spec{MaxBytes: 99}), true},
		{"lower max_records", limited, alter(spec{MaxRecords: 99}), true},
		{"compact", plain, alter(spec{Compact: true}), true},
		{"queue", plain, alter(queue), true},
		{"reset of min_age", compacted, alter(spec{}, "min_age"), true},
		{"reset of tombstone_age", compacted, alter(spec{}, "tombstone_age"), true},
		{"purge of dead letters", plain, purgeDeadLetters, true},
		{"purge of parked jobs", queue, purgeParked, true},
		{"skipping jobs", queue, reset(1), true},
		{"skipping jobs of a Kafka group", queue, resetKafka(2), true},

		{"retention", limited, state.Encode(&trim), false},
		{"repeated creation", plain, state.Encode(&state.CreateTopic{Name: "t"}), false},
		{"higher limits", limited, alter(spec{MaxAge: 2 * day, Partitions: 2}, "max_bytes"), false},
		{"end of compaction", compacted, alter(spec{}, "compact"), false},
		{"end of the queue", queue, alter(spec{}, "queue"), false},
		{"purge of parked records that stay", plain, purgeParked, false},
		{"skipping records that stay", plain, reset(1), false},
		{"reset that skips no job", queue, reset(0), false},
		{"reset that skips no job of a Kafka group", queue, resetKafka(1), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newProtectedLog(t, c.spec)

			want := apply.StatusOK
			if c.refused {
				want = apply.StatusConflict
			}
			l.want(want, c.cmd)

			after, exists := l.m.View().Topic("t")
			if !exists || !after.Spec.Protected {
				t.Fatalf("the topic is %+v, want it protected", after)
			}

			if c.refused {
				l.want(apply.StatusOK, state.Encode(&state.UnprotectTopic{Name: "t"}))
				l.want(apply.StatusOK, c.cmd)
			}
		})
	}
}

func TestALimitedQueueStaysAQueueFromVersion3(t *testing.T) {
	endQueue := state.Encode(&state.AlterTopic{Name: "t", Reset: []string{"queue"}})
	limited := protocol.TopicSpec{Queue: true, MaxRecords: 100}

	// Replicas of 0.2.0 accept the command, so the result in their version must stay.
	newProtectedLog(t, limited).want(apply.StatusOK, endQueue)

	l := newProtectedLog(t, limited)
	l.want(apply.StatusOK, state.Encode(&state.FinalizeUpgrade{Version: 3}))
	l.want(apply.StatusConflict, endQueue)
	l.want(apply.StatusOK, state.Encode(&state.UnprotectTopic{Name: "t"}))
	l.want(apply.StatusOK, endQueue)
}

// newProtectedLog returns a log with the protected topic t, which has three records. The group "reads" is at offset 0,
// the Kafka group g is at 1, and the group "fails" has t as its dead-letter topic.
func newProtectedLog(t *testing.T, spec protocol.TopicSpec) *log {
	l := newLog(t, apply.Limits{})
	l.want(apply.StatusOK, finalize)
	id := l.create("t", 1)[0]
	l.want(apply.StatusOK, publish(id, "p", 1, 0, 0, 3))

	failing := protocol.GroupSpec{Topics: []string{"other"}, DeadLetter: "t"}
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "reads", Spec: groupSpec("t")}))
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "fails", Spec: failing}))
	l.want(apply.StatusOK, commitOffsets("p", "", 0, groupstate.CommittedOffset{Partition: id, Offset: 1}))

	spec.Protected = true
	l.want(apply.StatusOK, state.Encode(&state.AlterTopic{Name: "t", Spec: spec}))
	l.restart(apply.Limits{})

	return l
}

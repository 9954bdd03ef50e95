package state_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// busyQueue is the log of a cluster with the queue q, which has offsets 1 to 19, and these groups:
//
//	workers   native, with every kind of state for single records, and the dead-letter topic dead
//	detached  native, and not attached
//	g         Kafka, with a commit
type busyQueue struct{ *log }

func newBusyQueue(t testing.TB, limits apply.Limits) busyQueue {
	const queue, deadLetters = 1, 2
	l := busyQueue{newLog(t, limits)}
	l.want(apply.StatusOK, finalize)
	l.want(apply.StatusOK, createQueue)
	l.create("dead", 1)
	l.want(apply.StatusOK, state.Encode(&groupstate.ReviewQueue{Queue: "q", Seen: l.n}))
	l.want(apply.StatusOK, publish(queue, "p", 1, 0, 0, 20))

	rights := groupstate.QueueRights{Seen: l.n, Queues: []groupstate.QueueRight{{Queue: 1, Consumes: true}}}
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateAttachedGroup{Rights: rights,
		Name: "workers", Spec: protocol.GroupSpec{Topics: []string{"q"}, DeadLetter: "dead"}, By: "p"}))
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateAttachedGroup{Rights: groupstate.QueueRights{Seen: l.n},
		Name: "detached", Spec: groupSpec("q"), By: "p"}))
	l.want(apply.StatusOK, state.Encode(&groupstate.AttachGroup{Group: "g", By: "p", Rights: rights}))
	l.want(apply.StatusOK, commitOffsets("p", "", 0,
		groupstate.CommittedOffset{Partition: queue, Offset: 15, Metadata: []byte("note")}))

	records, info := blob(1, "dead")
	parked := &groupstate.DeadLetter{Reason: "bad"}
	copied := &groupstate.DeadLetter{Target: deadLetters, Info: info, Records: records}
	l.settle(
		groupstate.Settlement{Op: groupstate.SettleDead, Offset: 1, Count: 1, DeadLetter: parked},
		groupstate.Settlement{Op: groupstate.SettleDead, Offset: 3, Count: 1, DeadLetter: copied},
		groupstate.Settlement{Op: groupstate.SettleDead, Offset: 5, Count: 1, DeadLetter: copied},
		groupstate.Settlement{Op: groupstate.SettleAck, Count: 7},
		groupstate.Settlement{Op: groupstate.SettleRetry, Offset: 7, Count: 1, DelayMs: 500, Reason: "busy"},
		groupstate.Settlement{Op: groupstate.SettlePostpone, Offset: 8, Count: 1, DelayMs: 900},
		groupstate.Settlement{Op: groupstate.SettleAck, Offset: 10, Count: 2})
	l.replay(3, 0)
	l.want(apply.StatusOK, state.Encode(&groupstate.DetachLeases{Group: "workers", ID: 1, Holder: groupstate.HolderOf("p"),
		Items: []groupstate.Lease{{Partition: queue, Offset: 9, Attempt: 1}}}))
	l.want(apply.StatusOK, state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: queue, Low: 1}}}))

	return l
}

func (l busyQueue) topic(name topic.Name) *topicstate.Topic {
	t, _ := l.m.View().Topic(name)
	return t
}

func (l busyQueue) cursor(group, name topic.Name) *groupstate.Cursor {
	g, _ := l.m.View().Group(group)
	c, _ := l.m.View().Cursor(g.ID, l.topic(name).Partitions[0])
	return c
}

// settle ends first deliveries of the group workers.
func (l busyQueue) settle(items ...groupstate.Settlement) {
	for i := range items {
		items[i].Partition = l.topic("q").Partitions[0]
		if items[i].Op != groupstate.SettleAck {
			items[i].Attempt = 1
		}
	}

	settle := groupstate.Settle{Group: "workers", ID: 1, Items: items}
	l.want(apply.StatusOK, state.Encode(&groupstate.SettleAndPostpone{Settle: settle}))
}

func (l busyQueue) replay(record, deadLetter topic.Offset) {
	l.want(apply.StatusOK, state.Encode(&groupstate.ReplayDead{Group: "workers", ID: 1, Items: []groupstate.ReplayItem{{
		Record:     topic.Position{Partition: l.topic("q").Partitions[0], Offset: record},
		DeadLetter: topic.Position{Partition: l.topic("dead").Partitions[0], Offset: deadLetter}}}}))
}

// describe returns all that must survive a restore.
func (l busyQueue) describe() string {
	view := l.m.View()
	queue := view.Queue(l.topic("q"))
	c := l.cursor("workers", "q")
	kafka, _ := view.KafkaGroup("g")
	offset, _ := kafka.Offset(queue.Partitions[0])

	return fmt.Sprintln(queue.Spec.Queue, view.AwaitsReview("q"), queue.Groups(), queue.Needed(queue.Partitions[0]),
		c.AckFloor, c.Lost, c.Retries, c.Dead, c.Replays, maps.Collect(c.Attempts()), maps.Collect(c.Parked()),
		slices.Collect(c.PendingReplays()), l.cursor("workers", "dead").AckFloor, offset.Offset, offset.Metadata)
}

// removal is a removed topic on its way back.
type removal struct {
	l         busyQueue
	topic     *topicstate.Topic
	partition topicstate.Partition
	chunks    [][]byte
	as        topic.Name
	isGap     bool // The records are all removed.
	denied    topic.Name
	linked    []topic.GroupID
	id        topic.Incarnation // set by begin
}

func (l busyQueue) remove(name topic.Name, pruned ...topic.Name) *removal {
	t := l.topic(name)
	partition, _ := l.m.View().Partition(t.Partitions[0])
	chunks := l.m.View().ExportPositions(t, nil, pruned...)

	var linked []topic.GroupID
	for g := range l.m.View().Groups("") {
		if g.Spec.DeadLetterTopic() == name {
			linked = append(linked, g.ID)
		}
	}

	l.want(apply.StatusOK, state.Encode(&state.DeleteTopic{Name: name}))
	for _, group := range pruned {
		l.want(apply.StatusOK, state.Encode(&state.PruneGroup{Name: group}))
	}
	l.at += 1_000

	return &removal{l: l, topic: t, partition: partition, chunks: chunks, as: name, linked: linked}
}

// begin does all but the end. The records are empty, since positions do not depend on their content.
func (r *removal) begin() {
	r.id = r.l.apply(state.Encode(&state.BeginImport{Name: r.as, Source: importstate.ImportSource{Topic: r.topic.Name},
		Spec: r.topic.Spec, Ranges: []topic.OffsetRange{{From: r.partition.Low, End: r.partition.Next}},
		CreatedMs: r.topic.CreatedMs, By: "admin"}))[0].Incarnation

	header := batch.Meta{Count: uint32(r.partition.Next - r.partition.Low)}
	records := slices.Repeat(batch.AppendRecord(nil, &batch.Record{}), int(header.Count))
	if r.isGap {
		header = batch.VoidMeta(header.Count)
		records = nil
	}

	header.BaseOffset = r.partition.Low
	r.l.want(apply.StatusOK, state.Encode(&state.AppendImport{ID: r.id, Batches: batch.Append(nil, &header, records),
		By: "admin", Linked: r.linked}))

	for number, chunk := range r.chunks {
		r.l.want(apply.StatusOK, r.stage(number, chunk))
	}
}

func (r *removal) stage(number int, chunk []byte) []byte {
	return state.Encode(&groupstate.StagePositions{Import: r.id, Number: uint64(number), Chunk: chunk, By: "admin"})
}

func (r *removal) plan() *groupstate.RestoredOffsets {
	plan, err := r.l.m.View().PlanRestoredOffsets(r.id, r.as, r.l.m.View().LeastMemory(),
		func(group topic.Name) bool { return group != r.denied })
	if err != nil {
		r.l.t.Fatal(err)
	}

	return plan
}

func (r *removal) end(terms groupstate.ImportTerms) []byte {
	return state.Encode(&state.EndImport{ID: r.id, Spec: r.topic.Spec, Terms: terms, By: "admin"})
}

func (r *removal) restore() {
	r.begin()
	r.l.want(apply.StatusOK, r.end(r.plan().Terms))
}

func TestRestoredGroupsGoOnWhereTheyWere(t *testing.T) {
	for _, test := range []struct {
		name      string
		before    func(busyQueue)
		removed   []topic.Name // They are restored in the opposite order.
		meanwhile []byte
	}{
		{name: "the queue", removed: []topic.Name{"q"}},
		{name: "its dead-letter topic", removed: []topic.Name{"dead"}},
		{name: "both", removed: []topic.Name{"q", "dead"}},
		{name: "an expired Kafka group", removed: []topic.Name{"q"}, meanwhile: deleteKafkaGroup("g", false)},
		{name: "a Kafka group with members", removed: []topic.Name{"q"}, meanwhile: setGeneration("g", 1, "m")},
		{name: "a reset", removed: []topic.Name{"q"},
			meanwhile: state.Encode(&groupstate.ResetGroup{Name: "workers", ID: 1})},
		{name: "an attachment without a commit", removed: []topic.Name{"q"}, meanwhile: deleteKafkaGroup("idle", false),
			before: func(l busyQueue) {
				l.want(apply.StatusOK, state.Encode(&groupstate.AttachGroup{Group: "idle", By: "p",
					Rights: groupstate.QueueRights{Queues: []groupstate.QueueRight{{Queue: 1}}}}))
			}},
		{name: "a review that was due", removed: []topic.Name{"q"}, before: func(l busyQueue) {
			l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "late", Spec: groupSpec("q")}))
		}},
		{name: "a cursor of several chunks", removed: []topic.Name{"q"}, before: func(l busyQueue) {
			l.want(apply.StatusOK, publish(1, "p", 2, 0, 0, 1_000))

			var items []groupstate.Settlement
			for at := topic.Offset(20); at < 1_000; at++ {
				items = append(items, groupstate.Settlement{Op: groupstate.SettleDead, Offset: at, Count: 1,
					DeadLetter: &groupstate.DeadLetter{Reason: strings.Repeat("r", 600)}})
			}
			l.settle(items...)
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := newBusyQueue(t, apply.Limits{})
			if test.before != nil {
				test.before(l)
			}
			want := l.describe()

			var removals []*removal
			for _, name := range test.removed {
				removals = append(removals, l.remove(name))
			}
			if test.meanwhile != nil {
				l.want(apply.StatusOK, test.meanwhile)
			}
			for _, r := range slices.Backward(removals) {
				r.restore()
			}

			if got := l.describe(); got != want {
				t.Errorf("got  %.500s\nwant %.500s", got, want)
			}
		})
	}
}

// TestARestoredTopicKeepsTheEndsOfEarlierEpochs is about a Kafka consumer that has read its last record before a
// recovery. It still commits with that epoch, and the broker moves such a commit back to the end of the epoch.
func TestARestoredTopicKeepsTheEndsOfEarlierEpochs(t *testing.T) {
	l := newBusyQueue(t, apply.Limits{})
	first := l.topic("q").Partitions[0]
	want := l.m.View().NextOffset(first)

	l.apply(state.Encode(&state.Init{ClusterID: "first"}))
	l.recover(100)
	l.apply(publish(first, "later", 9, 0, 0, 2))

	for range 2 {
		l.remove("q").restore()
		l.restart(apply.Limits{})

		_, got := l.m.View().EndOfEpoch(l.topic("q").Partitions[0], timeline.FirstEpoch)
		if got != want {
			t.Errorf("the first epoch ends at offset %d, want %d", got, want)
		}
	}
}

func TestATopicIsNoQueueIfAnAttachmentCannotReturn(t *testing.T) {
	remove := state.Encode(&groupstate.DeleteGroup{Name: "workers"})
	create := func(name topic.Name) []byte {
		return state.Encode(&groupstate.CreateGroup{Name: name, Spec: groupSpec("q")})
	}
	leave := func(deadLetter string) []byte {
		return state.Encode(&groupstate.AlterGroup{Name: "workers",
			Spec: protocol.GroupSpec{Topics: []string{"t"}, DeadLetter: deadLetter}})
	}

	for loss, test := range map[string]struct {
		changes  [][]byte
		denied   topic.Name
		ackFloor topic.Offset // of the group workers; 0 if it is gone
	}{
		"workers it was removed":                       {changes: [][]byte{remove}},
		"workers it was removed and created again":     {changes: [][]byte{remove, create("workers")}, ackFloor: 1},
		"workers it no longer consumes the topic":      {changes: [][]byte{leave("")}, ackFloor: 7},
		"workers its dead-letter topic has changed":    {changes: [][]byte{leave("q")}, ackFloor: 1},
		"workers you lack the permission manage on it": {denied: "workers", ackFloor: 1},
		"g a native group has taken its name": {changes: [][]byte{deleteKafkaGroup("g", false), create("g")},
			ackFloor: 7},
	} {
		t.Run(loss, func(t *testing.T) {
			l := newBusyQueue(t, apply.Limits{})
			r := l.remove("q")
			r.begin()
			announced := r.plan().Terms.Digest

			for _, change := range test.changes {
				l.want(apply.StatusOK, change)
			}
			r.denied = test.denied
			plan := r.plan()

			l.want(apply.StatusConflict, r.end(groupstate.ImportTerms{Digest: announced, Denied: plan.Terms.Denied}))
			l.want(apply.StatusOK, r.end(plan.Terms))

			isQueue := l.topic("q").Spec.Queue
			if fmt.Sprint(plan.Losses) != "[{"+loss+"}]" || plan.Queue || isQueue {
				t.Errorf("got the losses %v; a queue was announced: %t, and made: %t", plan.Losses, plan.Queue, isQueue)
			}
			if test.ackFloor > 0 && l.cursor("workers", "q").AckFloor != test.ackFloor {
				t.Errorf("got ack floor %d, want %d", l.cursor("workers", "q").AckFloor, test.ackFloor)
			}
		})
	}
}

func TestARestoredQueueIsReviewedForAGroupThatCouldNotKnowIt(t *testing.T) {
	for _, groupComesFirst := range []bool{true, false} {
		l := newBusyQueue(t, apply.Limits{})
		r := l.remove("q")
		create := state.Encode(&groupstate.CreateAttachedGroup{Rights: groupstate.QueueRights{Seen: l.n},
			Name: "new", Spec: groupSpec(">"), By: "p"})

		if groupComesFirst {
			l.want(apply.StatusOK, create)
			r.restore()
		} else {
			r.restore()
			l.want(apply.StatusOK, create)
		}

		if !l.m.View().AwaitsReview("q") {
			t.Errorf("no review is due; the group came first: %t", groupComesFirst)
		}
	}
}

func TestAJobThatDiedBeforeTheUpgradeIsParkedOnlyWithoutItsDeadLetter(t *testing.T) {
	for name, test := range map[string]struct {
		denied []topic.Name // for each restore of the dead-letter topic, the group that it leaves out
		parked int
	}{
		"with the group":          {denied: []topic.Name{""}},
		"twice with the group":    {denied: []topic.Name{"", ""}},
		"without the group":       {denied: []topic.Name{"workers"}, parked: 1},
		"first without the group": {denied: []topic.Name{"workers", ""}, parked: 1},
	} {
		t.Run(name, func(t *testing.T) {
			const queue, deadLetters = 1, 2
			l := busyQueue{newLog(t, apply.Limits{})}
			l.want(apply.StatusOK, createQueue)
			l.create("dead", 1)
			l.want(apply.StatusOK, publish(queue, "p", 1, 0, 0, 1))
			l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "workers",
				Spec: protocol.GroupSpec{Topics: []string{"q"}, DeadLetter: "dead"}, By: "p"}))

			records, info := blob(1, "dead")
			death := groupstate.Settlement{Op: groupstate.SettleDead, Partition: queue, Count: 1, Attempt: 1,
				DeadLetter: &groupstate.DeadLetter{Target: deadLetters, Info: info, Records: records}}
			l.want(apply.StatusOK, state.Encode(&groupstate.Settle{Group: "workers", ID: 1,
				Items: []groupstate.Settlement{death}}))
			l.want(apply.StatusOK, finalize)

			jobs := l.remove("q")
			for _, denied := range test.denied {
				letters := l.remove("dead")
				letters.denied = denied
				letters.restore()
			}
			jobs.restore()
			l.restart(apply.Limits{})

			if got := l.cursor("workers", "q").ParkedCount(); got != test.parked {
				t.Errorf("got %d parked jobs, want %d", got, test.parked)
			}
			if groups := l.m.View().Queue(l.topic("q")).Groups(); len(groups) != 1 || groups[0].Dead != 1 {
				t.Errorf("the queue has the groups %+v, want one with one dead job", groups)
			}
		})
	}
}

func (l busyQueue) wantParked(want ...topic.Offset) {
	l.t.Helper()

	parked := slices.Sorted(maps.Keys(maps.Collect(l.cursor("workers", "q").Parked())))
	if !slices.Equal(parked, want) {
		l.t.Errorf("got the parked records %v, want %v", parked, want)
	}
}

func (l busyQueue) purgeDeadLetters() {
	all := topicstate.LowOffset{Partition: l.topic("dead").Partitions[0], Low: 2}
	l.want(apply.StatusOK, state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{all}}))
}

// loseJobOfAnotherTopic makes the group workers write one more dead letter.
func (l busyQueue) loseJobOfAnotherTopic() {
	l.create("other", 1)
	other := l.topic("other").Partitions[0]
	l.want(apply.StatusOK, publish(other, "p", 2, 0, 0, 1))
	l.want(apply.StatusOK, state.Encode(&groupstate.AlterGroup{Name: "workers",
		Spec: protocol.GroupSpec{Topics: []string{"q", "other"}, DeadLetter: "dead"}}))

	records, info := blob(1, "dead")
	death := groupstate.Settlement{Op: groupstate.SettleDead, Partition: other, Count: 1, Attempt: 1,
		DeadLetter: &groupstate.DeadLetter{Target: l.topic("dead").Partitions[0], Info: info, Records: records}}
	l.want(apply.StatusOK, state.Encode(&groupstate.Settle{Group: "workers", ID: 1,
		Items: []groupstate.Settlement{death}}))
}

func TestOriginalsAreParkedIfTheirDeadLettersHaveLostTheGroup(t *testing.T) {
	for name, spoil := range map[string]func(*removal){
		"no right during the appends": func(r *removal) { r.linked = nil },
		"no right at the end":         func(r *removal) { r.denied = "workers" },
		"no positions":                func(r *removal) { r.chunks = nil },
	} {
		for laterRestores := range 3 {
			t.Run(fmt.Sprint(name, ", later restores: ", laterRestores), func(t *testing.T) {
				l := newBusyQueue(t, apply.Limits{})
				jobs := l.remove("q")
				letters := l.remove("dead")
				spoil(letters)
				letters.begin()
				l.restart(apply.Limits{})

				terms := letters.plan().Terms
				terms.AllowOthers = true
				l.want(apply.StatusOK, letters.end(terms))

				l.loseJobOfAnotherTopic()
				for range laterRestores {
					l.remove("dead").restore()
				}

				l.restart(apply.Limits{})
				jobs.restore()
				l.wantParked(1, 5)
			})
		}
	}
}

func TestOriginalsAreParkedIfTheirDeadLettersWereEndangeredWithoutTheQueue(t *testing.T) {
	alter := func(spec protocol.TopicSpec) func(busyQueue) {
		return func(l busyQueue) { l.want(apply.StatusOK, state.Encode(&state.AlterTopic{Name: "dead", Spec: spec})) }
	}

	for name, meanwhile := range map[string]func(busyQueue){
		"a purge": busyQueue.purgeDeadLetters,
		"gaps, as compaction leaves them": func(l busyQueue) {
			letters := l.remove("dead")
			letters.isGap = true
			letters.restore()
		},
		"compaction":    alter(protocol.TopicSpec{Compact: true}),
		"fewer records": alter(protocol.TopicSpec{MaxRecords: 3}),
		"a lower age":   alter(protocol.TopicSpec{MaxAge: time.Minute}),
	} {
		t.Run(name, func(t *testing.T) {
			l := newBusyQueue(t, apply.Limits{})
			jobs := l.remove("q")
			meanwhile(l)

			jobs.restore()
			l.wantParked(1, 5)
		})
	}
}

func TestNewerGroupsDoNotCostAGroupItsDeadLetters(t *testing.T) {
	l := newBusyQueue(t, apply.Limits{})
	var crowd [][]byte
	for i := range importstate.LinkedGroupsMax {
		crowd = append(crowd, state.Encode(&groupstate.CreateGroup{Name: topic.Name(fmt.Sprint("crowd", i)),
			Spec: protocol.GroupSpec{Topics: []string{"t"}, DeadLetter: "dead"}, By: fmt.Sprint("tenant", i)}))
	}
	l.apply(crowd...)

	jobs := l.remove("q")
	letters := l.remove("dead")
	letters.linked = slices.Sorted(slices.Values(letters.linked))[:importstate.LinkedGroupsMax]
	letters.begin()

	plan := letters.plan()
	if len(plan.Losses) != 1 {
		t.Errorf("got the losses %v, want only the newest group", plan.Losses)
	}
	l.want(apply.StatusOK, letters.end(plan.Terms))

	l.restart(apply.Limits{})
	jobs.restore()
	l.wantParked(1)
}

func TestOriginalsAreParkedIfTheirDeadLettersAreGone(t *testing.T) {
	l := newBusyQueue(t, apply.Limits{})
	deadLetters := l.remove("dead")
	l.remove("q").restore()

	checkDeadPartitions(t, l.m.View())
	l.wantParked(1, 5)

	// A node must still be able to start if such a record is then replayed through its dead letter.
	deadLetters.restore()
	l.replay(5, 1)
	l.restart(apply.Limits{})
}

func TestACursorAloneAttachesNoGroup(t *testing.T) {
	for _, pattern := range []string{"q", "t.>"} {
		l := newBusyQueue(t, apply.Limits{})
		move := func(to string) {
			l.want(apply.StatusOK, state.Encode(&groupstate.AlterGroup{Name: "workers", Spec: groupSpec(to)}))
		}

		move("t.>")
		r := l.remove("q")
		move(pattern)
		r.restore()

		if a := l.m.View().Attachment("q", "workers"); a != nil || !l.topic("q").Spec.Queue {
			t.Errorf("%s: got the attachment %v and %+v, want none and a queue", pattern, a, l.topic("q").Spec)
		}
	}
}

func TestARestoredTopicBecomesAQueueIfItKnowsItsDeadJobs(t *testing.T) {
	for _, parked := range []bool{false, true} {
		t.Run(fmt.Sprint("parked=", parked), func(t *testing.T) {
			l := newBusyQueue(t, apply.Limits{})
			makeQueue := state.Encode(&state.AlterTopic{Name: "q", Spec: protocol.TopicSpec{Queue: true}})

			r := l.remove("q")
			if parked {
				deadLetters := l.remove("dead")
				deadLetters.denied = "workers"
				deadLetters.restore()
			}
			r.denied = "g" // So the topic returns as no queue.
			r.restore()
			l.want(apply.StatusOK, makeQueue)

			// Nothing lists a job that dies while the topic is no queue.
			l.want(apply.StatusOK, state.Encode(&state.AlterTopic{Name: "q", Reset: []string{"queue"}}))
			records, info := blob(1, "dead")
			l.settle(groupstate.Settlement{Op: groupstate.SettleDead, Offset: 15, Count: 1,
				DeadLetter: &groupstate.DeadLetter{Target: l.topic("dead").Partitions[0], Info: info, Records: records}})

			if got := l.apply(makeQueue)[0]; !strings.Contains(got.Text, "would delete the originals") {
				t.Errorf("got %+v, want a refusal", got)
			}
		})
	}
}

func TestAFormerQueueKeepsItsDeadJobsWhenItBecomesOneAgain(t *testing.T) {
	limitDeadLetters := func(spec protocol.TopicSpec) func(busyQueue) {
		return func(l busyQueue) { l.want(apply.StatusOK, state.Encode(&state.AlterTopic{Name: "dead", Spec: spec})) }
	}

	for name, test := range map[string]struct {
		meanwhile func(busyQueue)
		isParked  bool
	}{
		"the letters were restored": {func(l busyQueue) { l.remove("dead").restore() }, false},
		"they were removed":         {func(l busyQueue) { l.remove("dead") }, true},
		"they were purged":          {busyQueue.purgeDeadLetters, true},
		"their number was limited":  {limitDeadLetters(protocol.TopicSpec{MaxRecords: 2}), true},
		"their age was limited":     {limitDeadLetters(protocol.TopicSpec{MaxAge: time.Hour}), true},
		"their topic is a queue":    {limitDeadLetters(protocol.TopicSpec{Queue: true}), true},
		"they were restored without the group": {func(l busyQueue) {
			letters := l.remove("dead")
			letters.denied = "workers"
			letters.restore()
		}, true},
		"the group has another dead-letter topic": {func(l busyQueue) {
			l.create("other", 1)
			l.want(apply.StatusOK, state.Encode(&groupstate.AlterGroup{Name: "workers",
				Spec: protocol.GroupSpec{DeadLetter: "other"}}))
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newBusyQueue(t, apply.Limits{})
			l.want(apply.StatusOK, state.Encode(&state.AlterTopic{Name: "q", Reset: []string{"queue"}}))
			test.meanwhile(l)
			l.want(apply.StatusOK, state.Encode(&state.AlterTopic{Name: "q", Spec: protocol.TopicSpec{Queue: true}}))
			l.restart(apply.Limits{})

			workers, _ := l.m.View().Group("workers")
			l.want(apply.StatusOK, state.Encode(&groupstate.AttachGroup{Group: "workers", ID: workers.ID, By: "p",
				Rights: groupstate.QueueRights{Queues: []groupstate.QueueRight{{Queue: l.topic("q").Incarnation,
					Consumes: true}}}}))

			if test.isParked {
				l.wantParked(1, 5)
			} else if len(l.m.View().QueuesWithOriginals(workers, func(topic.Position) bool { return true })) != 1 {
				t.Error("the queue does not keep the original of the dead letter")
			}
		})
	}
}

func TestAFormerQueueDoesNotParkAJobThatIsKnownToBeDone(t *testing.T) {
	l := newBusyQueue(t, apply.Limits{})
	l.want(apply.StatusOK, state.Encode(&state.AlterTopic{Name: "q", Reset: []string{"queue"}}))
	l.settle(groupstate.Settlement{Op: groupstate.SettleAck, Offset: 3, Count: 1}) // This dead job was replayed.

	l.want(apply.StatusOK, state.Encode(&state.AlterTopic{Name: "dead", Spec: protocol.TopicSpec{MaxAge: time.Hour}}))
	l.want(apply.StatusOK, state.Encode(&state.AlterTopic{Name: "q", Spec: protocol.TopicSpec{Queue: true}}))
	l.wantParked(1, 5)
}

func TestACopyIsNoQueueAndNeedsConsentForItsGroups(t *testing.T) {
	l := newBusyQueue(t, apply.Limits{})
	r := l.remove("q")
	head := r.chunks[0]
	r.as, r.chunks = "copy", nil
	r.begin()
	l.want(apply.StatusInvalid, r.stage(0, head))

	terms := r.plan().Terms
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "all", Spec: groupSpec(">")}))
	l.want(apply.StatusConflict, r.end(terms))

	terms.AllowOthers = true
	l.want(apply.StatusOK, r.end(terms))
	if lost := l.cursor("all", "copy").Lost; lost > 0 || l.topic("copy").Spec.Queue {
		t.Errorf("got %d lost records and %+v, want none and no queue", lost, l.topic("copy").Spec)
	}
}

func TestAQueueFromBeforeTheUpgradeReturnsWithItsMatchingGroups(t *testing.T) {
	l := busyQueue{newLog(t, apply.Limits{})}
	l.apply(createQueue, publish(1, "p", 1, 0, 0, 1),
		state.Encode(&groupstate.CreateGroup{Name: "a", Spec: groupSpec(">")}))

	r := l.remove("q")
	l.want(apply.StatusOK, finalize)
	r.restore()

	if l.m.View().Attachment("q", "a") == nil {
		t.Error("the group is not attached")
	}
}

func TestStagedPositionsAreOrderedLimitedAndFreed(t *testing.T) {
	l := newBusyQueue(t, apply.Limits{PrincipalGroupBytes: 4_000})
	r := l.remove("q")
	large := make([]byte, 2_000)

	r.begin()
	terms := r.plan().Terms
	l.want(apply.StatusOK, r.stage(1, r.chunks[1]))
	l.want(apply.StatusConflict, r.stage(1, large))
	l.want(apply.StatusConflict, r.stage(3, large))
	l.want(apply.StatusOK, r.stage(2, large))
	l.want(apply.StatusLimit, r.stage(3, large))
	l.want(apply.StatusInvalid, r.end(terms))

	// One entry has all steps, because a restart between them would count the memory anew.
	abort := state.Encode(&state.AbortImport{ID: r.id, Name: "q", By: "admin"})
	grow := state.Encode(&groupstate.CommitOffsets{Group: "own", By: "admin",
		Offsets: []groupstate.CommittedOffset{{Partition: 2, Metadata: large[:1_000]}}})
	results := l.apply(grow, abort, grow)
	l.is(results[0].Status, apply.StatusLimit)
	l.is(results[2].Status, apply.StatusOK)

	// The creator of the groups has used up its memory meanwhile.
	l.want(apply.StatusOK, commitOffsets("p", "", 0, groupstate.CommittedOffset{Partition: 2, Metadata: large[:1_000]}))
	for i, status := 0, apply.StatusOK; status == apply.StatusOK; i++ {
		small := &groupstate.CommitOffsets{Group: topic.Name(fmt.Sprint("small", i)), By: "p",
			Offsets: []groupstate.CommittedOffset{{Partition: 2}}}
		status = l.apply(state.Encode(small))[0].Status
	}
	r.begin()
	l.want(apply.StatusLimit, r.end(terms))
	l.want(apply.StatusOK, deleteKafkaGroup("g", false))
	l.want(apply.StatusOK, r.end(terms))
}

// Whatever an importer sends, the end changes all or nothing, and leaves a state from which a node can start.
func TestDamagedPositionsLeaveAValidState(t *testing.T) {
	damagePositions(t)
	damagePositions(t, "workers")
}

func damagePositions(t *testing.T, pruned ...topic.Name) {
	l := newBusyQueue(t, apply.Limits{})
	r := l.remove("q", pruned...)
	checkpoint := encoded(l.m.Checkpoint())
	intact := r.chunks[1]
	r.begin()
	terms := r.plan().Terms

	outcomes := map[apply.Status]int{}
	for i := range intact {
		for _, flip := range suite.Pick([]byte{0x10}, []byte{0x01, 0x10}, []byte{0x01, 0x02, 0x04, 0x10, 0x80}) {
			machine, err := state.Restore(apply.Limits{}, from(checkpoint))
			if err != nil {
				t.Fatal(err)
			}
			l.m = machine

			r.chunks[1] = slices.Clone(intact)
			r.chunks[1][i] ^= flip
			r.begin()
			status := l.apply(r.end(terms))[0].Status
			outcomes[status]++

			l.restart(apply.Limits{})
			if !status.Done() && (l.topic("q") != nil || committed(l.m.View()) != "") {
				t.Fatalf("byte %d: the end was refused, but has left the topic or an offset", i)
			}
		}
	}

	if outcomes[apply.StatusOK] == 0 || outcomes[apply.StatusInvalid] == 0 {
		t.Errorf("got %v, want both accepted and refused positions", outcomes)
	}
}

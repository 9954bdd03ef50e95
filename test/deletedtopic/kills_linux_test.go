package deletedtopic

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// kills is how often a restore is interrupted.
func kills() int { return suite.Pick(0, 4, 20) }

// enoughRecords is so many that a restore sends several frames between two kills.
func enoughRecords() int { return kills() * (4 << 20) / bodyBytes }

func TestCompactedTopicReturnsThroughKills(t *testing.T) {
	s := newSite(t, 3)
	s.start(client.TopicSpec{Partitions: 3, Compact: true, TombstoneAge: 48 * time.Hour})

	producer := &kafkatest.Transactional{Client: s.dialKafka("shop"), ID: "checkout"}
	checkEqual(t, "the error code of Init", producer.Init(), 0)

	const commit, abort = true, false
	transact := func(outcome bool, keys ...string) {
		checkEqual(t, "the error code of Produce", producer.Produce(orders, keys...), 0)
		checkEqual(t, "the error code of End", producer.End(outcome), 0)
	}

	// Compaction leaves a, c, the second b, and the tombstone of d. The archive's log still has all these records.
	transact(commit, "a", "b", "c", "d")
	transact(abort, "a", "e")
	checkEqual(t, "the error code of the tombstone", producer.ProduceRecords(orders, kmsg.Record{Key: []byte("d")}), 0)
	transact(commit, "b")
	s.erase()
	checkEqual(t, "the number of records after compaction", len(s.read(orders)), 4)

	// These aborted records are still stored, and the last ones end their partition.
	transact(abort, "c")
	s.publish(enoughRecords())
	transact(abort, "b", "f")

	s.removeAndRestore(enoughRecords())
}

func TestTopicLargerThanTheDiskReturnsThroughKills(t *testing.T) {
	s := newSite(t, 3)
	for _, id := range s.IDs {
		s.MountTmpfs("data-"+id, diskBytes)
	}
	s.start(client.TopicSpec{Partitions: 2, Tiered: true, LocalAge: time.Hour})

	// The archive catches up after each step, so that it gets no gap.
	const steps, stepRecords = 17, diskBytes / 16 / bodyBytes
	for range steps {
		s.publish(stepRecords)
		s.awaitArchived()
	}

	s.removeAndRestore(steps * stepRecords)
}

func TestQueueReturnsThroughKills(t *testing.T) {
	s := newSite(t, 3)
	s.start(client.TopicSpec{Queue: true})
	s.createGroup("workers")

	// Only two parked records and a failed one stay in the queue, with gaps before, between and behind them.
	const jobs = 10
	s.publish(jobs)
	worker := s.join("workers")
	for range jobs {
		job := s.next(worker)
		switch job.Offset {
		case 2, 5:
			must(t, job.Term(t.Context(), "no such customer"))
		case 7:
			job.NackWith(client.NackOptions{Reason: "out of stock", Delay: new(24 * time.Hour)})
		default:
			job.Ack()
		}
	}
	must(t, worker.Flush(t.Context()))
	must(t, worker.Close())
	s.erase()
	checkEqual(t, "the number of records in the queue", len(s.read(orders)), 3)

	s.createGroup("idle") // It settles nothing, and must still be attached afterwards.
	s.publish(enoughRecords())
	before := s.describeGroup("workers")
	checkEqual(t, "the number of dead records", len(before.dead), 2)
	checkEqual(t, "the number of retries", before.retries.Count, 1)

	s.removeAndRestore(enoughRecords())
	checkEqual(t, "the group", s.describeGroup("workers"), before)

	for dead, err := range s.admin.Groups().DeadRecords(t.Context(), "workers") {
		must(t, err)
		_, err = s.admin.Groups().Replay(t.Context(), "workers", dead)
		must(t, err)
	}

	// The replayed records are delivered with the new ones, but the failed one is not due yet.
	due := s.read(orders)
	delete(due, position{offset: 7})
	s.consumeRest(s.join("workers"), due)
}

// erase compacts all topics, and waits until no disk has a record that nobody needs.
func (s *site) erase() {
	index, err := admin.New(s.admin).Storage().Erase(s.t.Context())
	must(s.t, err)

	s.await("the erasure", func() bool {
		status, err := admin.New(s.admin).Cluster().Status(s.t.Context())
		must(s.t, err)

		return !slices.ContainsFunc(status.Members, func(m admin.MemberInfo) bool { return m.Erased < index })
	})
}

// removeAndRestore removes orders while clients use it, restores it through kills, and checks that all is as it was.
// The topic must have at least this many records from publish.
func (s *site) removeAndRestore(largeRecords int) {
	records := s.read(orders)
	s.createGroup("billing")
	member := s.join("billing")
	unsettled := s.consumeSome(member, records)
	s.commitKafkaOffset("reports", 12)

	subscription, err := s.admin.Subscribe(s.t.Context(), client.SubscribeOptions{Topics: []string{orders}})
	must(s.t, err)
	defer subscription.Close()

	topicBefore := s.describeTopic()
	kafkaGroupBefore := s.describeGroup("reports")
	neighbour := s.startNeighbour()

	must(s.t, s.admin.Topics().Delete(s.t.Context(), orders))
	s.restoreThroughKills(int64(largeRecords)*bodyBytes, neighbour)
	neighbour.stop()

	checkEqual(s.t, "the records of the other topic", int64(len(s.read("other"))), neighbour.acknowledged.Load())
	checkEqual(s.t, "the topic", s.describeTopic(), topicBefore)
	checkEqual(s.t, "the Kafka group", s.describeGroup("reports"), kafkaGroupBefore)
	s.checkRecords(records)
	s.checkRecreated(subscription)
	s.consumeRest(member, unsettled)
	s.checkNoLeftovers()
}

// restoreThroughKills kills the command and the leader in turn. Until the last kill, the relay lets less than
// topicBytes pass, so the restore cannot end earlier.
func (s *site) restoreThroughKills(topicBytes int64, neighbour *neighbour) {
	share := topicBytes / int64(kills()+2)
	relay := s.startRelay()
	relay.allow(share)
	command := s.spawnRestore(relay.addresses...)

	var imported uint64
	for kill := range kills() {
		leader := s.Leader()
		s.await("the command to send its share", func() bool {
			select {
			case <-command.Done():
				s.t.Fatalf("the command has ended by itself after %d kills: %v", kill, command.Wait())
			default:
			}
			return relay.usedUp()
		})

		// What the killed command has sent still arrives, and races with the next command.
		if kill%2 == 0 {
			command.Kill()
			relay.allow(share)
			command = s.spawnRestore(relay.addresses...)
		} else {
			s.Kill(leader)
			relay.allow(share)
			s.Start(leader)
		}

		acknowledged := neighbour.acknowledged.Load()
		s.await("a publish to another topic", func() bool { return neighbour.acknowledged.Load() > acknowledged })
		s.checkInvisible()

		imports := s.imports()
		checkEqual(s.t, "the number of imports", len(imports), 1)
		s.t.Logf("after kill %d, the import has %d of %d offsets", kill+1, imports[0].Offsets, imports[0].Total)
		if imports[0].Offsets < imported {
			s.t.Fatal("the import has lost offsets")
		}
		imported = imports[0].Offsets
	}

	relay.allow(unlimited)
	must(s.t, command.Wait())

	// An operator who has missed the answer runs the command once more.
	must(s.t, s.spawnRestore(relay.addresses...).Wait())
}

// topicState is what a restore must keep of a topic, besides its records.
type topicState struct {
	spec     client.TopicSpec
	ranges   [][2]int64 // the low and the next offset of each partition
	attached []protocol.AttachedGroup
}

func (s *site) describeTopic() topicState {
	info, err := s.admin.Topics().Get(s.t.Context(), orders)
	must(s.t, err)

	state := topicState{spec: info.TopicSpec}
	for _, partition := range info.Offsets {
		state.ranges = append(state.ranges, [2]int64{partition.Low, partition.Next})
	}

	for _, group := range info.Attached {
		group.Pending = 0 // A group with a member settles gaps at any time.
		state.attached = append(state.attached, group)
	}

	return state
}

// groupState is what a restore must keep of a group without members.
type groupState struct {
	positions []client.GroupPosition
	retries   protocol.GroupRetries
	dead      []string
}

func (s *site) describeGroup(name string) groupState {
	info, err := s.admin.Groups().Get(s.t.Context(), name)
	must(s.t, err)

	state := groupState{retries: info.Retries}
	for _, position := range info.Positions {
		// A node leaves the age out if it cannot look it up quickly.
		position.Oldest = time.Time{}
		position.AgeMs = 0
		state.positions = append(state.positions, position)
	}
	if info.Kafka() {
		return state
	}

	for dead, err := range s.admin.Groups().DeadRecords(s.t.Context(), name) {
		must(s.t, err)
		state.dead = append(state.dead, fmt.Sprintln(dead.Offset, dead.Attempts, dead.Died, dead.Reason, dead.Gone))
	}

	return state
}

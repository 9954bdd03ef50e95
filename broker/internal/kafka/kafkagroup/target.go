package kafkagroup

import (
	"hash/maphash"
	"log/slog"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup/assignor"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// restFactor limits the CPU time of a group while topics keep changing: after it has computed its targets, it rests
// this many times as long.
const restFactor = 10

// All groups of an identity together get a part of one core for their targets.
const (
	coreDivisor    = 4
	computingBurst = 2 * time.Second // what an identity may use at once
	computingMax   = time.Second     // No run counts for more, because the process may have been paused in it.
)

// bytesPerPartition is the memory of one partition in the lists of progress. The state machine counts its owner.
const bytesPerPartition = 24

// updateTargets computes the targets again if members, topics or rights have changed. It raises the group's epoch if
// the members or the targets have.
func (g *consumerGroup) updateTargets(batch []*heartbeat) {
	view := g.coordinator.replica.View()
	began := time.Now()
	sameState := view.Generation() == g.topicsVersion && view.Policy().Version == g.policyVersion
	outdated := g.assigning || !sameState || g.searching(view)
	if !g.membersChanged && (!outdated || began.Before(g.restUntil)) {
		return
	}

	moved := false
	if payer, ok := g.choosePayer(batch); ok {
		moved = g.catchUp(view, payer)

		took := min(time.Since(began), computingMax)
		g.restUntil = time.Now().Add(restFactor * took)
	} else {
		g.coordinator.postponed()
		g.assigning = g.assigning || g.membersChanged
	}

	if moved || g.membersChanged {
		g.generation++
	}
	g.protocol = g.chooseAssignor()
	g.membersChanged = false
}

// choosePayer returns an identity that has time left for computing. The senders of heartbeats pay, so that a restless
// member uses up its own time, and holds up no other identity.
func (g *consumerGroup) choosePayer(batch []*heartbeat) (principal string, ok bool) {
	if len(g.members) == 0 {
		return "", true
	}

	for _, h := range batch {
		if g.coordinator.hasTime(h.Principal) {
			return h.Principal, true
		}
	}

	principal = g.members[0].Principal
	return principal, len(batch) == 0 && g.coordinator.hasTime(principal)
}

func (c *Coordinator) hasTime(principal string) bool {
	return c.computing.ahead(principal) < coreDivisor*computingBurst
}

func (c *Coordinator) chargeTime(principal string, since time.Time) {
	c.computing.add(principal, coreDivisor*min(time.Since(since), computingMax))
}

// catchUp brings searches and targets up to a view, and reports whether a target has changed.
func (g *consumerGroup) catchUp(view *state.View, payer string) (moved bool) {
	matchesChanged := g.advanceSearches(view)
	defer g.coordinator.chargeTime(payer, time.Now())

	rightsChanged := view.Policy().Version != g.policyVersion
	if g.membersChanged || g.assigning || matchesChanged || rightsChanged ||
		anyTopicChanged(view, g.topicsVersion, g.subscribesByName) {
		moved = g.assign(view)
	}

	g.assigning = slices.ContainsFunc(g.members, g.unresolved)
	g.topicsVersion = view.Generation()
	g.policyVersion = view.Policy().Version
	return moved
}

// anyTopicChanged reports whether a topic of interest may have changed since a View.Generation.
func anyTopicChanged(view *state.View, since uint64, matters func(topic.Name) bool) bool {
	changes, known := view.TopicsChangedSince(since)
	return !known || slices.ContainsFunc(changes, func(c topicstate.TopicChange) bool { return matters(c.Name) })
}

func (g *consumerGroup) subscribesByName(name topic.Name) bool {
	return slices.ContainsFunc(g.members, func(m *member) bool {
		_, found := slices.BinarySearch(m.Subscribed, name)
		return found
	})
}

// assign runs the assignor, unless its input is incomplete or as before. It reports whether a target has changed.
func (g *consumerGroup) assign(view *state.View) (moved bool) {
	topics, complete := g.subscribedTopics(view)
	if !complete {
		return false
	}

	input := g.chargePartitions(topics)
	hash := hashTopics(g.coordinator.seed, input)
	if hash == g.topicsHash && !g.membersChanged && !g.assigning {
		return false
	}
	g.topicsHash = hash

	for i, target := range assignor.Assign(g.chooseAssignor(), input) {
		moved = moved || !slices.Equal(target, g.members[i].target)
		g.members[i].target = target
	}

	return moved
}

// hashTopics identifies the partitions that each member subscribes to.
func hashTopics(seed maphash.Seed, members []assignor.Member) uint64 {
	var h maphash.Hash
	h.SetSeed(seed)
	for i, m := range members {
		for _, t := range m.Topics {
			maphash.WriteComparable(&h, [3]uint64{uint64(i), uint64(t.Incarnation), uint64(len(t.Partitions))})
		}
	}

	return h.Sum64()
}

// chargePartitions counts the partitions of each member's topics against its identity. It removes the members that do
// not fit, and returns the others. An identity pays once for each partition that it could get, so its charge does not
// depend on other identities, and is known before the assignor runs.
func (g *consumerGroup) chargePartitions(topics [][]*topicstate.Topic) (admitted []assignor.Member) {
	type subscription struct {
		principal string
		topic     *topicstate.Topic
	}
	counted := map[subscription]bool{}
	needed := map[string]int{}

	for i, m := range slices.Clone(g.members) {
		var added []subscription
		bytes := needed[m.Principal]
		for _, t := range topics[i] {
			if s := (subscription{m.Principal, t}); !counted[s] {
				added = append(added, s)
				bytes += len(t.Partitions) * bytesPerPartition
			}
		}

		if growth := bytes - g.partitionBytes[m.Principal]; growth > 0 {
			if err := g.coordinator.memory.checkRoom(m.Principal, growth, g.isRunning()); err != nil {
				g.refuse(m, err, "the Kafka consumers of an identity subscribe to too many partitions, so this member is "+
					"removed; subscribe to fewer topics")
				continue
			}

			g.coordinator.memory.add(m.Principal, growth)
			g.partitionBytes[m.Principal] = bytes
		}

		needed[m.Principal] = bytes
		for _, s := range added {
			counted[s] = true
		}
		admitted = append(admitted, assignor.Member{ID: m.ID, InstanceID: m.InstanceID, Topics: topics[i], Owned: m.target})
	}

	g.releasePartitionBytes(needed)
	return admitted
}

// isRunning reports whether a member has partitions.
func (g *consumerGroup) isRunning() bool {
	return slices.ContainsFunc(g.members, func(m *member) bool { return len(m.target) > 0 })
}

// releasePartitionBytes lowers the charge of each identity to what it still needs.
func (g *consumerGroup) releasePartitionBytes(needed map[string]int) {
	for principal, bytes := range g.partitionBytes {
		g.coordinator.memory.add(principal, needed[principal]-bytes)
	}
	g.partitionBytes = needed
}

// refuse removes a member that exceeds a limit.
func (g *consumerGroup) refuse(m *member, limit error, warning string) {
	g.log(slog.LevelWarn, warning, m.Principal, "member", m.ID, "error", limit)
	m.refusal = limit
	g.remove(nil, func(other *member) bool { return other == m })
	g.rebalance("a member has exceeded a limit")
}

// chooseAssignor returns the assignor that most members ask for. A tie must not depend on the order of the members,
// because that differs after a failover.
func (g *consumerGroup) chooseAssignor() string {
	votes := map[string]int{}
	for _, m := range g.members {
		votes[m.Assignor]++
	}

	if votes[assignor.Range] > votes[assignor.Uniform] {
		return assignor.Range
	}
	return assignor.Uniform
}

package assignor_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup/assignor"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// newTopics makes topics with these numbers of partitions. The ids of the partitions count from 0, through all topics.
func newTopics(sizes ...int) (topics []*topicstate.Topic) {
	var next topic.PartitionID
	for i, size := range sizes {
		t := &topicstate.Topic{Name: topic.Name(fmt.Sprintf("t%06d", i)), Incarnation: topic.Incarnation(i + 1)}
		for range size {
			t.Partitions = append(t.Partitions, next)
			next++
		}
		topics = append(topics, t)
	}

	return topics
}

// reassign makes the members own their new target. It returns how many partitions they had to give up.
func reassign(name string, members []assignor.Member) (revoked int) {
	for i, partitions := range assignor.Assign(name, members) {
		for _, id := range members[i].Owned {
			if !slices.Contains(partitions, id) {
				revoked++
			}
		}
		members[i].Owned = partitions
	}

	return revoked
}

func wantTarget(t *testing.T, name string, members []assignor.Member, want string) {
	t.Helper()

	got := fmt.Sprint(assignor.Assign(name, members))
	if got != want {
		t.Fatalf("%s assigns %s, want %s", name, got, want)
	}
}

// wantOneOwnerEach checks that the members own exactly the partitions of their topics. It returns the owners.
func wantOneOwnerEach(t *testing.T, members []assignor.Member) map[topic.PartitionID]assignor.Member {
	t.Helper()

	owners := map[topic.PartitionID]assignor.Member{}
	owned := 0
	for _, m := range members {
		owned += len(m.Owned)
		for _, id := range m.Owned {
			owners[id] = m
		}
	}

	subscribed := map[topic.PartitionID]bool{}
	for _, m := range members {
		for _, each := range m.Topics {
			for _, id := range each.Partitions {
				subscribed[id] = true
				if !slices.Contains(owners[id].Topics, each) {
					t.Fatalf("no subscriber owns partition %d: %v", id, members)
				}
			}
		}
	}

	if owned != len(subscribed) {
		t.Fatalf("the members own %d partitions, want %d: %v", owned, len(subscribed), members)
	}
	return owners
}

// wantBalanced checks that no single move would make the members' numbers of partitions more even.
func wantBalanced(t *testing.T, members []assignor.Member) {
	t.Helper()

	owners := wantOneOwnerEach(t, members)
	for _, m := range members {
		for _, each := range m.Topics {
			for _, id := range each.Partitions {
				if len(owners[id].Owned) > len(m.Owned)+1 {
					t.Fatalf("partition %d should move from %v to %v", id, owners[id], m)
				}
			}
		}
	}
}

// randomGroup has unequal subscriptions. Its members also claim partitions of each other, and some that do not exist.
func randomGroup(seed uint64) []assignor.Member {
	random := rand.New(rand.NewPCG(seed, 0))
	topics := newTopics(1, 1+random.IntN(4), 1+random.IntN(10), 1+random.IntN(30))

	members := make([]assignor.Member, random.IntN(16))
	for i := range members {
		m := &members[i]
		m.ID = fmt.Sprintf("seed%d-%d", seed, i)
		m.Topics = slices.DeleteFunc(slices.Clone(topics), func(*topicstate.Topic) bool { return random.IntN(2) == 0 })
		for _, id := range random.Perm(50)[:random.IntN(1+50/(i*i+1))] {
			m.Owned = append(m.Owned, topic.PartitionID(id))
		}
	}

	return members
}

func TestAnyLeaderComputesTheSameCompleteTarget(t *testing.T) {
	for _, name := range []string{assignor.Uniform, assignor.Range} {
		for seed := range uint64(500) {
			members := randomGroup(seed)
			target := assignor.Assign(name, members)

			// The order of the members does not matter.
			slices.Reverse(members)
			slices.Reverse(target)
			wantTarget(t, name, members, fmt.Sprint(target))

			// Once the members have reached the target, nothing moves.
			reassign(name, members)
			wantOneOwnerEach(t, members)
			wantTarget(t, name, members, fmt.Sprint(target))
		}
	}
}

func TestUniformBalancesUnequalSubscriptions(t *testing.T) {
	for seed := range uint64(500) {
		members := randomGroup(seed)
		reassign(assignor.Uniform, members)
		wantBalanced(t, members)
	}
}

func TestUniformMovesOnlyWhatANewMemberNeeds(t *testing.T) {
	const partitions = 1 + 7 + 32 + 60
	topics := newTopics(1, 7, 32, 60)
	members := []assignor.Member{{ID: "first", Topics: topics}}
	reassign(assignor.Uniform, members)

	for i := range partitions + 2 {
		members = append(members, assignor.Member{ID: fmt.Sprint(i), Topics: topics})
		revoked := reassign(assignor.Uniform, members)
		wantBalanced(t, members)
		if want := partitions / len(members); revoked != want {
			t.Fatalf("member %d joined, and %d partitions moved, want %d", len(members), revoked, want)
		}
	}

	for len(members) > 0 {
		members = members[1:]
		revoked := reassign(assignor.Uniform, members)
		wantBalanced(t, members)
		if revoked != 0 {
			t.Fatalf("a member left, and the other %d gave up %d partitions, want 0", len(members), revoked)
		}
	}
}

func TestUniformGivesANewMemberAPartOfEachTopic(t *testing.T) {
	topics := newTopics(4, 4)
	members := []assignor.Member{{ID: "a", Topics: topics}, {ID: "b", Topics: topics}}
	reassign(assignor.Uniform, members[:1])

	wantTarget(t, assignor.Uniform, members, "[[0 1 4 5] [2 3 6 7]]")
}

func TestRangeKeepsEqualNumbersTogetherAndStaticMembersInPlace(t *testing.T) {
	const want = "[[0 1 2 3 10 11 12 13] [4 5 6 14 15 16] [7 8 9 17 18 19]]"
	topics := newTopics(10, 10)
	members := []assignor.Member{
		{ID: "a", InstanceID: "host1", Topics: topics},
		{ID: "b", InstanceID: "host2", Topics: topics},
		{ID: "c", InstanceID: "host3", Topics: topics},
	}
	wantTarget(t, assignor.Range, members, want)

	members[0].ID = "restarted"
	wantTarget(t, assignor.Range, members, want)
}

// BenchmarkUniform assigns 200,000 partitions in the largest group. Each topic begins with its first subscriber.
func BenchmarkUniform(b *testing.B) {
	const count = groupstate.KafkaMembersMax
	topics := newTopics(slices.Repeat([]int{200}, count)...)
	uneven := newTopics(slices.Concat(slices.Repeat([]int{399}, count/2), slices.Repeat([]int{1}, count/2))...)
	random := rand.New(rand.NewPCG(1, 0))

	for name, topicsOf := range map[string]func(member int) []*topicstate.Topic{
		"equal":  func(int) []*topicstate.Topic { return topics },
		"nested": func(i int) []*topicstate.Topic { return topics[i:] },
		"chain":  func(i int) []*topicstate.Topic { return uneven[i:min(i+2, count)] },
		"window": func(i int) []*topicstate.Topic { return uneven[i:min(i+100, count)] },
		"random": func(int) []*topicstate.Topic {
			return slices.DeleteFunc(slices.Clone(topics), func(*topicstate.Topic) bool { return random.IntN(2) == 0 })
		},
	} {
		b.Run(name, func(b *testing.B) {
			members := make([]assignor.Member, count)
			taken := map[*topicstate.Topic]bool{}
			for i := range members {
				members[i] = assignor.Member{ID: fmt.Sprint(i), Topics: topicsOf(i)}
				for _, t := range members[i].Topics {
					if !taken[t] {
						members[i].Owned = append(members[i].Owned, t.Partitions...)
					}
					taken[t] = true
				}
			}

			for b.Loop() {
				assignor.Assign(assignor.Uniform, members)
			}
		})
	}
}

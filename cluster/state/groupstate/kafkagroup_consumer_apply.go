package groupstate

import (
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ChangeConsumers adds, replaces and removes members of the consumer protocol, and raises the group's Revision by one.
// It creates the group if necessary, and gives an empty one the type KafkaConsumerGroup. It is refused as a whole with:
//
//   - StatusConflict if the group has classic members.
//   - StatusFenced if the group has another revision or a later epoch. So a repeat changes nothing.
//   - StatusInvalid if a partition or an instance id would have two owners, a member would change its identity, or the
//     epochs contradict each other.
//   - StatusLimit if the group would have too many members or bytes.
type ChangeConsumers struct {
	Group    topic.Name
	Revision uint64        // the revision that the change is based on; 0 for a missing or classic group
	Epoch    int           // the new generation, at least View.KafkaEpoch
	Assignor string        // the new Protocol of the group
	Removed  []string      // member ids, which are removed first; unknown ones are ignored
	Changed  []KafkaMember // Each replaces the member with its ID, or is appended.
	By       string        // the creator of the group, if it is new
}

func (c *ChangeConsumers) Fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.Revision)
	codec.UintMax(f, &c.Epoch, math.MaxInt32)
	codec.Str(f, &c.Assignor, KafkaNameBytesMax)
	codec.List(f, &c.Removed, KafkaMembersMax, func(f *codec.Fields, id *string) { codec.Str(f, id, KafkaNameBytesMax) })
	codec.Packed(f, &c.Changed, KafkaMembersMax, (*KafkaMember).consumerFields)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// CheckChangeConsumers returns the group as the command would leave it. If it returns nil, the Result is the refusal.
func (k *Checker) CheckChangeConsumers(c *ChangeConsumers) (*KafkaGroup, apply.Result) {
	g, r := k.editKafkaGroup(c.Group, c.By)
	if g == nil {
		return nil, r
	}
	if r, ok := g.admits(KafkaConsumerGroup); !ok {
		return nil, r
	}

	epoch := k.KafkaEpoch(g.Name)
	if c.Revision != g.Revision || c.Epoch < epoch {
		return nil, apply.Result{Status: apply.StatusFenced,
			Text: fmt.Sprintf("group %s is at revision %d and epoch %d", g.Name, g.Revision, epoch)}
	}

	next, err := c.applyTo(&g.KafkaGeneration)
	if err != nil {
		return nil, apply.Result{Status: apply.StatusInvalid, Text: fmt.Sprintf("group %s: %v", g.Name, err)}
	}
	if len(next.Members) > KafkaMembersMax {
		return nil, apply.Result{Status: apply.StatusLimit,
			Text: fmt.Sprintf("at most %d members in group %s", KafkaMembersMax, g.Name)}
	}

	return k.withGeneration(g, next, k.TimeMs())
}

// ChangeConsumers applies the command.
func (m *Machine) ChangeConsumers(c *ChangeConsumers, _ *apply.Effects) apply.Result {
	g, r := m.CheckChangeConsumers(c)
	if g == nil {
		return r
	}
	return m.storeGeneration(g, c.Changed)
}

// applyTo returns the generation that the command makes of old, or an error if that would be inconsistent.
func (c *ChangeConsumers) applyTo(old *KafkaGeneration) (KafkaGeneration, error) {
	next := KafkaGeneration{Type: KafkaConsumerGroup, Revision: old.Revision + 1, Generation: c.Epoch,
		ProtocolType: ConsumerProtocol, Protocol: c.Assignor}

	// The list is built anew, because views share the old one, and because a group that shrinks must free its memory.
	for _, member := range old.Members {
		if !slices.Contains(c.Removed, member.ID) {
			next.Members = append(next.Members, member)
		}
	}

	for _, member := range c.Changed {
		stored := next.Member(member.ID)
		switch {
		case stored == nil:
			next.Members = append(next.Members, member)
		case stored.Principal != member.Principal:
			return next, fmt.Errorf("member %q belongs to another identity", member.ID)
		default:
			*stored = member
		}
	}

	return next, next.checkConsumers(c.Changed)
}

// checkConsumers checks some members of a consumer group, by themselves and against all others. It takes memory only
// for those members, because most commands change one member of many.
func (g *KafkaGeneration) checkConsumers(some []KafkaMember) error {
	ids := map[string]bool{}
	instances := map[string]string{}
	owners := map[topic.PartitionID]string{}

	for i := range some {
		member := &some[i]
		if member.ID == "" || ids[member.ID] {
			return fmt.Errorf("the member id %q is empty or repeated", member.ID)
		}
		if !member.consistent(g.Generation) {
			return fmt.Errorf("the partitions or epochs of member %q are out of order", member.ID)
		}

		ids[member.ID] = true
		instances[member.InstanceID] = member.ID
		for _, p := range member.Owned {
			owners[p.ID] = member.ID
		}
	}

	for i := range g.Members {
		member := &g.Members[i]
		if other, ok := instances[member.InstanceID]; ok && other != member.ID && member.InstanceID != "" {
			return fmt.Errorf("members %q and %q both have the instance id %q", member.ID, other, member.InstanceID)
		}

		for _, p := range member.Owned {
			if other, ok := owners[p.ID]; ok && other != member.ID {
				return fmt.Errorf("members %q and %q both own partition %d", member.ID, other, p.ID)
			}
		}
	}

	return nil
}

// consistent reports whether the partitions are sorted and distinct, none is ahead of the member's epoch, and the
// member is not ahead of its group.
func (c *KafkaConsumer) consistent(groupEpoch int) bool {
	var last topic.PartitionID
	for _, p := range c.Owned {
		if p.ID <= last || p.Epoch > c.Epoch {
			return false
		}
		last = p.ID
	}

	return c.Epoch <= groupEpoch
}

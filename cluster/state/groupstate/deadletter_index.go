package groupstate

import (
	"iter"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// deadLetterKey sorts by topic and then by group. No name contains the separator.
func deadLetterKey(deadLetters, group topic.Name) string {
	return string(deadLetters) + "\x00" + string(group)
}

// DeadLetterGroups yields the groups that put dead letters into a topic, by name.
func (v *GroupView) DeadLetterGroups(name topic.Name) iter.Seq[*Group] {
	return func(yield func(*Group) bool) {
		for g := range btree.From(&v.byDeadLetterTopic, deadLetterKey(name, "")) {
			if g.Spec.DeadLetterTopic() != name || !yield(g) {
				return
			}
		}
	}
}

func (v *GroupView) indexDeadLetterTopic(g *Group) {
	if deadLetters := g.Spec.DeadLetterTopic(); deadLetters != "" {
		btree.Set(&v.byDeadLetterTopic, deadLetterKey(deadLetters, g.Name), g)
	}
}

// unindexDeadLetterTopic must be called before a group is replaced or removed.
func (v *GroupView) unindexDeadLetterTopic(group topic.Name) {
	if g, exists := v.Group(group); exists && g.Spec.DeadLetterTopic() != "" {
		btree.Delete(&v.byDeadLetterTopic, deadLetterKey(g.Spec.DeadLetterTopic(), group))
	}
}

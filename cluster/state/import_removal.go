package state

import "github.com/waxwing-mq/waxwing/protocol/topic"

// The DescribedChange.Action of the commands that the restore of a topic looks for.
const (
	ActionDeleteTopic = "delete a topic"
	ActionPurgeTopic  = "purge a topic"
	ActionBeginImport = "begin to restore a topic"

	ActionDeleteGroup      = "delete a group"
	ActionDeleteKafkaGroup = "delete a Kafka group"
	ActionPruneGroup       = "prune a group"
)

// CutAtRemoval finds in the entry b a DeleteTopic for a name, after skipping n such commands. It returns an entry with
// all commands before it, and the command itself. Both are slices of b, or nil if there is no such command.
func CutAtRemoval(b []byte, name topic.Name, n int) (before, removal []byte) {
	in, err := openEntry(b)
	for more := err == nil; more; {
		before = b[:len(b)-len(in.rest)]
		removal, more, _ = in.next() // Apply reports an entry that cannot be read.
		if kind(CommandKind(removal)) != kindDeleteTopic {
			continue
		}

		var c DeleteTopic
		malformed := decode(removal[2:], kindDeleteTopic, &c)
		if malformed != nil || c.Name != name {
			continue
		}

		if n == 0 {
			return before, removal
		}
		n--
	}

	return nil, nil
}

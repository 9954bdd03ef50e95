package admin

import (
	"cmp"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// lookup finds the topics of one request. It never changes anything.
type lookup struct {
	caller  *session.Access
	current bool  // catchUp has run
	behind  error // its result
	byID    map[[16]byte]*topicstate.Topic
}

// catchUp waits, once, until this node has every change that was acknowledged before the request.
func (l *lookup) catchUp() error {
	if !l.current {
		l.current = true
		if fail := l.caller.After(protocol.AfterLinearizable); fail != nil {
			l.behind = fail
		}
	}
	return l.behind
}

// entries counts the topics that the caller may use, and their partitions.
func (l *lookup) entries() (n int) {
	for t := range l.caller.Topics {
		n += 1 + len(t.Partitions)
	}
	return n
}

// named finds a topic by name, if the caller has the request's right on it. A node that cannot catch up still returns a
// topic that it knows, but never claims that a topic does not exist.
func (l *lookup) named(text string) (*topicstate.Topic, error) {
	name, err := api.TopicName(text)
	if err != nil {
		return nil, err
	}
	if fail := l.caller.Check(text); fail != nil {
		return nil, fail
	}

	err = l.catchUp()
	if t := l.caller.Topic(name); t != nil {
		return t, nil
	}
	return nil, cmp.Or(err, errUnknownTopic)
}

// namedLatest is like named, but fails if the node cannot catch up with the leader, so that no change is based on an
// outdated topic. It checks no further right.
func (l *lookup) namedLatest(text string) (*topicstate.Topic, error) {
	if err := l.catchUp(); err != nil {
		return nil, err
	}
	return l.named(text)
}

// withID is like named, for a topic id. A topic that the caller may not use is reported as unknown.
func (l *lookup) withID(id [16]byte) (*topicstate.Topic, error) {
	err := l.catchUp()
	if l.byID == nil {
		l.byID = map[[16]byte]*topicstate.Topic{}
		for t := range l.caller.Topics {
			l.byID[api.TopicID(t.Incarnation)] = t
		}
	}

	if t := l.byID[id]; t != nil {
		return t, nil
	}
	return nil, cmp.Or(err, errUnknownID)
}

// checkPartition passes on the error of a lookup, or checks that its topic has a partition.
func checkPartition(t *topicstate.Topic, err error, partition int32) error {
	if err == nil && (partition < 0 || int(partition) >= len(t.Partitions)) {
		return errUnknownPartition
	}
	return err
}

// repeats returns a function that fails for each element whose name occurs more than once in the list.
func repeats[T any](list []T, name func(*T) string) func(*T) error {
	count := map[string]int{}
	for i := range list {
		count[name(&list[i])]++
	}
	return func(element *T) error {
		if count[name(element)] > 1 {
			return errRepeated
		}
		return nil
	}
}

var (
	errRepeated         = api.Errorf(api.InvalidRequest, "the request names the topic more than once")
	errUnknownPartition = api.Errorf(api.UnknownTopicOrPartition, "the topic has no such partition")
	errUnknownTopic     = api.Errorf(api.UnknownTopicOrPartition, "the topic does not exist; create it first")
	errUnknownID        = api.Errorf(api.UnknownTopicID, "no topic has this id")
)

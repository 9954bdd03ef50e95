package oracle

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

// until asks again and again, because Kafka's protocol announces nothing. No result depends on the pace.
func (s *side) until(what string, done func() bool) {
	s.t.Helper()
	what = fmt.Sprintf("%s (Kafka: %t)", what, s.broker.lags)
	poll.Until(s.t, what, 20*time.Millisecond, patience, poll.True(done))
}

var transientCodes = regexp.MustCompile(
	`CONCURRENT_TRANSACTIONS|COORDINATOR_LOAD_IN_PROGRESS|COORDINATOR_NOT_AVAILABLE|NOT_COORDINATOR`)

// transient reports whether Kafka asks for the same request again. Waxwing with one node never may.
func (s *side) transient(a kmsg.Response) bool {
	fields := answer{}
	s.flatten(fields, "", a)
	return transientCodes.MatchString(fields.String())
}

// prepareKafka makes Kafka create its internal topics, and the one of awaitMetadata.
func (s *side) prepareKafka() {
	s.send(s.request(kmsg.CreateTopics, `'Topics':[{'Topic':'clock', 'NumPartitions':1, 'ReplicationFactor':1}]`))
	s.send(kmsg.NewPtrInitProducerIDRequest()) // takes the id 0, which answers also have for none
	for kind := range 2 {
		s.send(s.request(kmsg.FindCoordinator, `'CoordinatorType':%d, 'CoordinatorKeys':['clock']`, kind))
	}
	s.awaitMetadata()
}

// awaitMetadata waits until Kafka's broker has done what its controller has decided. The broker takes changes in their
// order, and shows each before it acts on it. So it has acted once it shows a change that was made after it showed
// another.
func (s *side) awaitMetadata() {
	if !s.broker.lags {
		return
	}

	const clock = `'Resources':[{'ResourceType':'topic', 'ResourceName':'clock', `
	for range 2 {
		tick := func() int {
			s.broker.mu.Lock()
			defer s.broker.mu.Unlock()
			s.broker.ticks++
			s.send(s.request(kmsg.IncrementalAlterConfigs, clock+`'Configs':[{'Name':'segment.jitter.ms', 'Value':'%d'}]}]`,
				s.broker.ticks))
			return s.broker.ticks
		}()
		s.until("the broker has the controller's changes", func() bool {
			a := s.send(s.request(kmsg.DescribeConfigs, clock+`'ConfigNames':['segment.jitter.ms']}]`))
			return slices.ContainsFunc(a.(*kmsg.DescribeConfigsResponse).Resources[0].Configs,
				func(c kmsg.DescribeConfigsResponseResourceConfig) bool {
					shown, _ := strconv.Atoi(*c.Value)
					return shown >= tick
				})
		})
	}

	s.awaitCoordinator() // it drops the offsets of deleted topics
}

// awaitCoordinator waits until Kafka's coordinator of groups has stored all that it has begun. It works in order.
func (s *side) awaitCoordinator() {
	s.send(s.request(kmsg.OffsetCommit, `'Group':'clock', 'Topics':[{'Topic':'clock', 'Partitions':[{}]}]`))
}

// awaitMarkers waits until a transaction that has ended has its markers in all partitions and groups.
func (s *side) awaitMarkers(t *transaction) {
	s.until("the transaction has its markers", func() bool {
		a := s.send(&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{t.id}})
		t.described = a.(*kmsg.DescribeTransactionsResponse).TransactionStates[0]
		return !strings.HasPrefix(t.described.State, "Prepare")
	})
}

// awaitGroup collects the answers to joins and syncs, until the state of the group explains why the others wait.
func (s *side) awaitGroup() {
	if len(s.members) == 0 {
		return
	}

	s.until("each member has its answer, or waits for another member", func() bool {
		s.collect()
		if s.broker.lags && (s.group.State == "" || s.group.State == "Dead") {
			s.awaitCoordinator() // it answers the first join before it shows the group
		}

		s.group = s.send(s.request(kmsg.DescribeGroups, `'Groups':['$g']`)).(*kmsg.DescribeGroupsResponse).Groups[0]
		waiting, explained := 0, 0
		for _, m := range s.members {
			if m.waiting == nil {
				continue
			}
			waiting++
			if s.group.State == m.waitsIn && slices.ContainsFunc(s.group.Members, m.is) {
				explained++
			}
		}

		return waiting == 0 || waiting == explained && waiting < len(s.group.Members)
	})

	s.answer["group"] = s.group.State
}

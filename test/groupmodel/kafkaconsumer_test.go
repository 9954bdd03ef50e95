package groupmodel

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
)

// The epochs with which a member of Kafka's consumer protocol joins and leaves.
const (
	joinEpoch        = 0
	leaveEpoch       = -1
	staticLeaveEpoch = -2
)

// Kafka's error codes.
const (
	coordinatorLoading      = 14
	coordinatorNotAvailable = 15
	notCoordinator          = 16
	unknownTopicOrPartition = 3
	unknownMemberID         = 25
	staleMemberEpoch        = 113
)

// kafkaPartition names a partition by the ID of its topic, so a restored topic has other partitions.
type kafkaPartition struct {
	topicID [16]byte
	number  int32
}

func (p kafkaPartition) String() string { return fmt.Sprintf("%x/%d", p.topicID, p.number) }

type partitionSet map[kafkaPartition]bool

func (set partitionSet) add(topicID [16]byte, numbers []int32) {
	for _, number := range numbers {
		set[kafkaPartition{topicID, number}] = true
	}
}

// kafkaConsumer is a member of Kafka's consumer protocol. It sends heartbeats through all faults.
type kafkaConsumer struct {
	scenario *scenario
	name     string
	regex    string // "" = it subscribes by name
	assignor string
	static   bool
	terse    bool   // like Java's client, it sends only the fields that have changed
	slow     bool   // it keeps revoked partitions for one more heartbeat
	halt     func() // ends the heartbeats, and waits for that

	// Owned by heartbeatLoop while it runs.
	dice     dice
	conn     *coordinatorConn
	id       string
	epoch    int32
	misses   int          // heartbeats in a row that had no answer
	assigned partitionSet // in the last answer that had an assignment
	reported partitionSet // in the last request that was answered; nil = unknown
}

func (s *scenario) drawKafkaConsumer() *kafkaConsumer {
	d := s.dice
	s.memberCount++
	c := &kafkaConsumer{scenario: s, name: fmt.Sprint("k", s.memberCount), assignor: pick(d, "uniform", "range"),
		static: d.oneIn(2), terse: d.oneIn(2), slow: d.oneIn(2), dice: dice{rand.New(rand.NewPCG(d.Uint64(), 0))},
		conn: s.newCoordinatorConn(s.kafka.identity)}
	c.id = c.name
	c.halt = func() {}

	// The topic "results" must stay out: an expression matches only whole names, and only within the member's rights.
	if !d.oneIn(3) {
		c.regex = `jobs\.` + s.name + `\..*|result`
		if s.kafka.identity == "reader" {
			c.regex += "s"
		}
	}

	s.noteSettings("%s: expression %q, %s, static %v, terse %v, slow %v", c.name, c.regex, c.assignor, c.static,
		c.terse, c.slow)
	return c
}

// resume starts the heartbeats.
func (c *kafkaConsumer) resume() {
	ctx, cancel := context.WithCancel(c.scenario.t.Context())
	var running sync.WaitGroup
	running.Go(func() { c.heartbeatLoop(ctx) })

	c.halt = func() {
		cancel()
		running.Wait()
	}
	c.scenario.t.Cleanup(c.halt)
}

func (c *kafkaConsumer) heartbeatLoop(ctx context.Context) {
	for !c.scenario.failed.Load() {
		interval := c.heartbeat()
		if !pause(ctx, interval) {
			return
		}
	}
}

// heartbeat sends one heartbeat, acts on the answer, and returns the time until the next one.
func (c *kafkaConsumer) heartbeat() time.Duration {
	s := c.scenario
	owned := s.ownedBy(c)

	answer := c.conn.heartbeat(c.request(owned))
	if answer == nil || answer.ErrorCode == 0 && c.dice.oneIn(5) { // Some answers are lost on their way.
		// After one miss, the member does not repeat an unchanged report, like librdkafka. After two, it does.
		c.misses++
		if c.misses > 1 || !maps.Equal(owned, c.reported) {
			c.reported = nil
		}
		return kafkaRetryDelay
	}
	if answer.ErrorCode != 0 {
		s.report(fmt.Errorf("a healthy member stays: %s with epoch %d gets Kafka error %d", c.id, c.epoch,
			answer.ErrorCode))
		return 0
	}

	previous := c.assigned
	if answer.Assignment != nil {
		c.assigned = partitionSet{}
		for _, t := range answer.Assignment.Topics {
			c.assigned.add(t.TopicID, t.Partitions)
		}
	}

	next := partitionSet{}
	maps.Copy(next, c.assigned)
	if c.slow {
		maps.Copy(next, previous)
	}
	s.setOwned(c, next)
	c.epoch = answer.MemberEpoch
	c.reported = owned
	c.misses = 0

	if !maps.Equal(next, owned) {
		return 0 // Clients report a change at once.
	}
	return time.Duration(answer.HeartbeatIntervalMillis) * time.Millisecond
}

func (c *kafkaConsumer) request(owned partitionSet) *kmsg.ConsumerGroupHeartbeatRequest {
	request := &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: c.scenario.kafka.name, MemberID: c.id,
		MemberEpoch: c.epoch, RebalanceTimeoutMillis: -1}
	full := !c.terse || c.epoch <= joinEpoch

	if full || c.reported == nil || !maps.Equal(owned, c.reported) {
		numbers := map[[16]byte][]int32{}
		for p := range owned {
			numbers[p.topicID] = append(numbers[p.topicID], p.number)
		}

		request.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for id, list := range numbers {
			request.Topics = append(request.Topics,
				kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: id, Partitions: list})
		}
	}
	if !full {
		return request
	}

	request.RebalanceTimeoutMillis = 300_000
	request.ServerAssignor = &c.assignor
	if c.static {
		request.InstanceID = &c.name
	}
	if c.regex != "" {
		request.SubscribedTopicRegex = &c.regex
	} else {
		request.SubscribedTopicNames = []string{c.scenario.topic}
	}

	return request
}

// end stops the member's program without a word to the broker.
func (c *kafkaConsumer) end() {
	c.halt()
	c.scenario.setOwned(c, nil)
	c.assigned = nil
	c.epoch = leaveEpoch
	c.conn.close()
}

// leave ends the member's program, and tells the broker with the given epoch.
func (c *kafkaConsumer) leave(epoch int32) {
	c.end()
	c.epoch = epoch
	defer c.conn.close()

	for began := time.Now(); time.Since(began) < 2*recoveryTime; time.Sleep(kafkaRetryDelay) {
		answer := c.conn.heartbeat(c.request(nil))
		if answer == nil {
			continue
		}

		// The member is unknown if it has not joined yet, or if an earlier attempt has removed it.
		if answer.ErrorCode != unknownMemberID {
			c.scenario.wantNoKafkaError("ConsumerGroupHeartbeat to leave", answer.ErrorCode)
		}
		return
	}

	c.scenario.report(fmt.Errorf("nothing waits: no coordinator lets %s leave", c.id))
}

const (
	kafkaRequestTimeout = 5 * time.Second
	kafkaRetryDelay     = 100 * time.Millisecond
)

// coordinatorConn finds the coordinator of Kafka groups by trying the nodes in turn.
type coordinatorConn struct {
	world  *world
	config *tls.Config
	node   int               // the index of the node that it tries
	client *kafkatest.Client // nil = not connected
}

func (w *world) newCoordinatorConn(identity string) *coordinatorConn {
	c := &coordinatorConn{world: w, config: w.cluster.PKI.ClientConfig(w.cluster.PKI.Client(identity))}
	w.t.Cleanup(c.close)
	return c
}

// heartbeat returns nil if the request must be repeated.
func (c *coordinatorConn) heartbeat(request *kmsg.ConsumerGroupHeartbeatRequest) *kmsg.ConsumerGroupHeartbeatResponse {
	response, err := c.exchange(request)
	answer, _ := response.(*kmsg.ConsumerGroupHeartbeatResponse)

	switch {
	case err != nil || answer.ErrorCode == notCoordinator || answer.ErrorCode == coordinatorNotAvailable:
		c.tryNextNode()
		return nil
	case answer.ErrorCode == coordinatorLoading:
		return nil
	}
	return answer
}

func (c *coordinatorConn) exchange(request kmsg.Request) (kmsg.Response, error) {
	w := c.world
	if c.client == nil {
		raw, err := w.cluster.DialContext(w.t.Context(), "tcp", w.kafkaAddresses[w.nodeID(c.node)])
		if err != nil {
			return nil, err
		}
		c.client = kafkatest.New(w.t, tls.Client(raw, c.config))
	}

	if err := c.client.Conn.SetDeadline(time.Now().Add(kafkaRequestTimeout)); err != nil {
		return nil, err
	}
	if err := c.client.Send(request); err != nil {
		return nil, err
	}
	return c.client.Receive(request)
}

func (c *coordinatorConn) tryNextNode() {
	c.close()
	c.node++
}

func (c *coordinatorConn) close() {
	if c.client != nil {
		c.client.Conn.Close()
		c.client = nil
	}
}

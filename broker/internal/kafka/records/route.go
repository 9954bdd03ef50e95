package records

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/admin"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/readreplica"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	rackVersion = 11 // the first version of Fetch with which a consumer can be sent to another node
	noReplica   = -1 // as the preferred read replica
)

// router decides where the partitions of one fetch are read (KIP-392). It implements kafkasession.Router.
type router struct {
	request       *api.Request
	rack          string
	settings      readreplica.Settings
	mayRedirect   bool
	ignoresErrors bool
	redirects     *readreplica.Redirects

	// These fields belong to the current attempt.
	nodes       []readreplica.Replica // by ID
	self        readreplica.Replica
	knowsLeader bool
	partitions  *admin.Partitions

	listed []readreplica.Replica // a buffer
	logged bool                  // addRoute has logged a failure
}

// newRouter returns nil if this node simply serves the fetch.
func newRouter(r *api.Request, q *kmsg.FetchRequest) *router {
	settings := r.Caller().ReadSettings()
	if q.Version < rackVersion || q.Rack == "" && !settings.TakesPart() {
		return nil
	}

	software := api.ConnState[api.Software](r)
	asked := q.Rack != ""
	return &router{request: r, rack: q.Rack, settings: settings,
		mayRedirect:   asked || maySpread(software),
		ignoresErrors: asked && ignoresErrors(software, q.Version),
		redirects:     api.ConnState[readreplica.Redirects](r)}
}

// hasCaughtUp is the api.ConnState of catchUpOnce.
type hasCaughtUp bool

// catchUpOnce lets a follower apply all that was acknowledged before the first fetch of a connection. Otherwise a
// program that reads to the end and exits could miss records. If it times out, the node is no longer ready.
func (r *router) catchUpOnce() {
	done := api.ConnState[hasCaughtUp](r.request)
	if *done {
		return
	}

	c := r.request.Caller()
	self, leader := c.Nodes()
	if r.settings.TakesPart() && self != leader && c.ReadStatus(self).Ready {
		*done = c.After(protocol.AfterLinearizable) == nil
	}
}

// Refresh implements kafkasession.Router.
func (r *router) Refresh() {
	c := r.request.Caller()
	self, leader := c.Nodes()
	r.partitions = admin.NewPartitions(r.request)

	r.self = readreplica.Replica{Status: c.ReadStatus(self), ID: noReplica} // A standby is not among the brokers.
	r.nodes = r.nodes[:0]
	r.knowsLeader = false
	for b, lost := range c.KafkaBrokers {
		node := readreplica.Replica{Status: c.ReadStatus(b.Node), ID: b.Number}

		// Metadata does not give clients the address of a lost node.
		node.Ready = node.Ready && !lost
		r.nodes = append(r.nodes, node)
		if b.Node == self {
			r.self = node
		}
		if b.Node == leader && !lost {
			r.knowsLeader = true
		}
	}
}

// Route implements kafkasession.Router.
func (r *router) Route(t *topicstate.Topic, p *kafkasession.FetchPart) kafkasession.Route {
	// A node that misses the raft leader names itself in Metadata. Several such nodes would pass the consumer around.
	if !r.knowsLeader {
		if !r.self.Ready {
			return kafkasession.Route{Action: kafkasession.Refuse, Broker: noReplica}
		}
		return kafkasession.Route{}
	}

	described := r.partitions.Describe(t, int(p.Partition))
	r.listed = r.listed[:0]
	for _, node := range r.nodes {
		if slices.Contains(described.Replicas, node.ID) {
			r.listed = append(r.listed, node)
		}
	}

	choice := readreplica.Choice{Replicas: r.listed, Rack: r.rack, Spread: r.settings.Spread}

	// The instances of a service share an identity, so their partitions are spread evenly. Other services begin at other
	// nodes, which spreads even a single partition.
	start := crc32.ChecksumIEEE([]byte(string(r.request.Caller().Peer.Principal) + " " + p.Topic))
	choice.Key = uint64(start) + uint64(p.Partition)

	if described.Leader == r.self.ID {
		return r.lead(t, p, choice)
	}
	return r.follow(t, choice, described.Leader)
}

// lead routes a partition whose named leader is this node.
func (r *router) lead(t *topicstate.Topic, p *kafkasession.FetchPart, choice readreplica.Choice) kafkasession.Route {
	if !r.mayRedirect {
		return kafkasession.Route{}
	}

	// Clients believe "out of range" only from the leader. It must also see who reads a queue; see
	// kafkasession.KnownTopics.
	if p.Offset < p.Low || p.Offset > p.End || t.Spec.Queue {
		return kafkasession.Route{}
	}

	choice.Leader = r.self
	id := choice.Choose()
	if id == r.self.ID || r.redirects.Avoids(id) {
		return kafkasession.Route{}
	}

	// Without a record to read, a consumer that returns to the same offset has not failed.
	position := readreplica.Position{Partition: t.Partitions[p.Partition], Offset: p.Offset}
	if p.Offset < p.Stable && r.redirects.Note(id, position) {
		r.logUnusable(id)
		return kafkasession.Route{}
	}

	return kafkasession.Route{Action: kafkasession.Redirect, Broker: id}
}

// logUnusable tells the operator that the consumer is not sent to a broker for a while.
func (r *router) logUnusable(id int32) {
	for _, b := range r.request.Brokers() {
		if b.ID == id {
			r.request.Caller().LogRefused("a consumer gets no records from node "+b.Node,
				fmt.Sprintf("it reads here for a while; check that it reaches %s at port %d, and read that node's log",
					b.Host, b.Port))
		}
	}
}

// follow routes a partition whose named leader is another node.
func (r *router) follow(t *topicstate.Topic, choice readreplica.Choice, leader int32) kafkasession.Route {
	if !r.settings.TakesPart() {
		return kafkasession.Route{}
	}

	// Clients keep a node for minutes. After a rolling restart, all would read from the nodes that were back first.
	misplaced := r.mayRedirect && choice.ShouldLeave(r.self)
	if !r.self.Ready || misplaced || t.Spec.Queue {
		return kafkasession.Route{Action: kafkasession.Refuse, Broker: leader}
	}
	return kafkasession.Route{Action: kafkasession.ServeAsFollower, Broker: leader}
}

// addRoute tells the consumer where to go with a partition. It reports whether that is back to the leader.
func (r *router) addRoute(a *kmsg.FetchResponseTopicPartition, p *kafkasession.FetchPart) (sentBack bool) {
	route := p.Route
	switch {
	case route.Action == kafkasession.Redirect:
		a.PreferredReadReplica = route.Broker
		return false
	case route.Action == kafkasession.Refuse:
		a.ErrorCode = api.NotLeaderOrFollower
	case route.Action == kafkasession.Serve:
		return false
	case a.ErrorCode == api.OffsetNotAvailable, a.ErrorCode == api.PolicyViolation:
		// Clients would pass these on to their programs, although the leader may have neither the lag nor the full limit.
		a.ErrorCode = api.NotLeaderOrFollower
	case a.ErrorCode != api.KafkaStorageError:
		return false
	}

	// The connection logs refusals by their codes, which no longer show the reason.
	if p.Fail != nil && !r.logged {
		r.logged = true
		r.request.Caller().LogRefused("a consumer was sent back to the leader", p.Fail.Text())
	}

	// Java returns to the leader after an error. franz-go and librdkafka 2.0 would try here for minutes, unless it is
	// named.
	a.PreferredReadReplica = route.Broker
	if r.ignoresErrors && route.Broker != noReplica {
		a.ErrorCode = 0
	}
	return true
}

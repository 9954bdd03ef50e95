package session

import (
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/readreplica"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Access is the restricted view of a Caller that the HTTPS and Kafka front ends get. It does not lead to the replica,
// the store or the policy, so a front end cannot forget a check.
type Access struct {
	Peer   *identity.Peer // read-only
	Limits *Limits        // The limits of the node; read-only.
	Input  *Input

	caller *Caller
	right  Right
}

// Access returns the part of a caller that front ends may use.
func (c *Caller) Access() *Access {
	return &Access{Peer: &c.Peer, Limits: &c.Node.Limits, Input: &c.Input, caller: c}
}

// Subject is what the current policy says about the caller, and about nobody else.
func (a *Access) Subject() *policy.Subject { return a.caller.Subject() }

// For returns a copy of the access for one request. All checks of the copy use r, which is the right that the table of
// requests lists for that request.
func (a Access) For(r Right) *Access {
	a.right = r
	return &a
}

// Check checks the right of the request on a name. A verb without a resource ignores the name.
func (a *Access) Check(name string) *apierror.Error {
	_, fail := a.caller.check(a.right, name)
	return fail
}

// Preview returns the decision on a right without enforcing or logging it. It is for leaving out parts of an answer.
func (a *Access) Preview(r Right, name string) policy.Decision {
	d, _ := r.decideText(a.Subject(), name) // an invalid name is not allowed
	return d
}

// After waits until this node has applied an index; see Caller.After.
func (a *Access) After(index uint64) *apierror.Error { return a.caller.After(index) }

// Audit writes a line about the caller into the audit log.
func (a *Access) Audit(event string, attributes ...any) { a.caller.Audit(event, attributes...) }

// ExpiresMs is when the session ends at the latest, in Unix milliseconds.
func (a *Access) ExpiresMs() int64 { return a.caller.Lifetime.ExpiresMs() }

// UnsentFull reports whether the clients of the identity have too many bytes left to read.
func (a *Access) UnsentFull() bool { return a.caller.Account.Unsent.Full() }

// RequestError converts any error; see apierror.From.
func (a *Access) RequestError(err error) *apierror.Error {
	return apierror.From(a.caller.Node.Logger, err)
}

// CountRequest counts a request that has no message type in package protocol. Caller.Accept counts the others.
func (a *Access) CountRequest(kind string) {
	a.caller.Node.Metrics.Requests.WithLabelValues(kind).Inc()
}

// CountFailure counts an error that the front end has found.
func (a *Access) CountFailure(fail *apierror.Error) { a.caller.Node.Metrics.Failed(fail) }

// Compress compresses records in place if that pays off; see Compressors.Compress.
func (a *Access) Compress(records []byte) ([]byte, bool) {
	return a.caller.Node.Compressors.Compress(records)
}

// Expired reports whether the time to live of a delivered record has ended by now.
func (a *Access) Expired(b *batch.Meta, r *batch.Record) bool {
	return r.TTL > 0 && b.Expired(r, a.caller.Node.Replica.LogTimeMs())
}

// Topic returns a topic as this node knows it, or nil if there is none that the caller may use.
func (a *Access) Topic(name topic.Name) *topicstate.Topic {
	if t, ok := a.caller.Node.Replica.View().Topic(name); ok && MayUse(a.Subject(), name) {
		return t
	}
	return nil
}

// Topics yields the topics that the caller may use.
func (a *Access) Topics(yield func(*topicstate.Topic) bool) {
	subject := a.Subject()
	a.caller.Node.Replica.View().Topics("", func(t *topicstate.Topic) bool { return !MayUse(subject, t.Name) || yield(t) })
}

// ReadableNames returns the topics of a pattern that the caller may subscribe to, by incarnation.
func (a *Access) ReadableNames(pattern topic.Pattern) map[uint64]topic.Name {
	names := map[uint64]topic.Name{}
	subject := a.Subject()
	a.caller.Node.Replica.View().Topics("", func(t *topicstate.Topic) bool {
		if pattern.Match(t.Name) && subject.Decide(policy.Subscribe, t.Name).Allow {
			names[uint64(t.Incarnation)] = t.Name
		}
		return true
	})
	return names
}

// AutoCreates reports whether an auto_create rule of the policy covers a name, and the caller may use the rule. No
// rule applies while the topic is being restored.
func (a *Access) AutoCreates(name topic.Name) bool {
	_, ok := a.caller.Node.Authority.Policy().AutoCreate(name)
	return ok && a.CheckReserved(name) == nil && autoCreating.Decide(a.Subject(), name).Allow
}

// PartitionBytes returns the size of a partition on this node's disk. t must come from Topic or Topics, which check the
// caller's right.
func (a *Access) PartitionBytes(t *topicstate.Topic, partition int) int64 {
	local, _ := a.caller.Node.Store.PartitionBytes(t.Partitions[partition])
	return int64(local)
}

// PartitionRange returns the first and the next offset of a partition. t must come from Topic or Topics.
func (a *Access) PartitionRange(t *topicstate.Topic, partition int) (low, next int64) {
	p, _ := a.caller.Node.Replica.View().Partition(t.Partitions[partition])
	return int64(p.Low), int64(p.Next)
}

// EndOfEpoch returns where a leader epoch ends in a partition; see state.View.EndOfEpoch. The right on the partition
// must have been checked. A client that names no epoch means the current one. The result is never below the partition's
// first offset, because clients might then skip to the latest offset.
func (a *Access) EndOfEpoch(id topic.PartitionID, clientEpoch int32) (timeline.Epoch, topic.Offset) {
	view := a.caller.Node.Replica.View()
	if clientEpoch < int32(timeline.FirstEpoch) {
		clientEpoch = int32(view.Epoch())
	}
	epoch, end := view.EndOfEpoch(id, timeline.Epoch(clientEpoch))
	p, _ := view.Partition(id)
	return epoch, max(end, p.Low)
}

// DiskBytes returns the size of this node's disk and its free space. Only observers get them.
func (a *Access) DiskBytes() (total, free int64, ok bool) {
	if !a.Subject().Has(policy.Observe).Allow {
		return 0, 0, false
	}
	space := a.caller.Node.Store.Local.Space()
	return int64(space.Total), int64(space.Free), true
}

// The following methods check no right, because every caller may know their results.

// ClusterID names the cluster.
func (a *Access) ClusterID() string { return a.caller.Node.Replica.View().ClusterID() }

// Epoch returns the current epoch of the cluster.
func (a *Access) Epoch() timeline.Epoch { return a.caller.Node.Replica.View().Epoch() }

// Nodes names this node, and the leader if it is known.
func (a *Access) Nodes() (self, leader string) {
	leader, _ = a.caller.Node.Replica.Leader()
	return a.caller.Node.ID, leader
}

// MayHaveLed reports whether this node may have been the leader recently; see leader.Source.MayHaveLed.
func (a *Access) MayHaveLed(within time.Duration) bool {
	return a.caller.Node.Replica.Leadership().MayHaveLed(within)
}

// NodeCount is the number of nodes in the cluster, without standbys.
func (a *Access) NodeCount() (count int) {
	n := a.caller.Node
	for _, node := range append(n.Replica.OtherNodes(), cluster.Node{ID: n.ID}) {
		if !n.Replica.View().IsStandby(node.ID) {
			count++
		}
	}
	return count
}

// LogTimeMs is the log time, in Unix milliseconds.
func (a *Access) LogTimeMs() int64 { return a.caller.Node.Replica.LogTimeMs() }

// Applied is the index of the last entry that this node has applied.
func (a *Access) Applied() uint64 { return a.caller.Node.Replica.View().Applied() }

// KafkaBrokers yields the nodes that serve Kafka clients, by number, and whether this node has lost its link to them.
// It leaves out standbys and revoked nodes, because clients connect to every broker that they are told of.
func (a *Access) KafkaBrokers(yield func(b memberstate.KafkaBroker, lost bool) bool) {
	a.caller.Node.kafkaBrokers(yield)
}

func (n *Node) kafkaBrokers(yield func(b memberstate.KafkaBroker, lost bool) bool) {
	view := n.Replica.View()

	for _, b := range view.KafkaBrokers() {
		if view.IsStandby(b.Node) || n.Replica.IsRevoked(b.Node) {
			continue
		}

		// Clients do not get the address of a lost node, but it still counts as a replica.
		lost := n.Lost(b.Node) || !n.Replica.IsTrusted(b.Node)
		if !yield(b, lost) {
			return
		}
	}
}

// ReadSettings returns how this node takes part in spreading Kafka's consumers.
func (a *Access) ReadSettings() readreplica.Settings { return a.caller.Node.ReadReplicas.Settings() }

// ReadStatus returns the zone of a node, and whether it is ready for Kafka's consumers.
func (a *Access) ReadStatus(node string) readreplica.Status {
	return a.caller.Node.ReadReplicas.Status(node)
}

// CallerOf returns the caller behind an Access, and the right that its request needs. It is meant for package
// kafkasession. Front ends must not call it, which test/architecture enforces.
func CallerOf(a *Access) (*Caller, Right) { return a.caller, a.right }

package protocol

import (
	"cmp"
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/units"
)

// Kinds of messages in this file.
const (
	KindTrafficList Kind = 160 // also sent between nodes; response: KindTraffic
	KindTraffic     Kind = 161
	KindPeerUsage   Kind = 162 // from a node, on a link of purpose request; no answer
)

var quotaKinds = []kindInfo{
	requestOf[TrafficList]("TRAFFIC_LIST"),
	answerOf[Traffic]("TRAFFIC"),
	answerOf[PeerUsage]("PEER_USAGE"),
}

// Names of quotas, as in the policy.
const (
	QuotaPublish = "publish" // bytes per second of one identity, on all nodes together
	QuotaRead    = "read"    // bytes per second of one identity, on each node
	QuotaStorage = "storage" // stored bytes of some topics together
)

// Quota is a limit that the policy sets.
type Quota struct {
	Name  string `json:"name" enum:"publish,read,storage"`
	Bytes uint64 `json:"bytes" doc:"Per second for publish and read. 0 means unlimited."`
	Used  uint64 `json:"used,omitzero" doc:"For storage, the current size of the quota's topics."`
	Rule  string `json:"rule"`
	Line  uint64 `json:"line" doc:"The line in the policy."`
}

// String returns the quota in human-readable form.
func (q Quota) String() string {
	text := fmt.Sprint(q.Name, ": ", units.Bytes(q.Bytes))
	switch {
	case q.Bytes == 0:
		text = q.Name + ": unlimited"
	case q.Name != QuotaStorage:
		text += "/s"
	case q.Used > 0:
		text += fmt.Sprintf(", %v used", units.Bytes(q.Used))
	}

	if q.Rule == "" {
		return text
	}
	return fmt.Sprintf("%s (%s, line %d)", text, q.Rule, q.Line)
}

// TrafficList lists the traffic of identities across all nodes. It requires `observe`.
type TrafficList struct {
	From string `json:"from" max:"2048"` // List the identities after this one.
}

func (*TrafficList) Kind() Kind { return KindTrafficList }

// Traffic is the response to TRAFFIC_LIST.
type Traffic struct {
	Identities []IdentityTraffic `json:"identities"` // At most 250, sorted by identity.
	More       bool              `json:"more"`
	Silent     []string          `json:"silent"` // The nodes that did not respond. Their share is missing.
}

func (*Traffic) Kind() Kind { return KindTraffic }

// IdentityTraffic is an identity's traffic across all nodes and protocols.
type IdentityTraffic struct {
	Identity    string `json:"identity"`
	Connections uint64 `json:"connections"`
	Publish     Flow   `json:"publish" doc:"Published records before compression, including rejected ones."`
	Read        Flow   `json:"read" doc:"Delivered records, as they are sent."`
}

// BusiestFirst orders identities by their current traffic, then by name.
func BusiestFirst(a, b IdentityTraffic) int {
	return cmp.Or(cmp.Compare(b.Publish.BytesPerSecond+b.Read.BytesPerSecond,
		a.Publish.BytesPerSecond+a.Read.BytesPerSecond), cmp.Compare(a.Identity, b.Identity))
}

// Flow is an identity's traffic in one direction.
type Flow struct {
	Bytes          uint64 `json:"bytes" doc:"The total since the nodes started or last evicted the idle identity."`
	BytesPerSecond uint64 `json:"bytes_per_second" doc:"The rate in the last 5 seconds."`
	Quota          uint64 `json:"quota" doc:"Bytes per second, per node for reads. 0 means unlimited."`
	Throttled      bool   `json:"throttled" doc:"The quota throttled the identity in the last 5 seconds."`
}

// PeerUsage tells another node what identities with a publish quota have published since the last such message.
type PeerUsage struct {
	Identities []Usage          `json:"identities"`
	Compacted  []CompactedLimit `json:"compacted,omitempty"` // from the leader, while it has a backlog

	// The report travels here because release 0.2.0 skips an unknown field, but logs each frame of an unknown kind.
	ReadReplica *ReadReplica `json:"read_replica,omitempty"`
}

// ReadReplica is what a node reports about itself, so that the others know where to send Kafka's consumers.
type ReadReplica struct {
	Zone  string `json:"zone"`  // empty if it has none
	Ready bool   `json:"ready"` // Consumers may be sent there.
}

// CompactedLimit is how fast each identity may publish to a topic whose compaction or tiering is behind.
type CompactedLimit struct {
	Topic          string `json:"topic"`
	BytesPerSecond uint64 `json:"bytes_per_second"`
}

func (*PeerUsage) Kind() Kind { return KindPeerUsage }

// Usage is one entry of PeerUsage.
type Usage struct {
	Identity string `json:"identity"`
	Bytes    int64  `json:"bytes"` // negative if waiting publishes were given up
}

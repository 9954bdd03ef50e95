package timeline

import (
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// Point says when a state is: after which entry, at which log time, and in which cluster version and epoch.
type Point struct {
	applied        uint64
	timeMs         int64
	advances       []Advance // the oldest first; never changed in place
	clusterVersion format.ClusterVersion
	epoch          Epoch
}

// Applied is the raft index of the last applied entry.
func (v *Point) Applied() uint64 { return v.applied }

// TimeMs is the log time: the highest time of an entry so far, unix ms.
func (v *Point) TimeMs() int64 { return v.timeMs }

// ClusterVersion decides which formats the cluster writes.
func (v *Point) ClusterVersion() format.ClusterVersion { return v.clusterVersion }

// Has reports whether a rule applies in the cluster's version.
func (v *Point) Has(f feature.Feature) bool { return v.clusterVersion >= format.ClusterVersion(f) }

// Epoch distinguishes a cluster from its ancestors. A recovery, a restore or an Unfence raises it; an election does
// not. Kafka clients get it as the leader epoch of all records (docs/internals/recovery.md).
type Epoch uint32

const (
	// FirstEpoch is not 0, because some Kafka clients send 0 when they mean none.
	FirstEpoch Epoch = 1

	// RecoverEpochMax is the highest epoch that a Recover can ask for. It leaves room for later recoveries within Kafka's
	// 31 bits.
	RecoverEpochMax Epoch = 2_000_000_000
)

// Epoch is the epoch of this cluster.
func (v *Point) Epoch() Epoch { return v.epoch }

// Machine moves a Point.
type Machine struct{ *Point }

// BeginEntry moves to the entry with an index and a time stamp in unix ms. Log time never falls, even if the stamp is
// earlier.
func (m Machine) BeginEntry(index uint64, timeMs int64) {
	m.applied = index
	m.timeMs = max(m.timeMs, timeMs)
}

// SetClusterVersion sets the version. The caller converts the state.
func (m Machine) SetClusterVersion(v format.ClusterVersion) { m.clusterVersion = v }

// SetEpoch sets the epoch.
func (m Machine) SetEpoch(e Epoch) { m.epoch = e }

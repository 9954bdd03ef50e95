package state

import (
	"crypto/sha256"
	"iter"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// Checkpoint is the state as of one entry. It never changes; any goroutine may encode it while Apply continues.
type Checkpoint struct {
	view      *View
	producers producerstate.Checkpoint
}

// Checkpoint captures the state after the last entry. Call it from the goroutine that calls Apply. It walks over the
// producers; their windows are copied only when they change.
func (m *Machine) Checkpoint() *Checkpoint {
	m.producers.ShareWindows()
	return m.capture()
}

// capture returns a checkpoint that shares the live windows, and so is valid only until the next Apply.
func (m *Machine) capture() *Checkpoint {
	return &Checkpoint{view: m.View(), producers: m.producers.Capture()}
}

// Index is the raft index of the last entry in the checkpoint.
func (c *Checkpoint) Index() uint64 { return c.view.Applied() }

// Segment is the number of the segment that is active after the checkpoint.
func (c *Checkpoint) Segment() uint64 { return c.view.Segment() }

// Chunks encodes the checkpoint. All chunks share one buffer, so each is valid only until the next is yielded.
//
// The order of the kinds is part of the format, and must match restorer.chunkSpecs. If the caller stops early, the
// remaining steps still run, but yield nothing.
func (c *Checkpoint) Chunks() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		v := c.view
		w := checkpoint.NewWriter(format.Checkpoint.At(v.ClusterVersion()), yield)

		// The head announces the numbers of items, so that Restore notices missing ones.
		w.Begin(checkpoint.Head)
		w.Put(c.head().item)

		// Every checkpoint has these kinds, even if they are empty.
		v.WritePolicy(w)
		v.WriteTopics(w)
		v.WritePartitions(w)
		v.WriteRevocations(w)
		c.producers.WriteProducers(w)

		// The other kinds are written only if they have content. So a new feature changes no checkpoint until it is used.
		v.writeAncestors(w)
		v.WriteMembers(w)
		v.WriteTickets(w)
		v.WriteGroups(w)
		v.WriteSchedule(w)
		v.WriteCredentials(w)
		v.WriteReadmissions(w)
		checkpoint.AddAll(w, checkpoint.Skipped, slices.Values(v.skipped), func(s Skipped) checkpoint.Item { return s.item })
		v.WriteAdvances(w)

		v.WriteCertificates(w)
		v.WriteLayout(w)
		c.producers.WriteIdempotencyKeys(w)
		v.WriteKafkaAddresses(w)
		v.WriteKafkaLeaders(w)

		v.WriteKafkaGroups(w)
		v.WriteTransactions(w)
		v.WriteErasure(w)

		v.WriteMemories(w)
		v.writeFencing(w)
		if v.WriteTiering(w) {
			v.WriteTiers(w)
		}
		v.WriteAttachments(w)
		v.WriteWriters(w)
		v.WriteImports(w)
		v.WriteStagedPositions(w)

		w.End()
	}
}

// head is the first item of a checkpoint. It has the single numbers of several subjects.
type head struct {
	topicstate.Counters
	applied, segment, revVersion uint64
	timeMs                       int64

	// These say how many items of each kind follow.
	topics, parts, revocations, producers, windows, members uint64

	clusterID      string
	clusterNumber  uint16
	clusterVersion format.ClusterVersion
	epoch          timeline.Epoch
	chain          timeline.Chain
	segmentChains  []timeline.Chain
}

func (c *Checkpoint) head() *head {
	v := c.view
	producers, windows := c.producers.Counts()
	return &head{
		Counters: v.Counters(), applied: v.Applied(), segment: v.Segment(), timeMs: v.TimeMs(),
		topics: uint64(v.TopicCount()), parts: uint64(v.PartitionCount()), revocations: uint64(v.RevocationCount()),
		producers: producers, windows: windows, members: uint64(len(v.Members())),
		clusterID: v.clusterID, clusterNumber: v.clusterNumber, clusterVersion: v.ClusterVersion(), epoch: v.Epoch(),
		chain: v.chain, segmentChains: v.segmentChains, revVersion: v.RevocationVersion(),
	}
}

func (h *head) item(f *codec.Fields) {
	codec.Uint(f, &h.applied)
	codec.UintMax(f, &h.timeMs, field.TimeMsMax)
	codec.Uint(f, &h.Generation)
	codec.UintMax(f, &h.NextPartition, field.IDMax)
	codec.UintMax(f, &h.NextIncarnation, field.IDMax)
	f.Uints(&h.segment, &h.revVersion, &h.topics, &h.parts, &h.revocations, &h.producers, &h.windows)
	codec.UintMax(f, &h.members, memberstate.MembersMax)
	codec.Str(f, &h.clusterID, field.ClusterIDBytesMax)
	codec.UintMax(f, &h.clusterNumber, field.ClusterNumberMax)
	codec.Uint(f, &h.clusterVersion)
	codec.Uint(f, &h.chain)
	codec.UintMax(f, &h.epoch, math.MaxInt32)
	f.Require(h.epoch >= timeline.FirstEpoch, codec.ErrRange)
	codec.UintMax(f, &h.LargestBatch, math.MaxInt32)
	codec.List(f, &h.segmentChains, segmentChainsMax, codec.Uint[timeline.Chain])
}

// Digest is the SHA-256 of the machine's checkpoint. Equal logs give equal digests on every node. It is for tests and
// comparisons. Call it from the goroutine that calls Apply.
func (m *Machine) Digest() [32]byte {
	h := sha256.New()
	for chunk := range m.capture().Chunks() {
		h.Write(chunk)
	}
	return [32]byte(h.Sum(nil))
}

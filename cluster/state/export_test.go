package state

import (
	"iter"
	"reflect"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Recode decodes a command and encodes it again.
func Recode(cmd []byte) ([]byte, error) {
	k, body, err := splitHead(cmd)
	if err != nil {
		return nil, err
	}

	switch k {
	case kindPublish:
		return recode(body, decodePublish, AppendPublish)
	case kindPlainPublish:
		return recode(body, decodePlainPublish, AppendPlainPublish)
	case kindProduce:
		return recode(body, decodeProduce, AppendProduce)
	case kindSchedule:
		return recode(body, decodeSchedule, appendDecodedSchedule)
	case kindUntracedPublish:
		return recode(body, decodeUntracedPublish, AppendPlainPublish)
	case kindUntracedSchedule:
		return recode(body, decodeUntracedSchedule, appendDecodedSchedule)
	case kindCertifiedSchedule:
		return recode(body, decodeCertifiedSchedule, appendDecodedSchedule)
	}

	h, err := handlerOf(k)
	if err != nil {
		return nil, err
	}

	c := h.empty()
	if err := decode(body, k, c); err != nil {
		return nil, err
	}
	return encode(k, c), nil
}

func recode[C any](body []byte, decode func([]byte) (C, error), encode func([]byte, *C) []byte) ([]byte, error) {
	c, err := decode(body)
	if err != nil {
		return nil, err
	}
	return encode(nil, &c), nil
}

func appendDecodedSchedule(dst []byte, s *schedule) []byte {
	return AppendSchedule(dst, &Schedule{DueMs: s.dueMs, DelayMs: uint64(s.delayMs), Publish: s.Publish, Key: s.key,
		Digest: s.digest, UntracedDigest: s.untracedDigest, Credential: s.credential})
}

func decodePublish(body []byte) (Publish, error) {
	var p Publish
	err := p.decode(body)
	return p, err
}

// RecordBytes returns the bytes that a cursor has counted for single records, and the result of a recount.
func RecordBytes(c *Cursor) (kept, anew int) {
	for range c.SettledAbove() {
		anew += rangeBytes
	}
	for _, a := range c.Attempts() {
		anew += a.size()
	}
	for _, p := range c.Parked() {
		anew += p.size()
	}
	return c.recordBytes(), anew + c.PendingReplayCount()*pendingReplay{}.size()
}

// Sparse is an editable map of per-record state.
type Sparse struct {
	s *sparse[Attempt]
	e *edit
}

// With and Without change it. Copy returns an independent copy.
func (s *Sparse) With(at topic.Offset, a Attempt) { s.s = sparseWith(s.s, s.e, at, a) }
func (s *Sparse) Without(from, end topic.Offset)  { s.s = sparseWithout(s.s, s.e, from, end) }
func (s *Sparse) Copy() Sparse                    { return Sparse{s.s, new(edit)} }

// All, Get, Len and Bytes read it.
func (s *Sparse) All() iter.Seq2[topic.Offset, Attempt] { return sparseFrom(s.s, 0) }
func (s *Sparse) Get(at topic.Offset) (Attempt, bool)   { return sparseGet(s.s, at) }
func (s *Sparse) Len() int                              { return s.s.len() }
func (s *Sparse) Bytes() int                            { return s.s.size() }

// Renumber makes the machine one of cluster n. Everything in it then has the ids of another cluster.
func (m *Machine) Renumber(n uint16) {
	m.next.nextPartition = 1
	m.next.nextIncarnation = 1
	m.next.nextGroup = 1
	m.next.setClusterNumber(n)
	m.publishView()
}

// Tried reports whether Try judges a command.
func Tried(cmd []byte) bool { return rowOf(cmd).flags&tried != 0 }

// ForgetChain clears the chain, which covers the bytes of refused commands too.
func (m *Machine) ForgetChain() {
	m.next.chain = 0
	m.View().chain = 0
}

// LimitsWith returns the default limits for a node with this much memory, in cluster version 2.
func LimitsWith(memory uint64) Limits {
	m := New(Limits{})
	m.next.clusterVersion = 2
	m.next.memories = []SetMemory{{Node: "n1", Bytes: memory}}
	m.fitLimits()
	return m.limits
}

// PartitionsWithOriginals returns the partitions in which a group lists dead letters, by the index and by a search.
func PartitionsWithOriginals(v *View, g GroupID) (indexed, searched []topic.PartitionID) {
	for treeKey, c := range btree.Entries(&v.cursors, "") {
		if key := readCursorKey(treeKey); key.group == g && c.deadLetters.len() > 0 {
			searched = append(searched, key.partition)
		}
	}
	return slices.Collect(partitionsOfGroup(&v.originals, g)), searched
}

// Command is what Encode accepts.
type Command = command

// CommandTypes returns the struct type of each command that Encode accepts, by kind.
func CommandTypes() (types []reflect.Type) {
	for _, h := range handlers {
		if h.commandType != nil {
			types = append(types, h.commandType.Elem())
		}
	}
	return types
}

// GroupBytesUsed returns the memory that is charged for the state of all groups.
func GroupBytesUsed(m *Machine) int { return m.usage.groupBytes.all }

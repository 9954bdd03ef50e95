package state

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// SetKafkaLeaders records the facts that decide which broker Kafka's clients see as the leader of each partition. If
// they have changed, the leader epoch rises (docs/internals/kafka.md).
//
// It is refused with StatusLimit if the leader epoch would rise more than once a second, on average since the Epoch
// began. That keeps it behind the clock, from which a recovery takes an epoch above all those of its lost tail.
type SetKafkaLeaders struct {
	Leader  string   // the Raft leader
	Offline []string // the nodes that have a broker number but cannot lead a partition, by that number
}

func (c *SetKafkaLeaders) fields(f *codec.Fields) {
	codec.Str(f, &c.Leader, nodeBytesMax)
	codec.List(f, &c.Offline, membersMax, func(f *codec.Fields, node *string) { codec.Str(f, node, nodeBytesMax) })
}

// KafkaLeaders is the last SetKafkaLeaders of the current Epoch. Leader is empty if there was none. It is read-only.
type KafkaLeaders struct {
	SetKafkaLeaders

	// Stale says that a topic's replicas may have been reassigned since, so the next SetKafkaLeaders raises the epoch.
	Stale bool

	rises   Epoch // how far the leader epoch is above the Epoch
	firstMs int64 // log time of the first rise
}

// KafkaLeaders returns what the current leader epoch stands for.
func (v *memberView) KafkaLeaders() *KafkaLeaders { return &v.kafkaLeaders }

// KafkaLeaderEpoch returns the leader epoch of all partitions. It starts at the Epoch, and never falls.
func (v *View) KafkaLeaderEpoch() Epoch { return v.epoch + v.kafkaLeaders.rises }

// Matches reports whether c would change nothing.
func (k *KafkaLeaders) Matches(c *SetKafkaLeaders) bool {
	return !k.Stale && k.Leader == c.Leader && slices.Equal(k.Offline, c.Offline)
}

func (m *Machine) onSetKafkaLeaders(c *SetKafkaLeaders, _ *Effects) Result {
	v := &m.next
	old := v.kafkaLeaders
	if old.rises == 0 {
		old.firstMs = v.timeMs
	}

	switch {
	case c.Leader == "":
		return Result{Status: StatusInvalid, Text: "the leader has no id"}
	case old.Matches(c):
		return Result{}
	case int64(old.rises) > (v.timeMs-old.firstMs)/1000 || v.KafkaLeaderEpoch() == math.MaxInt32:
		return Result{Status: StatusLimit, Text: "the leader epoch rises at most once a second, up to 2^31-1"}
	}

	v.kafkaLeaders = KafkaLeaders{SetKafkaLeaders: *c, rises: old.rises + 1, firstMs: old.firstMs}
	return Result{}
}

// noteAlteredTopic marks the leaders as stale if the settings that hold a topic's replica assignment have changed.
func (k *KafkaLeaders) noteAlteredTopic(old, altered *Topic) {
	if k.Leader != "" && old.Spec.KafkaConfigs != altered.Spec.KafkaConfigs {
		k.Stale = true
	}
}

func (k *KafkaLeaders) item(f *codec.Fields) {
	k.fields(f)
	f.Bool(&k.Stale)
	codec.UintMax(f, &k.rises, math.MaxInt32)
	codec.UintMax(f, &k.firstMs, timeMsMax)
	f.Require(k.Leader != "" && k.rises > 0, codec.ErrRange)
}

func (v *memberView) writeKafkaLeaders(w *chunkWriter) {
	if leaders := v.kafkaLeaders; leaders.Leader != "" {
		w.begin(chunkKafkaLeaders)
		w.put(leaders.item)
	}
}

func (mm *memberMachine) readKafkaLeaders(_ *restorer, c *codec.Cursor) error {
	read(c, mm.kafkaLeaders.item)
	return nil
}

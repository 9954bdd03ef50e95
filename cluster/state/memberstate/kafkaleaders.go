package memberstate

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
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

func (c *SetKafkaLeaders) Fields(f *codec.Fields) {
	codec.Str(f, &c.Leader, nodeBytesMax)
	codec.List(f, &c.Offline, MembersMax, func(f *codec.Fields, node *string) { codec.Str(f, node, nodeBytesMax) })
}

// KafkaLeaders is the last SetKafkaLeaders of the current Epoch. Leader is empty if there was none. It is read-only.
type KafkaLeaders struct {
	SetKafkaLeaders

	// Stale says that a topic's replicas may have been reassigned since, so the next SetKafkaLeaders raises the epoch.
	Stale bool

	rises   timeline.Epoch // how far the leader epoch is above the Epoch
	firstMs int64          // log time of the first rise
}

// KafkaLeaders returns what the current leader epoch stands for.
func (v *MemberView) KafkaLeaders() *KafkaLeaders { return &v.kafkaLeaders }

// Rises returns how far the leader epoch is above the Epoch.
func (k *KafkaLeaders) Rises() timeline.Epoch { return k.rises }

// Matches reports whether c would change nothing.
func (k *KafkaLeaders) Matches(c *SetKafkaLeaders) bool {
	return !k.Stale && k.Leader == c.Leader && slices.Equal(k.Offline, c.Offline)
}

// SetKafkaLeaders applies the command.
func (m *Machine) SetKafkaLeaders(c *SetKafkaLeaders, _ *apply.Effects) apply.Result {
	old := m.kafkaLeaders
	if old.rises == 0 {
		old.firstMs = m.now.TimeMs()
	}

	switch {
	case c.Leader == "":
		return apply.Result{Status: apply.StatusInvalid, Text: "the leader has no id"}
	case old.Matches(c):
		return apply.Result{}
	case int64(old.rises) > (m.now.TimeMs()-old.firstMs)/1000 || m.now.Epoch()+old.rises == math.MaxInt32:
		return apply.Result{Status: apply.StatusLimit, Text: "the leader epoch rises at most once a second, up to 2^31-1"}
	}

	m.kafkaLeaders = KafkaLeaders{SetKafkaLeaders: *c, rises: old.rises + 1, firstMs: old.firstMs}
	return apply.Result{}
}

// NoteReassignment marks the leaders as stale, because a topic's replica assignment may have changed.
func (m *Machine) NoteReassignment() {
	if m.kafkaLeaders.Leader != "" {
		m.kafkaLeaders.Stale = true
	}
}

// ForgetKafkaLeaders is called when an Epoch begins.
func (m *Machine) ForgetKafkaLeaders() { m.kafkaLeaders = KafkaLeaders{} }

func (k *KafkaLeaders) item(f *codec.Fields) {
	k.Fields(f)
	f.Bool(&k.Stale)
	codec.UintMax(f, &k.rises, math.MaxInt32)
	codec.UintMax(f, &k.firstMs, field.TimeMsMax)
	f.Require(k.Leader != "" && k.rises > 0, codec.ErrRange)
}

// WriteKafkaLeaders writes the chunk of Kafka's leaders, if there are any.
func (v *MemberView) WriteKafkaLeaders(w *checkpoint.Writer) {
	if leaders := v.kafkaLeaders; leaders.Leader != "" {
		w.Begin(checkpoint.KafkaLeaders)
		w.Put(leaders.item)
	}
}

// ReadKafkaLeaders reads the only item of the chunk of Kafka's leaders.
func (r *Reader) ReadKafkaLeaders(c *codec.Cursor) error {
	checkpoint.Read(c, r.kafkaLeaders.item)
	return nil
}

package state_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// fill gives v a plausible value for the current scene. path is the command's name and the fields that lead to v,
// separated by dots.
func (g *generator) fill(v reflect.Value, path string) {
	if value := g.valueOfType(v.Interface()); value != nil {
		v.Set(reflect.ValueOf(value))
		return
	}

	switch v.Kind() {
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				g.fill(value, path+"."+field.Name)
			}
		}
		g.fit(v.Addr().Interface())
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		g.fill(v.Elem(), path)
	case reflect.Slice:
		n := choose(g, 1, 1, 2, 3)
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		for i := range n {
			g.choosePartition()
			g.fill(v.Index(i), path)
		}
	case reflect.Array: // a key or a hash
		v.Index(0).SetUint(g.Uint64N(4))
	case reflect.String:
		v.SetString(g.text(path))
	case reflect.Bool:
		v.SetBool(g.oneIn(3))
	default:
		v.Set(reflect.ValueOf(g.number(path)).Convert(v.Type()))
	}
}

// mutate changes one field somewhere in v, which mostly makes the command stale or invalid.
func (g *generator) mutate(v reflect.Value, path string) {
	switch {
	case !v.CanSet() || v.Type() == reflect.TypeFor[format.ClusterVersion]():
	case v.Kind() == reflect.Struct:
		i := g.IntN(v.NumField())
		g.mutate(v.Field(i), path+"."+v.Type().Field(i).Name)
	case v.Kind() == reflect.Pointer:
		g.mutate(v.Elem(), path)
	case v.Type() == reflect.TypeFor[[]byte]():
		// Arbitrary bytes could name a setting or a format that a later version adds, and then mean something else.
		v.SetLen(v.Len() / 2)
	case v.Kind() == reflect.Slice && v.Len() > 0 && !g.oneIn(4):
		g.mutate(v.Index(g.IntN(v.Len())), path)
	case g.oneIn(3):
		v.SetZero()
	case v.Type() == reflect.TypeFor[time.Duration]():
		v.SetInt(int64(time.Hour))
	case v.CanInt():
		v.SetInt(max(v.Int()+choose[int64](g, -1, 1, 100), 0))
	case v.CanUint() && g.oneIn(2):
		v.SetUint(v.Uint() + 1)
	default:
		g.fill(v, path)
	}
}

// valueOfType returns a value of the type of zero, or nil if the type alone does not say what is plausible.
func (g *generator) valueOfType(zero any) any {
	switch zero.(type) {
	case topic.PartitionID:
		return g.part.ID
	case topic.Offset:
		return g.part.Low + topic.Offset(g.Int64N(int64(g.part.Next-g.part.Low)+1))
	case topic.Incarnation:
		return g.topic.Incarnation
	case topic.GroupID:
		return g.group.ID
	case format.ClusterVersion:
		return format.First + format.ClusterVersion(g.IntN(int(g.version)))
	case time.Duration:
		return time.Second
	case []byte:
		records, _ := blob(1+g.IntN(3), "body")
		return records
	case batch.Info:
		return choose(g, batch.Info{Count: 1}, batch.Info{Count: 1, Flags: batch.HasTTL, MinTTLMs: 60_000},
			batch.Info{Count: 1, Flags: batch.HasEventTime, MaxEventMs: 1_000})
	case protocol.TopicSpec:
		return g.topicSpec()
	case protocol.GroupSpec:
		return g.groupSpec()
	case certstate.Certificate:
		return g.issuedCertificate()
	case txnstate.TransactionRef:
		return txnstate.TransactionRef{ID: g.txnID, By: certstate.Certificate{Principal: g.by, Serial: "0a"},
			ProducerEpoch: g.txn.ProducerEpoch}
	}
	return nil
}

func (g *generator) principal() string {
	return choose(g, "spiffe://x/a", "spiffe://x/a", "spiffe://x/b", "spiffe://x/c")
}

func lastField(path string) string { return path[strings.LastIndex(path, ".")+1:] }

// text returns a plausible value for a string field.
func (g *generator) text(path string) string {
	containsAny := func(words ...string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return strings.Contains(path, word) })
	}

	switch field := lastField(path); field {
	case "By", "Principal", "Publisher", "Admin":
		return g.by
	case "Node":
		return g.node
	case "Lost":
		return fmt.Sprint("n", g.IntN(9))
	case "Reason":
		return choose(g, "", "failed")
	case "Name", "Names", "Topic", "Queue", "Subscribed", "Group", "Denied":
		switch {
		case containsAny("Kafka", "Offsets", "Generation", "Consumers", "Transaction") && field == "Group":
			return string(g.kafkaName)
		case field == "Group" || field == "Denied" || field == "Name" && containsAny("Group"):
			return string(g.groupName)
		}
		return string(g.topicName)
	default:
		return fmt.Sprint(strings.ToLower(field), g.IntN(3))
	}
}

// number returns a plausible value for an integer field.
func (g *generator) number(path string) int64 {
	switch field := lastField(path); {
	case field == "Resets":
		return int64(g.group.Resets)
	case field == "Seen" || field == "At":
		return int64(g.view.Applied())
	case field == "NewProducer":
		return int64(g.unique())
	case field == "Count":
		return choose[int64](g, 1, 1, 1, 2, 3, 200)
	case strings.HasSuffix(field, "Max"):
		return choose[int64](g, 0, 0, 0, 0, 0, 6, 100)
	case slices.Contains([]string{"DelayMs", "TimeoutMs", "TTLMs", "LifetimeMs"}, field):
		return choose[int64](g, 0, 1_000, 60_000)
	case slices.Contains([]string{"ExpiresMs", "LastDayMs", "NextMs", "DueMs", "ToMs"}, field):
		return g.nowMs + choose[int64](g, -5_000, 10_000, 600_000, 3_600_000)
	case strings.HasSuffix(field, "Ms") && !strings.Contains(field, "Timeout"):
		return g.view.TimeMs() - choose[int64](g, 0, 10_000, 600_000)
	}
	return g.Int64N(3)
}

// topicSpec suits the family of the scene's topic.
func (g *generator) topicSpec() protocol.TopicSpec {
	s := protocol.TopicSpec{Partitions: uint32(1 + g.IntN(3)), AppendTime: g.oneIn(5)}
	if g.oneIn(4) {
		s = choose(g, protocol.TopicSpec{MaxAge: time.Hour}, protocol.TopicSpec{MaxBytes: 1 << 20},
			protocol.TopicSpec{MaxRecords: 100})
	}

	if !g.oneIn(5) {
		s.Queue = g.family == "jobs"
		s.Compact = g.family == "keys"
		s.Tiered = g.family == "logs" && g.version > format.First
	}
	s.Protected = g.version > format.First && (g.oneIn(8) || s.Queue && g.oneIn(3))
	return s
}

func (g *generator) groupSpec() protocol.GroupSpec {
	var s protocol.GroupSpec
	if g.oneIn(6) {
		s = fullSpec()
	}

	s.Topics = choose(g, []string{g.family + ".*"}, []string{g.family + ".>"}, []string{string(g.topicName)},
		[]string{g.family + ".a", g.family + ".b"}, []string{"*.a", g.family + ".b"}, []string{"jobs.*", "logs.*"},
		[]string{g.family + ".*", g.family + ".>"})
	if g.oneIn(30) {
		s.Topics = choose(g, []string{">"}, []string{"*.*", "*.>"})
	}
	s.DeadLetter = choose(g, "", "dead.a", "dead.b", "dead.b")
	if g.oneIn(8) {
		s.Ranks = choose(g, s.Topics, []string{string(g.topicName), s.Topics[0]}, []string{">", "jobs.a"})
	}
	if g.oneIn(10) {
		s.Filters = []protocol.HeaderFilter{{Name: "region", Nil: true}}
	}
	return s
}

// issuedCertificate returns one of the certificates in the state, or a new one if there is none.
func (g *generator) issuedCertificate() certstate.Certificate {
	chains := slices.Collect(g.view.RenewalChains(""))
	if g.flooding {
		chains = chains[max(len(chains)-1, 0):]
	}
	if chain := choose(g, chains...); chain != nil {
		return choose(g, chain...).Certificate
	}
	return certificate(g.unique(), 0)
}

package integration

import (
	"fmt"
	"math"
	"reflect"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// commandFrames are frames that become commands, at least one of each kind, in an order in which each takes effect. r
// is connected to a new cluster.
func commandFrames(r *brokertest.Raw) []protocol.Message {
	first := r.Request(&protocol.TopicCreate{Name: "first"}).(*protocol.Topic).Info.Offsets[0].ID // of the cluster
	id := first + 1
	one := batch.AppendRecord(nil, &batch.Record{Key: []byte("k"), Body: []byte("b")})
	spec := protocol.GroupSpec{Topics: []string{"orders"}, AckWait: time.Hour, MaxDeliver: 1 << 20,
		Backoff: []time.Duration{365 * 24 * time.Hour}, DeadLetter: "dead", MaxInFlight: 9_000,
		Filters: []protocol.HeaderFilter{{Name: "a", Value: []byte("b")}}}
	all := spec
	all.Filters, all.DeadLetter = nil, ""
	nack := protocol.Settlement{Op: protocol.SettleNack, ID: id, Count: 1, Attempt: 1, HasDelay: true,
		DelayMs: 3_600_000} // a redelivery of record 1 would make the next settlement stale

	return []protocol.Message{
		&protocol.TopicCreate{Name: "orders", Spec: protocol.TopicSpec{Partitions: 1, MaxAge: 1 << 60,
			MaxBytes: 1 << 40, MaxRecords: 1 << 40}},
		&protocol.Publish{Producer: [16]byte{1}, Batches: []protocol.PublishBatch{{Topic: "orders", Count: 1,
			Records: one}}},
		&protocol.TopicResolve{Names: []string{"orders", "new"}, Create: true},
		&protocol.Publish{Producer: [16]byte{4}, Batches: []protocol.PublishBatch{
			{Topic: "orders", Count: 1, Records: one}, {Topic: "new", Expects: true, Count: 1, Records: one}}},
		&protocol.Publish{Atomic: true, Producer: [16]byte{2},
			Batches: []protocol.PublishBatch{{Topic: "orders", Count: 1, Records: one}}},
		&protocol.PlainPublish{Topic: "first", Key: [16]byte{1}, Batches: []protocol.PlainBatch{{Count: 1, Records: one}}},
		&protocol.Schedule{Topic: "orders", Producer: [16]byte{3}, DelayMs: 1 << 30, Records: one},
		&protocol.TopicAlter{Name: "orders",
			Spec: protocol.TopicSpec{Partitions: 1, MaxAge: 1 << 61}},
		&protocol.GroupCreate{Name: "filtered", Spec: spec, Start: protocol.StartEarliest},
		&protocol.GroupCreate{Name: "billing", Spec: all, Start: protocol.StartEarliest},
		&protocol.Consume{Sub: 1, Group: "billing", Member: [16]byte{1}, Window: 9},
		&protocol.Settle{Sub: 1, Items: []protocol.Settlement{nack}},
		&protocol.Settle{Sub: 1, Items: []protocol.Settlement{{Op: protocol.SettleTerm, ID: id, Offset: 1, Count: 1,
			Attempt: 1, Reason: "bad"}}},
		&protocol.GroupAlter{Name: "filtered", Spec: spec},
		&protocol.GroupPause{Name: "filtered", Paused: true},
		&protocol.DeadSettle{Group: "billing", Op: protocol.DeadReplay,
			Items: []protocol.DeadItem{{ID: id, Offset: 1}}},
		&protocol.DeadSettle{Group: "billing", Op: protocol.DeadPurge, Items: []protocol.DeadItem{{ID: id, Offset: 1}}},
		&protocol.RecordChange{Group: "billing", Op: protocol.RecordSetAside, All: true},
		&protocol.GroupReset{Name: "filtered", Topic: "orders", Start: protocol.StartEarliest},
		&protocol.TokenCreate{Spec: protocol.TokenSpec{Identity: "n9", Broker: true, Hosts: []string{"n9"}}},
		&protocol.Revoke{Entry: protocol.Revocation{
			Identity: "spiffe://test.example/client/x", Reason: "lost"}},
		&protocol.Revoke{Force: true, Entry: protocol.Revocation{Serial: "0a", Issuer: "CN=x",
			Reason: "lost"}},
		&protocol.PolicyApply{Expect: 1, Document: []byte(brokertest.Policy)},
		&protocol.ScheduleCancel{ID: first},
		&protocol.UpgradeFinalize{Version: uint8(format.Latest)},
		&protocol.GroupDelete{Name: "filtered"},
		&protocol.TopicDelete{Name: "elsewhere"},
	}
}

// longestClient is the name of a client whose identity is as long as one may be.
func longestClient() string {
	return strings.Repeat("x", 2_048-len("spiffe://test.example/client/"))
}

// TestCommandsAtTheirLimits: whatever frame is accepted, with each of its fields at its limits, becomes a command that
// can be applied.
func TestCommandsAtTheirLimits(t *testing.T) {
	suite.Need(t, suite.Full)
	n := brokertest.Start(t, brokertest.Options{})
	r := n.Dial(t, longestClient())
	sent, done := 0, 0
	ask := func(what string, m protocol.Message) protocol.Message {
		got, err := r.TryRequest(m)
		sent++
		switch e, refused := got.(*protocol.Error); {
		case err != nil:
			t.Fatalf("%v, %s: the connection ended: %v", m.Kind(), what, err)
		case !refused:
			done++
		case e.Code == protocol.CodeInternal || strings.Contains(e.Text, "malformed"):
			t.Errorf("%v, %s: %v %s", m.Kind(), what, e.Code, e.Text)
		}

		return got
	}

	frames := commandFrames(r)
	for i, m := range frames {
		switch got := ask("as it is", m).(type) {
		case *protocol.Error:
			if i < len(frames)-1 {
				t.Errorf("frame %d, %v: %s", i, m.Kind(), got.Text)
			}
		case *protocol.Settled:
			if len(got.Stale) > 0 {
				t.Errorf("frame %d, %v: it is stale", i, m.Kind())
			}
		case *protocol.OK:
			if m.Kind() == protocol.KindConsume {
				lease(t, r)
			}
		}
		for what, changed := range atLimits(t, m) {
			ask(what, changed)
		}
	}

	if sent < 300 || done < 100 {
		t.Errorf("%d frames were sent, %d took effect", sent, done)
	}
	t.Logf("%d frames, %d took effect", sent, done)
}

// FuzzCommands (P-04): whatever frame the protocol accepts is refused, or becomes a command that can be applied.
func FuzzCommands(f *testing.F) {
	n := brokertest.Start(f, brokertest.Options{})
	r := n.Dial(f, longestClient())
	seeds := commandFrames(r)
	if len(seeds) != 27 {
		f.Fatalf("%d seeds", len(seeds))
	}

	kinds := map[protocol.Kind]bool{}
	for _, m := range seeds {
		kinds[m.Kind()] = true
		f.Add(protocol.AppendFrame(nil, m, 1)[4:])
	}

	cert := n.PKI.Client(longestClient())
	f.Fuzz(func(t *testing.T, body []byte) {
		_, m, err := protocol.Decode(body)
		if err != nil || !kinds[m.Kind()] || forced(m) {
			return
		}

		got, err := r.TryRequest(m)
		if err != nil { // it may have revoked itself, or asked for what ends a connection
			r = n.Connect(t, cert)
			r.Hello()
			return
		}

		if e, ok := got.(*protocol.Error); ok &&
			(e.Code == protocol.CodeInternal || strings.Contains(e.Text, "malformed entry")) {
			t.Errorf("%#v: %v %s", m, e.Code, e.Text)
		}
	})
}

// forced says whether a frame may lock out whoever sends it.
func forced(m protocol.Message) bool {
	switch m := m.(type) {
	case *protocol.Revoke:
		return m.Force
	case *protocol.PolicyApply:
		return true
	}
	return false
}

// atLimits yields copies of a message with one field changed to the least or the most that the protocol accepts.
func atLimits(t *testing.T, m protocol.Message) func(func(string, protocol.Message) bool) {
	return func(yield func(string, protocol.Message) bool) {
		count := 0
		leaves("", reflect.ValueOf(m).Elem(), func(string, reflect.Value) { count++ })
		for leaf := range count {
			for n := 0; ; n++ {
				changed := copyOf(t, m)
				at := 0
				name := ""
				more := false
				leaves("", reflect.ValueOf(changed).Elem(), func(path string, v reflect.Value) {
					if at == leaf {
						name, more = path, limit(changed, v, n)
					}
					at++
				})
				if !more {
					break
				}

				if accepted(changed) && !yield(fmt.Sprintf("%s at limit %d", name, n), changed) {
					return
				}
			}
		}
	}
}

func copyOf(t *testing.T, m protocol.Message) protocol.Message {
	_, same, err := protocol.Decode(protocol.AppendFrame(nil, m, 1)[4:])
	if err != nil {
		t.Fatal(err)
	}
	return same
}

func accepted(m protocol.Message) bool {
	_, _, err := protocol.Decode(protocol.AppendFrame(nil, m, 1)[4:])
	return err == nil
}

// leaves calls visit for each field that is not a struct, and for the first item of each list.
func leaves(path string, v reflect.Value, visit func(string, reflect.Value)) {
	switch v.Kind() {
	case reflect.Struct:
		for i := 0; i < v.NumField() && v.Type() != reflect.TypeFor[time.Time](); i++ { // only the broker sets times
			leaves(path+"."+v.Type().Field(i).Name, v.Field(i), visit)
		}
	case reflect.Array:
	case reflect.Slice:
		if v.Type().Elem().Kind() != reflect.Uint8 {
			visit(path, v)
			if v.Len() > 0 {
				leaves(path+"[0]", v.Index(0), visit)
			}
		}
	default:
		visit(path, v)
	}
}

// limit sets a field of m to its n-th limit, and says whether it has one.
func limit(m protocol.Message, v reflect.Value, n int) bool {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(!v.Bool())
		return n == 0
	case reflect.String:
		text := strings.Repeat("a", longest(70_000,
			func(n int) bool { v.SetString(strings.Repeat("a", n)); return accepted(m) }))
		v.SetString([]string{text, "", strings.Repeat("é", len(text)/2)}[min(n, 2)])
		return n < 3
	case reflect.Slice:
		item := reflect.New(v.Type().Elem()).Elem()
		if v.Len() > 0 {
			item = v.Index(0)
		}

		fill := func(n int) {
			list := reflect.MakeSlice(v.Type(), n, n)
			for i := range n {
				list.Index(i).Set(item)
			}
			v.Set(list)
		}

		fill([]int{longest(12_000, func(n int) bool { fill(n); return accepted(m) }), 0}[min(n, 1)])
		return n < 2
	case reflect.Int64, reflect.Int32:
		values := []int64{math.MaxInt64, 0, -1, math.MinInt64}
		if v.Type() == reflect.TypeFor[time.Duration]() {
			values = append(values, int64(365*24*time.Hour), int64(2*time.Millisecond), int64(time.Millisecond))
		}
		v.SetInt(values[min(n, len(values)-1)])
		return n < len(values)
	}

	values := []uint64{math.MaxUint64, math.MaxInt64, 365 * 24 * 3_600_000, math.MaxUint32, math.MaxUint16, 2, 1, 0}
	v.SetUint(values[min(n, len(values)-1)]) // truncated if too large
	return n < len(values)
}

// longest is the greatest length that fits.
func longest(most int, fits func(int) bool) int {
	return max(sort.Search(most, func(n int) bool { return !fits(n) })-1, 0)
}

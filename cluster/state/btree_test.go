package state_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TestViewsOfManyTopics: while thousands of topics come, get records and go, every view stays as it was.
func TestViewsOfManyTopics(t *testing.T) {
	l, random := newLog(t, apply.Limits{}), rand.New(rand.NewPCG(1, 2))
	ends := map[topic.Name]topic.Offset{}
	views := map[*state.View]map[topic.Name]topic.Offset{}
	for _, deleted := range []int{0, 0, 30, 10, 97, 0, 50, 100, 0} { // percent
		for numbers := range slices.Chunk(random.Perm(2000), 700) {
			var cmds [][]byte
			for _, i := range numbers {
				name := topic.Name(fmt.Sprint("t", i))
				switch known, ok := l.m.View().Topic(name); {
				case random.IntN(100) < deleted:
					cmds = append(cmds, state.Encode(&state.DeleteTopic{Name: name}))
					delete(ends, name)
				case ok:
					cmds = append(cmds, publish(known.Partitions[0], "p", 1, 0, uint64(ends[name]), 1))
					ends[name]++
				default:
					cmds = append(cmds, state.Encode(&state.CreateTopic{Name: name}))
					ends[name] = 0
				}
			}

			l.apply(cmds...)
			views[l.m.View()] = maps.Clone(ends)
		}
	}

	for v, want := range views {
		wantTopics(t, v, want)
	}
}

func wantTopics(t *testing.T, v *state.View, ends map[topic.Name]topic.Offset) {
	t.Helper()
	got := map[topic.Name]topic.Offset{}
	for p := range v.Partitions() {
		if found, _ := v.Partition(p.ID); found == *p {
			got[p.Topic] = p.Next
		}
	}

	byIncarnation := 0
	for id := range topic.Incarnation(10_000) {
		if found := v.TopicByIncarnation(id); found != nil {
			if byName, _ := v.Topic(found.Name); byName != found || found.Incarnation != id {
				t.Errorf("incarnation %d is %+v, but its name is that of %+v", id, found, byName)
			}
			byIncarnation++
		}
	}

	if byIncarnation != len(ends) {
		t.Errorf("%d of %d topics are found by incarnation", byIncarnation, len(ends))
	}

	var names []topic.Name
	for from, more := "", true; more; { // in pages
		more = false
		v.Topics(from, func(known *topicstate.Topic) bool {
			names = append(names, known.Name)
			from = string(known.Name)
			more = true
			return len(names)%50 != 0
		})
	}

	if !maps.Equal(got, ends) || !slices.Equal(names, slices.Sorted(maps.Keys(ends))) ||
		v.TopicCount() != len(ends) || v.PartitionCount() != len(ends) {
		t.Errorf("view %d differs: %d topics, %d partitions, want %d", v.Applied(), len(names), len(got), len(ends))
	}
}

// TestEveryTreeOfAViewIsFrozen: a tree that View.freeze forgets would change under its readers.
func TestEveryTreeOfAViewIsFrozen(t *testing.T) {
	l, trees := newLog(t, apply.Limits{}), 0
	l.create("t", 1)

	var visit func(name string, value reflect.Value)
	visit = func(name string, value reflect.Value) {
		switch {
		case strings.HasPrefix(value.Type().Name(), "Tree["):
			trees++
			if value.FieldByName("generation").IsZero() {
				t.Errorf("View.freeze leaves out %s", name)
			}
		case value.Kind() == reflect.Struct:
			for field, inner := range value.Fields() {
				visit(name+"."+field.Name, inner)
			}
		}
	}
	visit("View", reflect.ValueOf(l.m.View()).Elem())

	if trees == 0 {
		t.Error("found no tree in a view")
	}
}

// TestPreviewsDoNotChangeEachOther: a preview of a preview leaves the first as it was.
func TestPreviewsDoNotChangeEachOther(t *testing.T) {
	views := []*state.View{state.New(apply.Limits{}).View()}
	for i := range 3 {
		revoke := &certstate.Revoke{Entry: certstate.Revocation{Kind: protocol.RevokeIdentity, Value: fmt.Sprint("id", i)}}
		entry := state.AppendCommand(state.AppendEntryHeader(nil, 1), state.Encode(revoke))
		views = append(views, views[i].PreviewRevocations(apply.Limits{}, entry))
	}
	for want, v := range views {
		if got := v.Revocations(); len(got) != want {
			t.Errorf("preview %d has the revocations %v", want, got)
		}
	}
}

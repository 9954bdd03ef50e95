package integration

import (
	"crypto/rand"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestAnswersRevealNoForeignNames: a client with every right on its own names and none on others sends each kind of the
// table with a foreign name in each field that can have one. Whether that name exists or not, the answer is the same,
// at the leader and at another node. Two worlds of equal names, "here" and "gone", differ in the foreign topics and
// groups alone. New kinds and fields are covered automatically.
//
// Catalogue: A-10.
func TestAnswersRevealNoForeignNames(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second) // the nodes tell the leader what they know
		ids := leaderFirst(s)
		s.Nodes[ids[0]].SetPolicy(t, ownPolicy)
		admin := s.Nodes[ids[0]].Dial(t, "admin")
		must := func(m protocol.Message) {
			t.Helper()
			if answer := admin.Request(m); brokertest.Code(answer) != 0 {
				t.Fatalf("%v: %v", m.Kind(), answer)
			}
		}

		must(&protocol.TopicCreate{Name: "other.here", Spec: protocol.TopicSpec{Partitions: 3}})
		must(brokertest.PublishOf("other.here", 0, "secret"))
		must(groupOn("other.here", "other.here"))
		must(&protocol.TopicCreate{Name: "other.gone"}) // only until the groups exist
		for _, at := range ids[:2] {
			for _, world := range []string{"here", "gone"} {
				own := "own." + at + "." + world
				must(&protocol.TopicCreate{Name: own})
				must(groupOn(own, own, "other."+world))
			}
		}

		must(&protocol.TopicDelete{Name: "other.gone"})
		time.Sleep(time.Second)
		for _, at := range ids[:2] {
			kinds := slices.Sorted(maps.Keys(requestKinds()))
			for _, k := range kinds {
				if k == protocol.KindSnapshotOpen || k == protocol.KindPolicyApply { // admin only, and without names
					continue
				}
				compare(t, s.Nodes[at], k, "own."+at+".")
			}
		}
	})
}

func groupOn(name string, topics ...string) *protocol.GroupCreate {
	return &protocol.GroupCreate{Name: name, Spec: protocol.GroupSpec{Topics: topics}, Start: protocol.StartEarliest}
}

// ownPolicy gives "client" everything below own.
const ownPolicy = `
bindings:
  - identity: "spiffe://test.example/client/admin"
    allow:
      - {verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin]}
  - identity: "spiffe://test.example/client/client"
    allow:
      - {verbs: [publish, subscribe, consume, manage, import], topics: ["own.>"], groups: ["own.>"]}
auto_create:
  - {topics: ">"}
`

// compare sends the variants of a request in both worlds.
func compare(t *testing.T, n *brokertest.Node, k protocol.Kind, own string) {
	t.Helper()
	here, gone := variants(requestOf(t, k, own+"here"), "other.here"),
		variants(requestOf(t, k, own+"gone"), "other.gone")
	if k == protocol.KindSubscribe { // as if it had been read elsewhere
		other, _ := n.Replica.View().Topic("other.here")
		cursor := protocol.Cursor{Incarnation: uint64(other.Incarnation), Offset: 1_000}
		for world, list := range map[string]*[]protocol.Message{"here": &here, "gone": &gone} {
			cursor.Topic = "other." + world
			m := &protocol.Subscribe{Sub: 1, Patterns: []string{own + world}, Cursors: []protocol.Cursor{cursor}}
			*list = append(*list, m)
		}
	}

	for i := range here {
		a, b := responsesTo(t, n, here[i]), responsesTo(t, n, gone[i])
		if a != b {
			t.Errorf("%v: what a client hears depends on names that it has no right to\n%+v\n"+
				"answer if it exists: %s\nif not:              %s", k, here[i], a, b)
		}
	}
}

// variants returns a request unchanged, and with a foreign name in each of its string fields.
func variants(m protocol.Message, name string) []protocol.Message {
	list := []protocol.Message{m}
	for i := 0; ; i++ {
		next := protocol.New(m.Kind())
		reflect.ValueOf(next).Elem().Set(reflect.ValueOf(m).Elem())
		left := i
		if !setStringField(reflect.ValueOf(next).Elem(), name, &left) {
			return list
		}
		list = append(list, next)
	}
}

// setStringField puts a name into the string field with the given number. It copies lists, which are shared with the
// previous request.
func setStringField(v reflect.Value, name string, left *int) bool {
	switch v.Kind() {
	case reflect.String:
		*left--
		if *left < 0 {
			v.SetString(name)
		}
		return *left < 0
	case reflect.Struct:
		for _, field := range v.Fields() {
			if setStringField(field, name, left) {
				return true
			}
		}
	case reflect.Slice:
		if kind := v.Type().Elem().Kind(); kind != reflect.String && kind != reflect.Struct {
			return false
		}

		one := reflect.MakeSlice(v.Type(), 1, 1)
		if v.Len() > 0 {
			one.Index(0).Set(v.Index(0))
		}
		if setStringField(one.Index(0), name, left) {
			v.Set(one)
			return true
		}
	}
	return false
}

func uuid() []byte { return []byte(rand.Text()[:16]) }

// changing matches the parts of answers that differ between any two requests.
var changing = regexp.MustCompile(
	`(Applied|\w+Ms|Incarnation|ID|Token|Resets|Free|Bytes|Count|SPKI|Serial|RemoteAddr|Value):\S+|` +
		`Confirm:\S+|[\d-]{10} [\d:.]{8,} [+-]\d{4} \w+`) // a time

// responsesTo returns all that a new connection receives for a request, without the parts that vary between identical
// requests.
func responsesTo(t *testing.T, n *brokertest.Node, m protocol.Message) string {
	t.Helper()
	c := n.Dial(t, "client")
	defer c.Close()

	if p := reflect.ValueOf(m).Elem().FieldByName("Producer"); p.IsValid() { // else it would be the one before
		reflect.Copy(p, reflect.ValueOf(uuid()))
	}

	c.Send(m)
	time.Sleep(time.Second)
	c.Send(&protocol.Ping{})
	var words []string
	for {
		got, err := c.ReadFrame()
		if err != nil {
			return strings.Join(append(words, "end"), "; ")
		}
		if got.Kind() == protocol.KindPong {
			return strings.Join(words, "; ")
		}

		var lag *protocol.GroupLag
		if g, ok := got.(*protocol.ConsumerGroup); ok {
			lag, g.Info.Lag = g.Info.Lag, nil // nested, it would be printed as an address
		}

		text := fmt.Sprintf("%v%+v %+v", got.Kind(), got, lag)
		words = append(words, changing.ReplaceAllString(strings.NewReplacer("here", "X", "gone", "X").Replace(text),
			"$1"))
	}
}

// The age of a group's oldest record never comes from a topic that the caller may not see.
func TestOldestOfHiddenTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		admin := n.Dial(t, "admin")
		admin.Publish("hidden", 0, "x")
		time.Sleep(time.Second)
		admin.Publish("visible", 0, "x")
		admin.Request(&protocol.GroupCreate{Name: "g", Start: protocol.StartEarliest,
			Spec: protocol.GroupSpec{Topics: []string{">"}}})
		n.SetPolicy(t, brokertest.PolicyFor("member", "consume", "visible], groups: [g"))
		positions := func(r *brokertest.Raw) []protocol.GroupPosition {
			return r.Request(&protocol.GroupGet{Name: "g"}).(*protocol.ConsumerGroup).Info.Positions
		}
		all, own := positions(admin), positions(n.Dial(t, "member"))
		if len(own) != 1 || !own[0].Oldest.Equal(all[1].Oldest) || !own[0].Oldest.After(all[0].Oldest) {
			t.Errorf("the member sees %+v of %+v", own, all)
		}
	})
}

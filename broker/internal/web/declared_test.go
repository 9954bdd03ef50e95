package web_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
)

// wantDifference expects ErrExists with a text, or success if the text is empty.
func wantDifference(t *testing.T, name string, err error, text string) {
	t.Helper()
	if text == "" && err != nil {
		t.Errorf("%s: got %v, want success", name, err)
	}
	if text != "" && (!errors.Is(err, client.ErrExists) || !strings.Contains(err.Error(), text)) {
		t.Errorf("%s: got %v, want ErrExists with %q", name, err, text)
	}
}

func TestAnExistingTopicMustBeOfTheDeclaredKind(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.Topic("orders.jobs", client.TopicSpec{Queue: true})

		for name, c := range map[string]struct {
			topic string
			spec  client.TopicSpec
			want  string
		}{
			"a queue":          {"orders.eu", client.TopicSpec{Queue: true}, "queue=false"},
			"compacted":        {"orders.eu", client.TopicSpec{Compact: true}, "compact=false"},
			"tunable settings": {"orders.jobs", client.TopicSpec{Queue: true, Partitions: 3, MaxAge: time.Hour}, ""},
			"nothing declared": {"orders.jobs", client.TopicSpec{}, ""},
		} {
			_, _, err := s.Ops.Topics().CreateIfMissing(s.t.Context(), c.topic, c.spec)
			wantDifference(s.t, name, err, c.want)
		}

		ops := s.Client("ops")
		ops.Do("PUT", "/v1/topics/orders.eu?if_not_exists", `{"queue":true}`).Want(409, "queue=false")
		ops.Do("PUT", "/v1/topics/orders.jobs?if_not_exists", `{"queue":false}`).Want(409, "queue=true")
		ops.Do("PUT", "/v1/topics/orders.jobs?if_not_exists", `{"compact":false,"max_age":"1h"}`).Want(200, `"queue":true`)
	})
}

func TestAnExistingGroupMustMatchItsDeclaration(t *testing.T) {
	withTroubleSite(t, brokertest.Options{}, client.TopicSpec{}, func(s *troubleSite) {
		s.Topic("orders.us", client.TopicSpec{})
		eu := []string{"orders.eu"}
		paid := client.HeaderFilter{Name: "state", Value: []byte("paid")}
		large := client.HeaderFilter{Name: "size", Value: []byte("large")}

		wide := client.GroupSpec{Topics: []string{"orders.*"}, Order: client.OrderKey,
			Filters: []client.HeaderFilter{paid, large}}
		_, err := s.Ops.Groups().Create(s.t.Context(), "wide", wide, client.Earliest())
		clienttest.Check(s.t, err)

		for name, c := range map[string]struct {
			group string
			spec  client.GroupSpec
			want  string
		}{
			"a missing topic":  {"billing", client.GroupSpec{Topics: []string{"orders.eu", "orders.us"}}, "orders.us"},
			"a wider pattern":  {"wide", client.GroupSpec{Topics: []string{"orders.>"}}, "orders.>"},
			"order by key":     {"billing", client.GroupSpec{Topics: eu, Order: client.OrderKey}, "order"},
			"no order":         {"wide", client.GroupSpec{Topics: eu, Order: protocol.OrderNone}, "order"},
			"a filter":         {"billing", client.GroupSpec{Topics: eu, Filters: wide.Filters}, "filter"},
			"fewer filters":    {"wide", client.GroupSpec{Topics: eu, Filters: []client.HeaderFilter{paid}}, "filter"},
			"the same filters": {"wide", client.GroupSpec{Topics: eu, Filters: wide.Filters}, ""},
			"tunable settings": {"wide", client.GroupSpec{Topics: eu, MaxDeliver: 3, AckWait: time.Hour}, ""},
		} {
			_, _, err := s.Ops.Groups().CreateIfMissing(s.t.Context(), c.group, c.spec, client.Earliest())
			wantDifference(s.t, name, err, c.want)
		}
	})
}

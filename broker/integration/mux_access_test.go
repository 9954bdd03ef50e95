package integration

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

var nodeParts = []string{"cluster.Replica", "storage.Log", "state.View", "authz.Authority", "policy.Policy"}

// TestAccessLeadsNowhere: no field or result that a front end can reach from its session is a part of the node.
func TestAccessLeadsNowhere(t *testing.T) {
	if path := wayBack(reflect.TypeFor[*mux.Session](), map[reflect.Type]bool{}); path != "" {
		t.Errorf("front ends reach mux.Session%s", path)
	}
	if wayBack(reflect.TypeFor[*broker.Session](), map[reflect.Type]bool{}) == "" {
		t.Error("the search does not find the node behind a whole caller")
	}
}

// wayBack follows exported fields and the results of methods until it finds a type that front ends must not use.
func wayBack(t reflect.Type, seen map[reflect.Type]bool) string {
	if seen[t] {
		return ""
	}

	seen[t] = true
	if slices.Contains(nodeParts, t.String()) {
		return ", a " + t.String()
	}

	next := map[string]reflect.Type{}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		next[""] = t.Elem()
	case reflect.Func:
		for i := range t.NumOut() {
			next[fmt.Sprintf("()[%d]", i)] = t.Out(i)
		}
	case reflect.Struct:
		for _, f := range reflect.VisibleFields(t) {
			if f.IsExported() {
				next["."+f.Name] = f.Type
			}
		}
	}

	for m := range t.Methods() {
		next["."+m.Name] = m.Type
	}

	for step, to := range next {
		if path := wayBack(to, seen); path != "" {
			return step + path
		}
	}
	return ""
}

// TestRecheckJudgesTheOrigin: a dead letter that has waited for a slow client needs the right to both topics.
func TestRecheckJudgesTheOrigin(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("a", "subscribe", "dead, open")})
	a := open(t, n).Caller().For(session.Subscribing)
	for from, want := range map[string]bool{"open": false, "secret": true} {
		b := &batch.Meta{Origin: &batch.Origin{Topic: from}}
		if hidden, fail := a.Recheck("dead", b); hidden != want || fail != nil {
			t.Errorf("from %s: got hidden=%v, %v; want %v", from, hidden, fail, want)
		}
	}

	if _, fail := a.Recheck("secret", &batch.Meta{}); fail == nil {
		t.Error("a topic without the right is not refused")
	}
	if a.For(session.Right{}).Check("open") == nil {
		t.Error("a check passes although the row of the request has no right")
	}
}

func TestALargeRequestWithoutAnyRightIsDeniedAndNotTimedOut(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("other", "subscribe", "open")})

	if _, err := open(t, n).Reserve(t.Context(), 8<<20); !errors.Is(err, session.ErrLargeWithoutRight) {
		t.Errorf("got %v, want a denial", err)
	}
}

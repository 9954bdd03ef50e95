package admin

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// TestGroupSettingsAreComplete: the API has every setting of protocol.GroupSpec under its key, and can change what
// the protocol can change.
func TestGroupSettingsAreComplete(t *testing.T) {
	want := protocol.GroupSpec{Topics: []string{"a.>"}, AckWait: time.Minute, MaxDeliver: 3,
		Backoff: []time.Duration{time.Second}, MaxInFlight: 9, Order: protocol.OrderKey, DeadLetter: "dead",
		Filters: []protocol.HeaderFilter{{Name: "kind", Value: []byte("paid")}}}
	text, _ := json.Marshal(groupSettingsOf(&want))
	var byKey map[string]json.RawMessage
	var settings groupSettings
	if json.Unmarshal(text, &byKey) != nil || json.Unmarshal(text, &settings) != nil {
		t.Fatalf("cannot read %s", text)
	}
	if got, err := settings.spec(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%s is read as %+v: %v", text, got, err)
	}
	for _, s := range want.Settings() {
		if byKey[s.JSON] == nil || reflect.ValueOf(s.Field).Elem().IsZero() {
			t.Fatalf("%s is missing in the API or in this test: %s", s.JSON, text)
		}
		var change groupChange
		err := json.Unmarshal([]byte(`{"`+s.JSON+`":`+string(byKey[s.JSON])+`}`), &change)
		if _, mask := change.changes(); err != nil || mask != s.Alter {
			t.Errorf("%s changes the bits %#x, want %#x: %v", s.JSON, mask, s.Alter, err)
		}
	}
}

package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// TestSettingOfTheNextClusterVersion: until an upgrade is finalized, a new setting cannot be used, neither directly nor
// through the policy. A tool may still send back its zero value.
func TestSettingOfTheNextClusterVersion(t *testing.T) {
	added, err := setting.Topic.Find(new(protocol.TopicSpec), "max_age")
	if err != nil {
		t.Fatal(err)
	}

	since := added.Since
	added.Since = format.Latest + 1
	t.Cleanup(func() { added.Since = since })

	c := brokertest.Start(t, brokertest.Options{}).Dial(t, "admin")
	c.Request(&protocol.TopicCreate{Name: "a"})
	current := c.Request(&protocol.PolicyGet{}).(*protocol.Policy)
	before, _, _ := strings.Cut(current.Document, "auto_create:")
	for _, tt := range []struct {
		m    protocol.Message
		want protocol.Code
	}{
		{&protocol.TopicAlter{Name: "a", Spec: protocol.TopicSpec{MaxBytes: 9}, Reset: []string{"max_age"}}, 0},
		{&protocol.TopicAlter{Name: "a", Spec: protocol.TopicSpec{MaxAge: time.Hour}}, protocol.CodeUnsupported},
		{&protocol.TopicCreate{Name: "b", Spec: protocol.TopicSpec{MaxAge: time.Hour}}, protocol.CodeUnsupported},
		{&protocol.PolicyApply{Expect: current.Version, Document: []byte(before + "auto_create: [{topics: c, max_age: 1h}]")},
			protocol.CodePolicyInvalid},
		{&protocol.PolicyApply{Expect: current.Version, Document: []byte(before + "auto_create: [{topics: c}]")}, 0},
	} {
		if answer := c.Request(tt.m); brokertest.Code(answer) != tt.want {
			t.Errorf("%+v: got %+v, want code %v", tt.m, answer, tt.want)
		}
	}
}

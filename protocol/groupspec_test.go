package protocol_test

import (
	"reflect"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// A new field of GroupSpec must be described, stored, compared and, if it can change, merged.
func TestGroupSettingsAreComplete(t *testing.T) {
	full := sample(protocol.KindGroupCreate).(*protocol.GroupCreate).Spec
	full.Topics, full.Order = []string{"a.>"}, protocol.OrderKey
	fields, settings := reflect.ValueOf(&full).Elem(), full.Settings()
	if len(settings) != fields.NumField() {
		t.Fatalf("%d settings describe %d fields", len(settings), fields.NumField())
	}
	var mask uint8
	for i, s := range settings {
		var only, stored, merged protocol.GroupSpec
		reflect.ValueOf(&only).Elem().Field(i).Set(fields.Field(i))
		c := codec.NewCursor(codec.AppendFields(nil, only.StoredFields))
		codec.ReadFields(&c, stored.StoredFields)
		if s.Field != fields.Field(i).Addr().Interface() || !reflect.DeepEqual(stored, only) {
			t.Errorf("%s: describes another field, or %+v is stored as %+v", s.Flag, only, stored)
		}
		if merged.Merge(&full, s.Alter); merged.Same(&only) != (s.Alter != 0) {
			t.Errorf("%s: merging gives %+v", s.Flag, merged)
		}
		mask |= s.Alter
	}
	if mask != protocol.AlterGroupAll {
		t.Errorf("the settings have the bits %#x, AlterGroupAll is %#x", mask, protocol.AlterGroupAll)
	}
}

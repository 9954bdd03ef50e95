package broker

import (
	"reflect"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// The session finds these methods by type assertions, so the compiler does not notice a missing one.
func TestRequestsHaveTheirMethods(t *testing.T) {
	for kind, r := range requests {
		m := protocol.New(kind)
		after := reflect.ValueOf(m).Elem().FieldByName("After")
		if after.IsValid() && kind != protocol.KindStorageStatus { // its After is where a page begins
			after.SetUint(7)
			if read, ok := m.(protocol.ReadRequest); !ok || read.AfterIndex() != 7 {
				t.Errorf("%T needs a method AfterIndex that returns After", m)
			}
		}

		changes := slices.Contains([]policy.Verb{policy.Manage, policy.Admin, policy.Backup}, r.right.Verb)
		audited := r.logged == always || r.logged != never && changes
		if _, ok := m.(protocol.ChangeRequest); audited && !ok {
			t.Errorf("%T needs a method AuditDetail", m)
		}
	}
}

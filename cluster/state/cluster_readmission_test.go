package state_test

import (
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
)

func TestReadmissionsAreBoundedAndExpire(t *testing.T) {
	m := state.New(apply.Limits{})
	readmit := func(nowMs int64, count int) []policystate.Readmission {
		t.Helper()
		version := m.View().Policy().Version
		cmd := &policystate.SetReadmittingPolicy{Expect: version}
		for i := range count {
			cmd.Readmissions = append(cmd.Readmissions, policystate.Readmission{Key: fmt.Sprint(version, "-", i)})
		}

		entry := state.AppendCommand(state.AppendEntryHeader(nil, nowMs), state.Encode(cmd))
		if err := m.Apply(version+1, entry, &apply.Effects{}); err != nil {
			t.Fatal(err)
		}
		return m.View().Readmissions()
	}

	readmit(dayMs, 1)
	if got := readmit(8*dayMs, 1); len(got) != 2 {
		t.Errorf("while a certificate can still be valid: got %v, want both", got)
	}
	if got := readmit(10*dayMs, 1); len(got) != 2 || got[0].Version != 2 {
		t.Errorf("after nine days: got %v, want versions 2 and 3", got)
	}
	if got := readmit(10*dayMs, 50_000); len(got) != 1 || got[0].Key != "" || got[0].Version != 4 {
		t.Errorf("beyond the limit: got %d entries, want one for all certificates before version 4", len(got))
	}
}

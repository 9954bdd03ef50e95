package cluster_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// highestVersion is the highest version of a command in a node's raft log.
func (m *member) highestVersion(t *testing.T) (highest uint8) {
	t.Helper()
	s := m.Replica.Store()
	first, err := s.FirstIndex()
	if err != nil {
		t.Fatal(err)
	}

	last, err := s.LastIndex()
	if err != nil {
		t.Fatal(err)
	}

	for i := first; i <= last; i++ {
		var l raft.Log
		if err := s.GetLog(i, &l); err != nil {
			t.Fatal(err)
		}
		if l.Type != raft.LogCommand {
			continue
		}

		for rest := l.Data[state.EntryHeaderBytes:]; len(rest) > 0; {
			n := binary.BigEndian.Uint32(rest)
			cmd := rest[state.CommandOverheadBytes:][:n]
			highest = max(highest, cmd[0])
			rest = rest[state.CommandOverheadBytes+n:]
		}
	}

	return highest
}

// TestMixedClusterLogsNoNewCommand: before an upgrade is finalized, no command of the new version reaches a log,
// through whatever node it comes; everything else continues. It is not finalized while a member is old or silent.
// TestRollingUpgradeLosesNothing goes on from there, with a program that has a new version.
//
// Catalogue: U-04.
func TestMixedClusterLogsNoNewCommand(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		upgraded := func(p *cluster.PeerOptions) { p.SetVersionMax(format.Latest + 1) }
		f.start("n1", upgraded)
		f.start("n2", upgraded)
		f.start("n3")
		n := f.ready(f.ids...)
		p := createTopic(t, n.Replica, "orders")
		cmd := state.Encode(&memberstate.SetEncryptionKey{Node: "n1", Key: memberstate.EncryptionKey{1}})
		cmd[0] = format.Command.Newest() + 1
		refused := func(why string, ids ...string) {
			t.Helper()
			time.Sleep(10 * time.Second)
			f.ready(ids...)
			for _, id := range ids {
				g := f.nodes[id].Replica
				_, err := g.ChangeMembers(t.Context(), propose.AuthVersion{},
					&protocol.MemberChange{Action: protocol.ActionFinalize, Version: uint8(format.Latest + 1)})
				if e, ok := errors.AsType[*cluster.ChangeError](err); !ok || !strings.HasSuffix(e.Text, why) {
					t.Errorf("finalize through %s: %v, want %q", id, err, why)
				}
				_, _, err = g.SubmitAndWait(t.Context(), propose.AuthVersion{}, cmd)
				if o, ok := errors.AsType[*propose.OutcomeError](err); !ok || o.Outcome != propose.Rejected ||
					!strings.Contains(err.Error(), "run: waxwing cluster finalize-upgrade ") {
					t.Errorf("a new command through %s: %v", id, err)
				}
			}
		}
		n.fill(t, p, 0, 20)
		refused(fmt.Sprintf(": node n3 runs a program that knows only version %d, so upgrade it", format.Latest), f.ids...)
		f.stop("n3")
		f.start("n3", upgraded)
		f.ready(f.ids...).fill(t, p, 20, 40)
		f.same()
		f.stop("n3") // perhaps to go back
		refused(": node n3 does not respond, so start or remove it", "n1", "n2")

		f.start("n3")
		f.ready(f.ids...)
		f.same()
		for id, m := range f.nodes {
			m.holds(t, p, 40)
			if got := m.highestVersion(t); got > format.Command.Newest() {
				t.Errorf("%s has a command of version %d in its log", id, got)
			}
		}
	})
}

// A new cluster begins with the highest version that all its nodes support, which must never be version 1.
func TestNodeOfTheFirstVersionFoundsNoCluster(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.start("n1")
		f.start("n2")
		f.start("n3", func(p *cluster.PeerOptions) { p.SetVersionMax(format.First) })
		time.Sleep(time.Minute)

		for id, m := range f.nodes {
			if view := m.Replica.View(); view.ClusterID() != "" {
				t.Fatalf("%s is in a cluster of version %d, want no cluster", id, view.ClusterVersion())
			}
		}

		f.stop("n3")
		f.start("n3")
		if got := f.ready(f.ids...).Replica.View().ClusterVersion(); got != format.Latest {
			t.Errorf("the cluster has version %d, want %d", got, format.Latest)
		}
	})
}

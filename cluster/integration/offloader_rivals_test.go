package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// rivals are two clusters on one bucket. The owner is the original, or its successor after a fence. The rival is a
// clone, a rehearsal or a former owner, and deletes all that it can.
type rivals struct {
	*rand.Rand
	owner     archivetest.TieredSite
	rival     archivetest.TieredSite
	ofClones  []string // the endings of their objects' names
	protected atomic.Pointer[cluster.Replica]
}

func TestTheOwnerOfTheTierNeverLosesAnObject(t *testing.T) {
	suite.Need(t, suite.Full)
	first := suite.Seed(t)

	for seed := first; seed < first+uint64(suite.Pick(0, 1, 30)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &rivals{Rand: rand.New(rand.NewPCG(seed, 0))}
				r.setOwner(archivetest.StartTiered(t, 0))

				episodes := []func(){r.startClone, r.startClone, r.startRehearsal, r.failOver}
				for _, i := range r.Perm(len(episodes)) {
					episodes[i]()
					r.compete()
				}

				r.wantGarbageSwept()
			})
		})
	}
}

func (r *rivals) setOwner(s archivetest.TieredSite) {
	r.owner = s
	r.protected.Store(s.Leader().Replica)
	r.watch(s)
}

// watch fails the test at the moment when a cluster deletes an object that the owner needs.
func (r *rivals) watch(s archivetest.TieredSite) {
	s.Bucket.SetFault(func(_ context.Context, q archivetest.Request) error {
		if q.Is("delete", "tier/") && slices.Contains(s.Needed(r.protected.Load().View()), q.Name) {
			s.T.Errorf("%s is deleted, but the owner needs it", q.Name)
		}
		return q.Do()
	})
}

func (r *rivals) startClone() {
	r.rival = r.owner.Clone(r.IntN(2) == 0)
	r.watch(r.rival)
	for range r.IntN(3) { // The copy gets old.
		r.work(r.owner)
	}

	r.rival.Start("n1")
	r.rival.AwaitCloneConflict()
	r.ofClones = append(r.ofClones, archive.WriterSuffix(r.rival.Writer()))
}

func (r *rivals) startRehearsal() {
	r.owner.AwaitArchived()
	r.owner.Forged = r.ofClones
	r.rival = r.owner.Restore(false)
	r.watch(r.rival)
}

// failOver leaves the old owner running. It is a single node, so the fence never reaches it.
func (r *rivals) failOver() {
	r.startRehearsal()
	old := r.owner
	r.rival.Fence()
	r.setOwner(r.rival)
	r.rival = old
}

// work adds and deletes records.
func (r *rivals) work(s archivetest.TieredSite) {
	s.Write("a", 1+r.IntN(8), 500)
	p := s.Partition("a")
	if r.IntN(2) == 0 {
		s.Purge("a", p.Low+topic.Offset(r.IntN(int(p.Next-p.Low))))
	}

	time.Sleep(time.Duration(r.Int64N(int64(archivetest.Keep / 3))))
}

// compete lets both run for longer than a sweep takes, with a careless operator. Then the rival stops.
func (r *rivals) compete() {
	ctx, rivalID := r.owner.T.Context(), r.rival.ClusterID()
	r.rival.Remove("b")

	for end := time.Now().Add(archivetest.SweptWithin); time.Now().Before(end); time.Sleep(5 * time.Second) {
		// Errors are right here, as long as nothing is lost.
		switch r.IntN(7) {
		case 0:
			r.owner.Restart()
			r.setOwner(r.owner)
		case 1:
			_ = admin.New(r.rival.Connect()).Cluster().ResumeDeletions(ctx)
		case 2:
			_, _ = admin.New(r.rival.Connect()).Cluster().RemoveObjectsOf(ctx, r.owner.ClusterID(), true)
		case 3, 4:
			r.work(r.rival)
		default:
			r.work(r.owner)
		}
	}

	r.rival.Stop("n1")
	if rivalID == r.owner.ClusterID() {
		r.owner.Resume()
	} else {
		r.owner.Check(os.RemoveAll(r.owner.Path(rivalID)))
	}
	r.wantRecords()
}

func (r *rivals) wantRecords() {
	a := r.owner.Partition("a")
	r.owner.WantRecords("a", a.Low, a.Next)
	r.owner.WantRecords("b", 0, 20)
}

// wantGarbageSwept shows that the owner has not just stopped deleting for good.
func (r *rivals) wantGarbageSwept() {
	r.owner.AwaitSwept(r.owner.View().Ancestors()[0].Cluster)
	r.wantRecords()
}

package archiver_test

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

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
)

// rivals are two clusters on one bucket. The owner is the original, or its successor after a fence. The rival is a
// clone, a rehearsal or a former owner, and deletes all that it can.
type rivals struct {
	*rand.Rand
	owner     tiered
	rival     tiered
	ofClones  []string // the endings of their objects' names
	protected atomic.Pointer[cluster.Replica]
}

func TestTheOwnerOfTheTierNeverLosesAnObject(t *testing.T) {
	lane.Slow(t)
	first := lane.Seed(t)

	for seed := first; seed < first+uint64(lane.Pick(0, 1, 30)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &rivals{Rand: rand.New(rand.NewPCG(seed, 0))}
				r.setOwner(startTiered(t, 0))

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

func (r *rivals) setOwner(s tiered) {
	r.owner = s
	r.protected.Store(s.Leader().Replica)
	r.watch(s)
}

// watch fails the test at the moment when a cluster deletes an object that the owner needs.
func (r *rivals) watch(s tiered) {
	s.bucket.set(func(_ context.Context, q request) error {
		if q.is("delete", "tier/") && slices.Contains(s.needed(r.protected.Load().View()), q.name) {
			s.t.Errorf("%s is deleted, but the owner needs it", q.name)
		}
		return q.do()
	})
}

func (r *rivals) startClone() {
	r.rival = r.owner.clone(r.IntN(2) == 0)
	r.watch(r.rival)
	for range r.IntN(3) { // The copy gets old.
		r.work(r.owner)
	}

	r.rival.Start("n1")
	r.rival.awaitDoubt()
	r.ofClones = append(r.ofClones, archive.WriterSuffix(r.rival.writer()))
}

func (r *rivals) startRehearsal() {
	r.owner.awaitArchived()
	r.owner.forged = r.ofClones
	r.rival = r.owner.restore(false)
	r.watch(r.rival)
}

// failOver leaves the old owner running. It is a single node, so the fence never reaches it.
func (r *rivals) failOver() {
	r.startRehearsal()
	old := r.owner
	r.rival.fence()
	r.setOwner(r.rival)
	r.rival = old
}

// work adds and deletes records.
func (r *rivals) work(s tiered) {
	s.write("a", 1+r.IntN(8), 500)
	p := s.partition("a")
	if r.IntN(2) == 0 {
		s.purge("a", p.Low+topic.Offset(r.IntN(int(p.Next-p.Low))))
	}

	time.Sleep(time.Duration(r.Int64N(int64(keep / 3))))
}

// compete lets both run for longer than a sweep takes, with a careless operator. Then the rival stops.
func (r *rivals) compete() {
	ctx, rivalID := r.owner.t.Context(), r.rival.id()
	r.rival.remove("b")

	for end := time.Now().Add(sweptWithin); time.Now().Before(end); time.Sleep(5 * time.Second) {
		// Errors are right here, as long as nothing is lost.
		switch r.IntN(7) {
		case 0:
			r.owner.restart()
			r.setOwner(r.owner)
		case 1:
			_ = r.rival.native().Cluster().ResumeDeletions(ctx)
		case 2:
			_, _ = r.rival.native().Cluster().RemoveObjectsOf(ctx, r.owner.id(), true)
		case 3, 4:
			r.work(r.rival)
		default:
			r.work(r.owner)
		}
	}

	r.rival.Stop("n1")
	if rivalID == r.owner.id() {
		r.owner.resume()
	} else {
		r.owner.check(os.RemoveAll(r.owner.path(rivalID)))
	}
	r.wantRecords()
}

func (r *rivals) wantRecords() {
	a := r.owner.partition("a")
	r.owner.wantRecords("a", a.Low, a.Next)
	r.owner.wantRecords("b", 0, 20)
}

// wantGarbageSwept shows that the owner has not just stopped deleting for good.
func (r *rivals) wantGarbageSwept() {
	r.owner.awaitSwept(r.owner.view().Ancestors()[0].Cluster)
	r.wantRecords()
}

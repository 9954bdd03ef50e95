package groupmodel

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Scheduled and restored records have an origin, as dead letters do, but share their keys with plain records. Random
// rounds seldom make two such records meet in an ordered group, so this test plays these actions directly.
func TestOrderByKeyCoversRecordsWithAnOrigin(t *testing.T) {
	suite.Need(t, suite.Check)
	const seedWithArchive = 2

	for name, action := range map[string]func(*scenario){
		"scheduled": func(s *scenario) { s.schedule(s.slowRecord("a"), time.Millisecond) },
		"restored":  (*scenario).removeAndRestore,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := startWorld(t, seedWithArchive)
				poll.Until(t, "the archive's base", time.Second, time.Hour, func() error {
					return clienttest.ErrOf(w.listArchive(t.Context()))
				})

				s := startOrderedScenario(w)
				w.scenarios = append(w.scenarios, s)
				action(s)
				w.awaitAgreement()
			})
		})
	}
}

// startOrderedScenario starts a topic whose group orders by key, and has more members than one key can keep busy.
func startOrderedScenario(w *world) *scenario {
	d := dice{rand.New(rand.NewPCG(w.seed, 0))}
	s := &scenario{world: w, dice: d, name: "ordered", topic: "jobs.ordered.secret", ackWait: 30 * time.Second}
	g := &group{name: "ordered"}
	g.model = model{ackWait: s.ackWait, backoff: []time.Duration{0}, byKey: true, mayRemove: s.mayRemove}
	s.groups = []*group{g}

	ctx := w.t.Context()
	spec := client.GroupSpec{Topics: []string{s.topic}, AckWait: s.ackWait, Order: client.OrderKey}
	clienttest.Check(w.t, clienttest.ErrOf(w.admin.Topics().Create(ctx, s.topic, s.spec)))
	clienttest.Check(w.t, clienttest.ErrOf(w.admin.Groups().Create(ctx, g.name, spec, client.Earliest())))

	s.startMember(g)
	s.startMember(g)
	return s
}

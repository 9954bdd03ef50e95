package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// storm is members of a group that come and go on changing nodes, and what they saw.
type storm struct {
	*testCluster
	seen    *history.GroupRecorder
	ackWait time.Duration
	done    context.Context // every record is settled
}

// TestGroupLosesNothingWhileMembersChurn: members join, leave, crash and come back too late, on changing nodes, while
// records are published and other nodes lead or are killed. Every record is acknowledged in the end, none is skipped,
// and settling a superseded delivery never counts.
//
// Catalogue: G-01.
func TestGroupLosesNothingWhileMembersChurn(t *testing.T) {
	suite.Need(t, suite.Check)
	for seed := range uint64(suite.Pick(1, 2, 50)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withCluster(t, func(t *testing.T, s *testCluster) { runStorm(s, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func runStorm(c *testCluster, random *rand.Rand) {
	const records, members = 400, 5
	done, finish := context.WithCancel(c.t.Context())
	s := &storm{testCluster: c, seen: history.NewGroupRecorder(), ackWait: 5 * time.Second, done: done}
	admin := s.createClusterGroup(1, client.GroupSpec{Backoff: atOnce, AckWait: s.ackWait})
	var work sync.WaitGroup

	for m := range members {
		r := rand.New(rand.NewPCG(random.Uint64(), 0))
		work.Go(func() {
			for life := 0; done.Err() == nil; life++ {
				s.live(fmt.Sprintf("m%d.%d", m, life), r)
			}
		})
	}

	published := make(chan error, 1)
	work.Go(func() {
		for i := 1; i < records; i++ {
			if _, err := admin.Publish(c.t.Context(), "orders", client.Record{Body: body(i)}); err != nil {
				published <- err
				return
			}
			time.Sleep(50 * time.Millisecond)
		}
		published <- nil
	})

	for range 3 {
		time.Sleep(time.Duration(2+random.IntN(4)) * time.Second)
		s.disruptCluster(random)
	}

	if err := <-published; err != nil {
		c.t.Errorf("publish: %v", err)
	}

	for floor := int64(0); floor < records && !c.t.Failed(); time.Sleep(time.Second) {
		end := s.seen.Begin("", history.Floored)
		info, err := admin.Groups().Get(c.t.Context(), "billing")
		if err != nil {
			c.t.Fatal(err)
		}
		floor = info.Positions[0].AckFloor
		end(history.OK, floor, 0)
	}

	finish()
	work.Wait()
	for _, f := range history.CheckGroup("orders/0", records, s.ackWait, s.seen.Events()) {
		c.t.Error(f)
	}
}

// disruptCluster makes another node lead, or kills one and starts it again.
func (s *storm) disruptCluster(random *rand.Rand) {
	id := s.IDs[random.IntN(len(s.IDs))]
	if random.IntN(2) == 0 {
		s.Leader().Replica.TransferLeadership(s.t.Context())
		return
	}
	s.Kill(id)
	s.cut(brokertest.Address(id))
	time.Sleep(2 * time.Second)
	s.Start(id)
}

// live runs one membership: a client on some node takes some records, handles each in some way, and leaves.
func (s *storm) live(name string, random *rand.Rand) {
	cert := s.PKI.Client("orders")
	o := client.Options{ServerName: "localhost", Dialer: s.Clients.DialContext, CertPEM: cert.CertPEM,
		KeyPEM: cert.KeyPEM, CAPEM: s.PKI.RootsPEM(), StayOnServer: true}
	o.OnEvent = func(e client.Event) {
		if _, lost := e.(*client.DisconnectedEvent); lost {
			s.seen.Note(name, history.Left, 0, 0)
		}
	}

	for _, i := range random.Perm(len(s.IDs)) {
		o.Servers = append(o.Servers, brokertest.Address(s.IDs[i]))
	}

	c, err := client.Dial(s.done, o)
	if err != nil {
		return
	}
	defer c.Close(s.t.Context())
	defer s.seen.Note(name, history.Left, 0, 0)

	k, err := c.OpenConsumer(s.done, "billing", client.ConsumeOptions{Window: 1 + random.IntN(20)})
	if err != nil {
		return
	}

	for range random.IntN(60) {
		end := s.seen.Begin(name, history.Delivered)
		d, err := k.Next(s.done)
		if err != nil {
			return
		}

		end(history.OK, d.Offset, d.Attempt)
		switch random.IntN(12) {
		case 0:
			s.say(name, history.Returned, d, func() error { d.Nack(); return nil })
			continue
		case 1: // it forgets it
			continue
		case 2: // it stalls beyond its lease
			time.Sleep(s.ackWait + time.Duration(random.IntN(2000))*time.Millisecond)
		}

		s.say(name, history.Acked, d, func() error { return d.AckSync(s.t.Context()) })
	}
}

// say records a member's settlement of a delivery, and the answer.
func (s *storm) say(name string, kind history.GroupKind, d *client.Delivery, f func() error) {
	end := s.seen.Begin(name, kind)
	switch err := f(); {
	case errors.Is(err, client.ErrStaleDelivery):
		end(history.Rejected, d.Offset, d.Attempt)
	case err != nil || kind == history.Returned:
		end(history.Unknown, d.Offset, d.Attempt)
	default:
		end(history.OK, d.Offset, d.Attempt)
	}
}

package integration

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"log/slog"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

var (
	standbyRoundTrip = flag.Duration("standby-delay", 80*time.Millisecond, "the round trip to the standby")
	standbyStoredMB  = flag.Int("standby-mb", 500, "megabytes that the standby copies")
)

// twoSites is voters on loopback, and a standby with a round trip to them. All run in this process.
type twoSites struct {
	*brokertest.Cluster
	b       *testing.B
	admin   *client.Client
	standby cluster.Node
	random  []byte // for bodies, so that they are not compressed
}

// startVoters starts the voters, and creates a topic.
func startVoters(b *testing.B, voters int) *twoSites {
	s := &twoSites{b: b, random: make([]byte, 16<<20)}
	rand.Read(s.random)
	far := launch.Delay(*standbyRoundTrip)
	s.Cluster = brokertest.NewCluster(b, brokertest.Options{Nodes: voters + 1, Logger: slog.New(slog.DiscardHandler),
		Change: func(o *node.Options) {
			p, near := o.Peers, o.Peers.Dial
			s.standby = p.Join[voters]
			if o.ID == s.standby.ID {
				p.BootstrapExpect, p.Dial = 0, far.Dial
				return
			}

			standby := s.standby.Address
			p.BootstrapExpect, p.Join = voters, p.Join[:voters]
			p.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				if address == standby {
					return far.Dial(ctx, network, address)
				}
				return near(ctx, network, address)
			}
		}})

	s.Start(s.IDs[:voters]...)
	s.admin = s.Native("admin")
	s.publish(1, 1, 0)
	return s
}

func (s *twoSites) check(err error) {
	s.b.Helper()
	if err != nil {
		s.b.Fatal(err)
	}
}

// publish publishes records at a rate per second, 0 = as fast as possible, and waits for them.
func (s *twoSites) publish(count, bytes, rate int) {
	var last *client.Future
	began := time.Now()
	for i := range count {
		if rate > 0 && i%(rate/1000) == 0 {
			tick.Pause(s.b.Context(), time.Until(began.Add(time.Duration(i)*time.Second/time.Duration(rate))))
		}
		last = s.admin.PublishAsync(s.b.Context(), "orders",
			client.Record{Body: s.random[i*bytes%(len(s.random)-bytes):][:bytes]})
	}

	ack, err := last.Wait(s.b.Context())
	s.check(err)
	if ack.Offset+1 < int64(count) {
		s.b.Fatalf("the last of %d records has offset %d", count, ack.Offset)
	}
}

// join adds the standby, and waits until it has caught up.
func (s *twoSites) join() {
	s.check(clientadmin.New(s.admin).Cluster().JoinStandby(s.b.Context(), s.standby.ID, s.standby.Address))
	s.Start(s.standby.ID)
	s.check(s.catchUp(s.b.Context()))
}

// catchUp waits until the standby has applied what is acknowledged now.
func (s *twoSites) catchUp(ctx context.Context) error {
	return s.Nodes[s.standby.ID].Replica.WaitApplied(ctx, s.AwaitLeader().Replica.View().Applied())
}

// BenchmarkStandbyLag publishes 20,000 records/s of 256 bytes to three voters for 30 s. The lag is the time from an
// acknowledgement until the standby has applied the record.
func BenchmarkStandbyLag(b *testing.B) {
	const rate, count = 20_000, 30 * 20_000
	s := startVoters(b, 3)
	s.join()
	var lags []time.Duration
	stop := tick.Start(b.Context(), func(ctx context.Context) {
		for range tick.Every(ctx, 100*time.Millisecond) {
			began := time.Now()
			if s.catchUp(b.Context()) == nil {
				lags = append(lags, time.Since(began))
			}
		}
	})

	for b.Loop() {
		s.publish(count, 256, rate)
	}

	stop()
	slices.Sort(lags)
	b.ReportMetric(float64(b.N*count)/b.Elapsed().Seconds(), "records/s")
	b.ReportMetric(float64(lags[len(lags)/2].Milliseconds()), "lag-median-ms")
	b.ReportMetric(float64(lags[len(lags)-1].Milliseconds()), "lag-max-ms")
}

// BenchmarkStandbyFailover has an empty standby copy the records of one voter, from the join until it has caught up.
// After 200 MB more, which the recovery may have to replay, the voter ends. The failover lasts from the stop of the
// standby to its first acknowledgement.
func BenchmarkStandbyFailover(b *testing.B) {
	const bytes = 10_000
	for b.Loop() {
		s := startVoters(b, 1)
		s.publish(*standbyStoredMB*1e6/bytes, bytes, 0)
		began := time.Now()
		s.join()
		b.ReportMetric(float64(*standbyStoredMB)/time.Since(began).Seconds(), "copy-MB/s")

		s.publish(200e6/bytes, bytes, 0)
		s.check(s.catchUp(b.Context()))
		s.Kill("n1")
		began = time.Now()
		s.Stop(s.standby.ID)
		survivor, err := recovery.OpenSurvivor(b.Context(), s.NodeOptions(s.standby.ID).DataDir, nil,
			func(storage.SegmentStatus) {})
		s.check(err)
		s.check(errors.Join(survivor.Recover(b.Context(), recovery.RecoverOptions{}), survivor.Close()))
		s.Start(s.standby.ID)
		ack, err := s.Native("admin").Publish(b.Context(), "orders", client.Record{Body: []byte("x")})
		s.check(err)
		if ack.Offset != int64(1+(*standbyStoredMB+200)*1e6/bytes) {
			b.Errorf("the first record after the failover has offset %d", ack.Offset)
		}
		b.ReportMetric(time.Since(began).Seconds(), "failover-s")
	}
}

package integration

import (
	"context"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestNodeAnnouncesTheVotersToClientsThatAsk(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, Policy: fencePolicy,
			Change: brokertest.IgnorePeerPort})
		time.Sleep(5 * time.Second)

		n := c.Followers()[0]
		older := n.Dial(t, "app")
		asking := n.Connect(t, c.PKI.Client("app"))
		asking.Hello(protocol.FeatureMembers)
		wantList := func(want ...string) {
			t.Helper()
			slices.Sort(want)
			got := asking.Receive()
			m, ok := got.(*protocol.Members)
			if !ok || m.Cluster != asking.Welcome.Cluster || !slices.Equal(m.Addresses, want) {
				t.Fatalf("got %+v, want the members %v", got, want)
			}
		}

		third := c.Followers()[1]
		wantList(n.Addr, c.Leader().Addr, third.Addr)

		admin := clientadmin.New(c.Native("admin")).Cluster()
		wantError(t, admin.JoinStandby(t.Context(), third.ID, third.ID+brokertest.PeerPort), nil)
		wantList(n.Addr, c.Leader().Addr)

		older.Send(&protocol.Ping{})
		if got := older.Receive(); got.Kind() != protocol.KindPong {
			t.Errorf("a client that has not asked gets %+v", got)
		}
	})
}

func TestRenewalOutlivesItsOnlyServer(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		time.Sleep(5 * time.Second)
		service := c.enrolled("orders")
		service.MemberCache = new(client.MemberCache)
		_, err := client.CheckCA(t.Context(), service)
		wantError(t, err, nil)

		// n1 falls silent, and n3 does not issue.
		service.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address == "n1:7420" {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return c.network.DialContext(ctx, network, address)
		}

		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		wantError(t, client.Renew(ctx, service), nil)
		wantError(t, c.publish(service), nil)

		service.DisableDiscovery = true
		wantError(t, client.Renew(t.Context(), service), context.DeadlineExceeded)
	})
}

func TestAdminLeavesTheFencedSiteWhenTheNewOneIsBack(t *testing.T) {
	suite.Need(t, suite.Check)
	inTwoSites(t, func(t *testing.T, s *twoSites) {
		admin, err := s.dial("admin", true, "new", "old")
		wantError(t, err, nil)
		_, err = clientadmin.New(admin).Cluster().Fence(t.Context())
		wantError(t, err, nil)
		synctest.Wait()

		s.new.Stop("n1")
		time.Sleep(20 * time.Second)
		if admin.Welcome().ReplacedBy == "" {
			t.Fatal("the admin has not fallen back to the fenced site")
		}

		s.new.Start("n1")
		time.Sleep(5 * time.Second)
		wantError(t, s.publish(admin), nil)
	})
}

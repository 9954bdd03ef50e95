package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// farTrip is the round trip between a far client and the nodes.
const farTrip = 100 * time.Millisecond

// farCluster has the topic "orders" with five partitions, and a client that is far away. It needs a bubble.
type farCluster struct {
	*brokertest.Cluster
	t     *testing.T
	admin *client.Client
	far   client.Options
}

func startFarCluster(t *testing.T, o brokertest.Options) *farCluster {
	o.Memory = true
	c := &farCluster{Cluster: brokertest.StartCluster(t, o), t: t}
	c.Clients.RoundTrip = farTrip
	c.admin = c.Native("admin")
	if _, err := c.admin.Topics().Create(t.Context(), "orders", client.TopicSpec{Partitions: 5}); err != nil {
		t.Fatal(err)
	}

	cert := c.PKI.Client("orders")
	c.far = client.Options{Servers: []string{c.Leader().Addr}, CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM,
		CAPEM: c.PKI.RootsPEM(), ServerName: "localhost",
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			select {
			case <-time.After(farTrip): // TCP's handshake
				return c.Clients.From("far")(ctx, network, addr)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}}
	return c
}

// publishOnce connects, publishes and closes.
func (c *farCluster) publishOnce(name string, r client.Record, opts ...client.PublishOption) (client.Ack, error) {
	once, f, err := client.DialPublish(c.t.Context(), c.far, name, r, opts...)
	if err != nil {
		return client.Ack{}, err
	}
	defer once.Close(c.t.Context())
	return f.Wait(c.t.Context())
}

// wantStored checks the number of records in a topic, once nothing is on its way any more.
func (c *farCluster) wantStored(name string, want int64) {
	c.t.Helper()
	time.Sleep(2 * farTrip)
	info, err := c.admin.Topics().Get(c.t.Context(), name)
	var got int64
	for _, p := range info.Offsets {
		got += p.Next
	}
	if got != want || err != nil {
		c.t.Errorf("%s has %d records, want %d; %v", name, got, want, err)
	}
}

// TestDialPublishTakesThreeRoundTrips: one each for TCP, TLS and the record, and one commit between the nodes.
func TestDialPublishTakesThreeRoundTrips(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const commit = farTrip / 10
		c := startFarCluster(t, brokertest.Options{Nodes: 3, Distance: commit})
		fastest := time.Hour // a commit may have to wait for another that is under way
		publish := func(r client.Record, opts ...client.PublishOption) uint32 {
			t.Helper()
			began := time.Now()
			ack, err := c.publishOnce("orders", r, opts...)
			took := time.Since(began)
			fastest = min(fastest, took)
			if err != nil || took/farTrip != 3 {
				t.Fatalf("it took %v, want three round trips of %v; %v", took, farTrip, err)
			}

			stored, err := c.admin.Topics().Get(t.Context(), "orders")
			if err != nil || stored.Offsets[ack.Partition].Next != ack.Offset+1 {
				t.Fatalf("acknowledged as %+v, but the partitions are %+v; %v", ack, stored.Offsets, err)
			}
			return ack.Partition
		}

		for i := range 5 {
			key := fmt.Append(nil, "key", i)
			if got, want := publish(client.Record{Key: key}), topic.PartitionFor(key, 5); got != want {
				t.Errorf("%s is in partition %d, want %d", key, got, want)
			}
		}

		if got := publish(client.Record{Key: []byte("key")}, client.ToPartition(4)); got != 4 {
			t.Errorf("partition %d, want 4", got)
		}

		first := publish(client.Record{})
		for n := 0; publish(client.Record{}) == first; n++ {
			if n == 30 {
				t.Fatalf("all records without a key go to partition %d", first)
			}
		}

		if rest := fastest - 3*farTrip; rest/commit != 1 {
			t.Errorf("it took %v besides the round trips, want one commit of %v", rest, commit)
		}
	})
}

// TestDialPublishFallsBack: a record that the broker cannot take with HELLO has the outcome that Publish would give it.
func TestDialPublishFallsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startFarCluster(t, brokertest.Options{})
		try := func(want error, name string, r client.Record, opts ...client.PublishOption) {
			t.Helper()
			if _, err := c.publishOnce(name, r, opts...); !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", name, err, want)
			}
		}
		try(nil, "orders", client.Record{Body: make([]byte, 100<<10)})
		try(client.ErrNotFound, "orders", client.Record{}, client.ToPartition(5))
		try(client.ErrNotFound, "orders", client.Record{}, client.ToPartition(protocol.PartitionHashed))
		c.far.DisableAutoCreate = true
		try(client.ErrNotFound, "fresh", client.Record{})
		c.far.DisableAutoCreate = false
		try(nil, "fresh", client.Record{})
		c.wantStored("fresh", 1)

		c.Leader().SetPolicy(t, brokertest.PolicyFor("orders", "publish", "fresh"))
		try(client.ErrDenied, "orders", client.Record{})
		c.wantStored("orders", 1)
		for name, want := range map[string]uint32{"orders": 0, "fresh": 1} {
			raw := c.Leader().Connect(t, c.PKI.Client("orders"))
			m := raw.Request(&protocol.Hello{Versions: []uint64{1}, Topic: name})
			w, ok := m.(*protocol.Welcome)
			if !ok || w.Topic.Partitions != want || (w.Topic.Incarnation > 0) != (want > 0) {
				t.Errorf("HELLO with %s: %+v, want %d partitions", name, m, want)
			}
		}
	})
}

// TestDialPublishOutcomes loses the connection at each step. The record is stored once at most, and a refusal is not
// mistaken for an unknown outcome.
func TestDialPublishOutcomes(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := startFarCluster(t, brokertest.Options{Nodes: 3, Distance: farTrip / 2})
		c.far.Servers = append(c.far.Servers, c.Followers()[0].Addr)
		dial := c.far.Dialer
		for i, step := range []struct {
			cutAfter  time.Duration // TCP's handshake
			unknown   bool
			duplicate bool
		}{
			{farTrip / 4, false, false},    // in TLS: the next server gets the record
			{farTrip * 7 / 4, true, false}, // the broker has the record, and WELCOME is on its way
			{farTrip * 9 / 4, false, true}, // after WELCOME: it is repeated, to the same partition
		} {
			dials := 0
			c.far.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := dial(ctx, network, addr)
				dials++
				if dials == 1 && err == nil {
					time.AfterFunc(step.cutAfter, func() { conn.Close() })
				}
				return conn, err
			}

			ack, err := c.publishOnce("orders", client.Record{})
			_, unknown := errors.AsType[*client.UnknownOutcomeError](err)
			if unknown != step.unknown || unknown != (err != nil) || ack.Duplicate != step.duplicate {
				t.Errorf("cut after %v: %+v, %v", step.cutAfter, ack, err)
			}
			c.wantStored("orders", int64(i+1))
		}

		c.far.Dialer = dial
		node, stranger := c.PKI.Broker("n9"), identitytest.New(t).Client("orders")
		c.far.CertPEM, c.far.KeyPEM = node.CertPEM, node.KeyPEM
		_, refusal := c.publishOnce("orders", client.Record{})
		c.far.CertPEM, c.far.KeyPEM = stranger.CertPEM, stranger.KeyPEM
		_, alert := c.publishOnce("orders", client.Record{})
		_, refused := errors.AsType[*client.RefusedError](refusal)
		_, alerted := errors.AsType[*client.TLSError](alert)
		if _, unknown := errors.AsType[*client.UnknownOutcomeError](errors.Join(refusal, alert)); unknown || !refused ||
			!alerted {
			t.Errorf("a node's certificate: %v; a stranger's: %v", refusal, alert)
		}
		c.wantStored("orders", 3)
	})
}

// TestDialPublishWaitsForItsServer: the server that has the record may take longer than its share of the time.
func TestDialPublishWaitsForItsServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startFarCluster(t, brokertest.Options{})
		c.far.Servers = append(c.far.Servers, "other:1", "other:2")
		time.AfterFunc(farTrip*9/4, func() {
			c.Clients.Hold("n1.client", "far")
			time.AfterFunc(4*time.Second, func() { c.Clients.Release("n1.client", "far") })
		})

		ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
		defer cancel()

		began := time.Now()
		once, _, err := client.DialPublish(ctx, c.far, "orders", client.Record{})
		if err != nil || time.Since(began) < 4*time.Second {
			t.Fatalf("after %v: %v", time.Since(began), err)
		}
		if err := once.Close(ctx); err != nil {
			t.Error(err)
		}
		c.wantStored("orders", 1)
	})
}

// TestFirstRecordIsRoutedByWelcome: the client would repeat the record in the partition that follows from WELCOME, so
// the broker must use that one, even if the topic has changed since.
func TestFirstRecordIsRoutedByWelcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startFarCluster(t, brokertest.Options{})
		raw := c.Leader().Connect(t, c.PKI.Client("orders"))
		raw.Request(&protocol.Hello{Versions: []uint64{1}, Topic: "orders"})
		publish := func(name string, partition uint32) protocol.Code {
			m := brokertest.PublishOf(name, 0, "x")
			m.Batches[0].Incarnation, m.Batches[0].Partition = protocol.IncarnationWelcomed, partition
			return brokertest.Code(raw.Request(m))
		}

		_, alterErr := c.admin.Topics().Alter(t.Context(), "orders", client.TopicSpec{Partitions: 8})
		_, createErr := c.admin.Topics().Create(t.Context(), "other", client.TopicSpec{Partitions: 8})
		if err := errors.Join(alterErr, createErr); err != nil {
			t.Fatal(err)
		}

		got := [...]protocol.Code{publish("orders", protocol.PartitionHashed|7), publish("orders", 7),
			publish("other", 0)}
		if want := [...]protocol.Code{0, protocol.CodeNotFound, protocol.CodeRecreated}; got != want {
			t.Errorf("answers %v, want %v", got, want)
		}
		if info, err := c.admin.Topics().Get(t.Context(), "orders"); err != nil || info.Offsets[7%5].Next != 1 {
			t.Errorf("partitions %+v, %v", info.Offsets, err)
		}
	})
}

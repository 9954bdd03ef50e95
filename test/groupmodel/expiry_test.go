package groupmodel

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const jobTTL = 10 * time.Second

// interruptions are the ways in which a worker can start the first job, outlast its TTL, and leave it unfinished.
var interruptions = map[string]func(*expiringGroup){
	"the handler fails during a stop": func(g *expiringGroup) {
		stop := g.consume(func(ctx context.Context) { <-ctx.Done() })
		time.Sleep(jobTTL)
		stop()
	},
	"the handler ignores a stop": func(g *expiringGroup) {
		stop := g.consume(func(context.Context) { time.Sleep(3 * jobTTL) })
		time.Sleep(jobTTL)
		stop()
	},
	"the client closes just after the start": func(g *expiringGroup) {
		g.consume(func(ctx context.Context) { <-ctx.Done() })
		clienttest.Check(g.t, g.worker.Close(g.t.Context()))
	},
	"the worker releases it": func(g *expiringGroup) {
		consumer, job := g.fetch()
		time.Sleep(jobTTL)
		job.Release()
		clienttest.Check(g.t, consumer.Close())
	},
	"the worker releases it while it is disconnected during an election": func(g *expiringGroup) {
		consumer, job := g.fetch()
		time.Sleep(jobTTL)
		g.link.disconnect(true)
		g.elect()
		job.Release()
		g.link.disconnect(false)
		clienttest.Check(g.t, consumer.Close())
	},
	"the worker releases it over HTTPS": func(g *expiringGroup) {
		leases := g.take()
		time.Sleep(jobTTL)
		clienttest.Check(g.t, g.api.settle(g.t.Context(), leases[0], "release"))
	},
	"the worker crashes while it also holds another job": func(g *expiringGroup) {
		// The crash uses up no attempt, because either job may be the cause.
		_, err := g.admin.Publish(g.t.Context(), "other", client.Record{})
		clienttest.Check(g.t, err)
		consumer, _ := g.fetch()
		_, err = consumer.Next(g.t.Context())
		clienttest.Check(g.t, err)

		time.Sleep(jobTTL)
		g.link.disconnect(true)
		time.Sleep(2 * rejoinTime)
		_, err = g.admin.Topics().Purge(g.t.Context(), "other")
		clienttest.Check(g.t, err)
	},
	"the worker loses its permission": func(g *expiringGroup) {
		g.fetch()
		time.Sleep(jobTTL)
		const adminOnly = `
bindings:
  - identity: spiffe://test.example/client/admin
    allow:
      - {verbs: [publish, consume, manage], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin]}
`
		g.cluster.Leader().SetPolicy(g.t, adminOnly)
	},
}

// TestATTLLimitsOnlyTheWaitForTheFirstStart publishes two jobs with a TTL. A worker starts the first one, which must
// return under the same leader and under the next. The second one waits too long, and must expire.
func TestATTLLimitsOnlyTheWaitForTheFirstStart(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, interrupt := range interruptions {
		for _, order := range []protocol.Order{protocol.OrderNone, client.OrderKey} {
			t.Run(fmt.Sprintf("%s, order %s", name, order), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					g := startExpiringGroup(t, order)
					g.publish()
					interrupt(g)
					time.Sleep(2 * rejoinTime)

					g.publish()
					time.Sleep(jobTTL)
					if order == client.OrderKey { // The new leader reads the records, and skips the expired ones itself.
						g.elect()
					}
					g.wantOnlyTheFirstJob()
				})
			})
		}
	}
}

// expiringGroup is a cluster with one worker, and a group whose jobs die at their first failure.
type expiringGroup struct {
	*world
	link   *member // the worker's connections
	worker *client.Client
	api    httpsGroup
}

func startExpiringGroup(t *testing.T, order protocol.Order) *expiringGroup {
	g := &expiringGroup{world: &world{t: t}}
	onlyPanics := slog.NewTextHandler(logtest.PanicWriter(t, nil), &slog.HandlerOptions{Level: slog.LevelError})
	g.cluster = brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, AllPorts: true, Policy: policy,
		Logger: slog.New(onlyPanics)})
	g.admin = g.cluster.Native("admin")

	spec := client.GroupSpec{Topics: []string{"jobs", "other"}, Order: order, MaxDeliver: 1, AckWait: time.Hour}
	for _, name := range spec.Topics {
		_, err := g.admin.Topics().Create(t.Context(), name, client.TopicSpec{Queue: true})
		clienttest.Check(t, err)
	}
	_, err := g.admin.Groups().Create(t.Context(), "workers", spec, client.Earliest())
	clienttest.Check(t, err)

	g.link = &member{scenario: &scenario{world: g.world}}
	options := g.clientOptions("member/worker", 0)
	options.Dialer = g.link.dial
	g.worker, err = client.Dial(t.Context(), options)
	clienttest.Check(t, err)
	t.Cleanup(func() { g.worker.Close(t.Context()) })

	transport := &http.Transport{DialContext: g.cluster.DialContext,
		TLSClientConfig: g.cluster.PKI.ClientConfig(g.cluster.PKI.Client("member/worker"))}
	t.Cleanup(transport.CloseIdleConnections)
	g.api = httpsGroup{&http.Client{Transport: transport},
		fmt.Sprintf("https://%s.client:7422/v1/groups/workers/", g.nodeID(0))}
	return g
}

func (g *expiringGroup) publish() {
	_, err := g.admin.Publish(g.t.Context(), "jobs", client.Record{TTL: jobTTL})
	clienttest.Check(g.t, err)
}

func (g *expiringGroup) elect() {
	clienttest.Check(g.t, admin.New(g.admin).Cluster().TransferLeader(g.t.Context(), ""))
}

// consume returns once a handler has started. The handler fails after work has returned.
func (g *expiringGroup) consume(work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(g.t.Context())
	started := make(chan struct{})
	ended := make(chan struct{})

	go func() {
		defer close(ended)
		_ = g.worker.Consume(ctx, "workers", client.ConsumeOptions{}, func(ctx context.Context, _ *client.Delivery) error {
			close(started)
			work(ctx)
			return errors.New("interrupted")
		})
	}()
	<-started

	stop = func() {
		cancel()
		<-ended
	}
	g.t.Cleanup(stop)
	return stop
}

func (g *expiringGroup) fetch() (*client.Consumer, *client.Delivery) {
	consumer, err := g.worker.OpenConsumer(g.t.Context(), "workers", client.ConsumeOptions{})
	clienttest.Check(g.t, err)
	job, err := consumer.Next(g.t.Context())
	clienttest.Check(g.t, err)
	return consumer, job
}

func (g *expiringGroup) take() (leases []string) {
	var response struct{ Records []struct{ Lease string } }
	clienttest.Check(g.t, g.api.post(g.t.Context(), "take?wait=5s", nil, &response))
	for _, r := range response.Records {
		leases = append(leases, r.Lease)
	}
	return leases
}

func (g *expiringGroup) wantOnlyTheFirstJob() {
	ctx := g.t.Context()
	consumer, err := g.admin.OpenConsumer(ctx, "workers", client.ConsumeOptions{})
	clienttest.Check(g.t, err)

	jobs, err := consumer.Fetch(ctx, 2, recoveryTime)
	clienttest.Check(g.t, err)
	if len(jobs) != 1 || jobs[0].Offset != 0 {
		g.t.Fatalf("a started job does not expire: got %d jobs, want only the one at offset 0", len(jobs))
	}
	clienttest.Check(g.t, jobs[0].AckSync(ctx))

	jobs, err = consumer.Fetch(ctx, 2, deliveryTime)
	clienttest.Check(g.t, err)
	info, err := g.admin.Groups().Get(ctx, "workers")
	clienttest.Check(g.t, err)
	if expired := info.Positions[0].Expired; len(jobs) != 0 || expired != 1 {
		g.t.Errorf("a waiting job expires: got %d more jobs and %d expired, want 0 and 1", len(jobs), expired)
	}
}

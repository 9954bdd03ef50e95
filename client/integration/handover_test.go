package integration

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// renewer supplies a certificate every 10 s.
type renewer struct {
	*identitytest.PKI
	ttl time.Duration
}

func (renewer) String() string { return "renewer" }

func (r renewer) Watch(ctx context.Context, update func(*identity.Credentials, error)) {
	for range tick.NowAndEvery(ctx, 10*time.Second) {
		cert := r.Must(ca.Request{Name: "app", TTL: r.ttl})
		update(&identity.Credentials{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: r.RootsPEM()}, nil)
	}
}

// One client publishes, subscribes, works, asks and responds while its certificate is replaced three times.
func TestRenewalsGoUnnoticed(t *testing.T) {
	suite.Need(t, suite.Check)
	withWorkQueue(t, 3, client.GroupSpec{MaxDeliver: 1}, func(t *testing.T, q *workQueue) {
		const records = 320
		time.Sleep(3 * time.Second) // the leader notes where clients reach each node
		w := q.connect("app", func(o *client.Options) {
			o.CertPEM = nil
			o.KeyPEM = nil
			o.CAPEM = nil
			o.Provider = renewer{q.PKI, 15 * time.Second}
			o.Servers = []string{q.Followers()[0].Addr, q.Leader().Addr}
			o.OnEvent = func(e client.Event) {
				if _, lost := e.(*client.DisconnectedEvent); lost {
					t.Error(e)
				}
			}
		})

		q.add(1, 30*time.Second)
		q.work(w, client.ConsumeOptions{Concurrency: 3}, nil)
		sub := subscribe(t, w.Client, client.SubscribeOptions{OnEvent: func(e client.Event) { t.Error(e) }})
		check(t, errOf(w.Respond(t.Context(), "price", client.RespondOptions{},
			func(context.Context, *client.Call) (client.Record, error) {
				time.Sleep(3 * time.Second)
				return client.Record{}, nil
			})))

		var requests sync.WaitGroup
		for i := range int64(records) {
			requests.Go(func() {
				if _, err := w.Request(t.Context(), "price", client.Record{}); err != nil {
					t.Error(err)
				}
			})

			check(t, errOf(w.Publish(t.Context(), "orders", client.Record{Body: []byte("150ms")})))
			if m, err := sub.Next(t.Context()); err != nil || m.Offset != i+1 {
				t.Fatalf("%+v, %v, want record %d", m, err, i+1)
			}
			time.Sleep(100 * time.Millisecond)
		}

		requests.Wait()
		q.after(time.Second, records+1)
		if n := len(w.conns); n < 8 || n > 10 {
			t.Errorf("%d connections, want two for each certificate", n)
		}
	})
}

// slowWriter takes 20 s for its first write.
type slowWriter struct{ once sync.Once }

func (w *slowWriter) Write(p []byte) (int, error) {
	w.once.Do(func() { time.Sleep(20 * time.Second) })
	return len(p), nil
}

func TestSnapshotOutlastsARenewal(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		w := q.connect("app", func(o *client.Options) {
			o.CertPEM = nil
			o.KeyPEM = nil
			o.CAPEM = nil
			o.Provider = renewer{q.PKI, time.Minute}
		})
		check(t, errOf(admin.New(w.Client).SaveSnapshot(t.Context(), &slowWriter{}, admin.SnapshotOptions{})))
	})
}

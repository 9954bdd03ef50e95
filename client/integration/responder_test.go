package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// echo answers with what it was asked, and who it is.
func echo(_ context.Context, q *client.Call) (client.Record, error) {
	return client.Record{Key: q.Key, Headers: q.Headers, Body: append([]byte("re: "), q.Body...)}, nil
}

func respond(t testing.TB, c *client.Client, pattern string, o client.RespondOptions,
	fn func(context.Context, *client.Call) (client.Record, error)) *client.Responder {
	t.Helper()
	r, err := c.Respond(t.Context(), pattern, o, fn)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestRequest: request and reply each carry their sender's identity. Responder failures and refusals are distinct
// errors.
func TestRequest(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	shop, prices := dialNode(t, nodeOptions(n, "shop")), dialNode(t, nodeOptions(n, "prices"))
	if _, err := shop.Request(t.Context(), "prices.eu", client.Record{}); !errors.Is(err, client.ErrNoResponders) {
		t.Errorf("nobody is there: %v", err)
	}

	var asked client.Call
	r := respond(t, prices, "prices.*", client.RespondOptions{},
		func(ctx context.Context, q *client.Call) (client.Record, error) {
			asked = *q
			switch string(q.Body) {
			case "fail":
				return client.Record{}, errors.New("not for sale")
			case "long":
				return client.Record{Body: make([]byte, 9<<20)}, nil
			}
			return echo(ctx, q)
		})

	reply, err := shop.Request(t.Context(), "prices.eu",
		client.Record{Key: []byte("k"), Headers: client.Headers{{Name: "a", Value: []byte("b\n\x00")}}, Body: []byte("tea")})
	if err != nil || string(reply.Body) != "re: tea" || string(reply.Key) != "k" || len(reply.Headers) != 1 ||
		reply.Headers.Get("a") != "b\n\x00" || reply.Responder != "spiffe://test.example/client/prices" ||
		reply.PolicyVersion != 1 {
		t.Errorf("%+v, %v", reply, err)
	}

	if asked.Headers.Get("a") != "b\n\x00" || asked.Topic != "prices.eu" ||
		asked.Publisher != "spiffe://test.example/client/shop" || asked.PolicyVersion != 1 {
		t.Errorf("%+v", asked)
	}

	for body, text := range map[string]string{"fail": "not for sale", "long": "too_large"} {
		_, err = shop.Request(t.Context(), "prices.eu", client.Record{Body: []byte(body)})
		if failed, ok := errors.AsType[*client.ResponderError](err); !ok ||
			failed.Responder != "spiffe://test.example/client/prices" || !strings.Contains(failed.Text, text) {
			t.Errorf("%s: %v", body, err)
		}
	}

	if _, err := shop.Request(t.Context(), "prices.eu", client.Record{Body: make([]byte, 9<<20)}); !errors.Is(err,
		client.ErrTooLarge) {
		t.Errorf("a long request: %v", err)
	}
	if _, err := shop.Request(t.Context(), "prices.eu", client.Record{TTL: time.Second}); err == nil {
		t.Error("a request with a TTL")
	}
	if err := r.Close(); err != nil || !errors.Is(r.Err(), client.ErrClosed) {
		t.Errorf("%v, %v", err, r.Err())
	}

	if _, err := shop.Request(t.Context(), "prices.eu", client.Record{}); !errors.Is(err, client.ErrNoResponders) {
		t.Errorf("it was closed: %v", err)
	}
}

// TestRequestUnanswered: after a timeout, or if the responder has left, the client reports an unknown outcome.
func TestRequestUnanswered(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	shop, prices := dialNode(t, nodeOptions(n, "shop")), dialNode(t, nodeOptions(n, "prices"))
	got := make(chan struct{}, 2)
	ended := make(chan error, 2)
	goOn := make(chan struct{})
	defer close(goOn)

	respond(t, prices, "prices", client.RespondOptions{},
		func(ctx context.Context, q *client.Call) (client.Record, error) {
			got <- struct{}{}
			<-ctx.Done()
			ended <- ctx.Err()
			if len(q.Body) > 0 {
				<-goOn
			}
			return client.Record{}, ctx.Err()
		})

	ask := func(timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		_, err := shop.Request(ctx, "prices", client.Record{})
		return err
	}

	timeout := 50 * time.Millisecond
	err := ask(timeout)
	for ; len(got) == 0 && errors.Is(err, client.ErrTimeout); err = ask(timeout) {
		timeout *= 4 // on a busy machine the time was up before the request had reached the responder
	}

	if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); !unknown || !errors.Is(err, client.ErrTimeout) {
		t.Errorf("%v", err)
	}

	<-got
	if err := <-ended; !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the handler's context: %v", err)
	}

	go func() {
		<-got
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		prices.Close(ctx)
	}()

	_, err = shop.Request(t.Context(), "prices", client.Record{Body: []byte("stay")})
	if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); !unknown || errors.Is(err, client.ErrTimeout) {
		t.Errorf("%v", err)
	}
}

// TestResponderClose: open requests are answered before Close returns, and no new ones are accepted.
func TestResponderClose(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	shop, prices := dialNode(t, nodeOptions(n, "shop")), dialNode(t, nodeOptions(n, "prices"))
	got, goOn := make(chan struct{}), make(chan struct{})
	r := respond(t, prices, "prices", client.RespondOptions{},
		func(ctx context.Context, q *client.Call) (client.Record, error) {
			got <- struct{}{}
			<-goOn
			return echo(ctx, q)
		})

	answered := make(chan error)
	go func() {
		_, err := shop.Request(t.Context(), "prices", client.Record{})
		answered <- err
	}()

	<-got
	var released atomic.Bool
	closed := make(chan error)
	go func() {
		err := r.Close()
		if !released.Load() {
			err = errors.Join(err, errors.New("closed, and a request is in hand"))
		}
		closed <- err
	}()

	if _, err := shop.WhoAmI(t.Context()); err != nil {
		t.Error(err)
	}

	released.Store(true)
	close(goOn)
	if err := errors.Join(<-answered, <-closed); err != nil {
		t.Error(err)
	}
	if _, err := shop.Request(t.Context(), "prices", client.Record{}); !errors.Is(err, client.ErrNoResponders) {
		t.Errorf("behind Close: %v", err)
	}
}

// TestResponderDenied: a responder that lacks or loses its right ends with the reason.
func TestResponderDenied(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("prices", "consume", "prices")})
	prices := dialNode(t, nodeOptions(n, "prices"))
	if _, err := prices.Respond(t.Context(), "other", client.RespondOptions{}, echo); !errors.Is(err,
		client.ErrDenied) {
		t.Errorf("%v", err)
	}

	r := respond(t, prices, "prices", client.RespondOptions{}, echo)
	n.SetPolicy(t, brokertest.PolicyFor("prices", "subscribe", "prices"))
	<-r.Done()
	if !errors.Is(r.Err(), client.ErrDenied) {
		t.Errorf("%v", r.Err())
	}
}

// TestRequestManyClients: many clients on three nodes ask three responders, and each gets the answer to its own
// request, once.
func TestRequestManyClients(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		const each = 100
		var mu sync.Mutex
		asked, by := map[string]int{}, map[string]int{}
		clients := map[string]*client.Client{}
		for id, n := range s.Nodes {
			clients[id] = s.dial(n)
			respond(t, clients[id], "prices", client.RespondOptions{Window: 20},
				func(ctx context.Context, q *client.Call) (client.Record, error) {
					mu.Lock()
					asked[string(q.Body)]++
					by[id]++
					mu.Unlock()
					time.Sleep(10 * time.Millisecond)
					return echo(ctx, q)
				})
		}

		time.Sleep(time.Second) // the nodes hear of each other's responders
		var work sync.WaitGroup
		for id, c := range clients {
			for i := range each {
				work.Go(func() {
					body := fmt.Sprint(id, "-", i)
					if reply, err := c.Request(t.Context(), "prices", client.Record{Body: []byte(body)}); err != nil ||
						string(reply.Body) != "re: "+body {
						t.Errorf("%s: %+v, %v", body, reply, err)
					}
				})
			}
		}

		work.Wait()
		for body, times := range asked {
			if times != 1 {
				t.Errorf("%s was asked %d times", body, times)
			}
		}

		if len(asked) != each*len(clients) || len(by) != len(clients) {
			t.Errorf("%d requests, answered by %v", len(asked), by)
		}
	})
}

// TestResponderMoves: when its node dies, a responder goes on at another one.
func TestResponderMoves(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		home := s.follower()
		prices, shop := s.dial(home), s.dial(s.Leader())
		respond(t, prices, "prices", client.RespondOptions{}, echo)
		time.Sleep(time.Second)
		if _, err := shop.Request(t.Context(), "prices", client.Record{}); err != nil {
			t.Fatal(err)
		}

		for id, n := range s.Nodes {
			if n == home {
				s.Kill(id)
				s.cut(home.Addr)
			}
		}

		time.Sleep(20 * time.Second)
		if _, err := shop.Request(t.Context(), "prices", client.Record{}); err != nil {
			t.Error(err)
		}
	})
}

// Everything that a node stores goes through its Raft log.
func TestRequestsAreNeverStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := memoryNode(t)
		publish(t, c, "prices", client.Record{Body: []byte("published")}) // A topic could take the requests.
		respond(t, c, "prices", client.RespondOptions{}, echo)
		synctest.Wait()

		before := n.Replica.View().Applied()
		check(t, errOf(c.Request(t.Context(), "prices", client.Record{Body: []byte("requested")})))
		time.Sleep(time.Second) // A copy could be stored in the background.
		if entries := n.Replica.View().Applied() - before; entries != 0 {
			t.Errorf("a request has added %d Raft entries, want none", entries)
		}
	})
}

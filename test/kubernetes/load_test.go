package kubernetes

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
)

// dial connects as admin, with the files of the documentation.
func (c *cluster) dial(address string) (*client.Client, error) {
	return client.Dial(c.t.Context(), client.Options{Servers: []string{address}, ServerName: "waxwing.default.svc",
		CertFile: c.dir + "/tls.crt", KeyFile: c.dir + "/tls.key", CAFile: c.dir + "/ca.crt"})
}

func (c *cluster) address(object, path string) string {
	return c.run(fmt.Sprintf("kubectl get %s -o jsonpath={%s}", object, path)) + ":7420"
}

// load publishes numbers through the Service, and consumes them in a group.
type load struct {
	*cluster
	stopPublishing func()

	mu           sync.Mutex
	acknowledged []string
	consumed     map[string]bool
	longest      time.Duration // of a publish, since the last step
}

func (c *cluster) startLoad() *load {
	c.run("waxwing topic create load --partitions 3 && waxwing group create load --topic load")
	conn, err := c.dial(c.address("service/waxwing", ".spec.clusterIP"))
	if err != nil {
		c.t.Fatal(err)
	}

	var publishers, consumer sync.WaitGroup
	publishing, stop := context.WithCancel(c.t.Context())
	l := &load{cluster: c, consumed: map[string]bool{}, stopPublishing: func() { stop(); publishers.Wait() }}
	c.t.Cleanup(func() { l.stopPublishing(); conn.Close(context.Background()); consumer.Wait() })
	for p := range 4 {
		publishers.Go(func() {
			for i, tick := 0, time.Tick(20*time.Millisecond); publishing.Err() == nil; i++ {
				<-tick
				l.publish(conn, strconv.Itoa(i*4+p))
			}
		})
	}

	consumer.Go(func() {
		err := conn.Consume(c.t.Context(), "load", client.ConsumeOptions{}, func(_ context.Context,
			d *client.Delivery) error {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.consumed[string(d.Body)] = true
			return nil
		})
		if c.t.Context().Err() == nil {
			c.t.Errorf("the consumer has ended: %v", err)
		}
	})

	return l
}

func (l *load) publish(conn *client.Client, body string) {
	start := time.Now()
	if _, err := conn.Publish(l.t.Context(), "load", client.Record{Body: []byte(body)}); err != nil {
		if l.t.Context().Err() == nil {
			l.t.Errorf("publish %s: %v", body, err)
		}
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged, l.longest = append(l.acknowledged, body), max(l.longest, time.Since(start))
}

// step runs a script under load, and waits until that many pods are ready, and are the members, and vote.
func (l *load) step(name string, voters int, script string) {
	l.t.Helper()
	start := time.Now()
	l.run(script)
	l.await(name, func() error {
		out, err := l.try(fmt.Sprintf(`test $(kubectl get pods -l app.kubernetes.io/component=broker -o name | wc -l) = %[1]d
			test $(kubectl get pvc -o name | wc -l) = %[1]d
			kubectl wait pods -l app.kubernetes.io/component=broker --for condition=Ready --timeout 0`, voters))
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})

	conn, err := l.dial(l.address("pod/waxwing-0", ".status.podIP"))
	if err != nil {
		l.t.Fatal(err)
	}
	defer conn.Close(context.Background())

	status, err := admin.New(conn).Cluster().Status(l.t.Context())
	voting := 0
	for _, m := range status.Members {
		if m.Voter {
			voting++
		}
	}

	if err != nil || voting != voters || len(status.Members) != voters {
		l.t.Fatalf("%s: all pods are ready, but %d of %d members vote; want %d: %v", name, voting, len(status.Members),
			voters, err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	l.t.Logf("%s: %.0f s; longest publish %.1f s; %d acknowledged", name, time.Since(start).Seconds(),
		l.longest.Seconds(), len(l.acknowledged))
	l.longest = 0
}

// check ends the load. The group must get each acknowledged record, and each node must have it exactly once.
func (l *load) check() {
	l.stopPublishing()
	l.await("the group", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, body := range l.acknowledged {
			if !l.consumed[body] {
				return fmt.Errorf("record %s was not consumed", body)
			}
		}
		return nil
	})

	for _, pod := range []string{"pod/waxwing-0", "pod/waxwing-1", "pod/waxwing-2"} {
		conn, err := l.dial(l.address(pod, ".status.podIP"))
		if err != nil {
			l.t.Fatal(err)
		}
		defer conn.Close(context.Background())

		sub, err := conn.Subscribe(l.t.Context(),
			client.SubscribeOptions{Topics: []string{"load"}, From: client.Earliest(), StopAtEnd: true})
		if err != nil {
			l.t.Fatal(err)
		}

		stored := map[string]int{}
		for m, err := range sub.Messages(l.t.Context()) {
			if err != nil {
				l.t.Fatal(err)
			}
			stored[string(m.Body)]++
		}

		for _, body := range l.acknowledged {
			if stored[body] != 1 {
				l.t.Fatalf("%s has record %s %d times", pod, body, stored[body])
			}
		}
	}

	l.t.Logf("each node has all %d acknowledged records once, and the group got them", len(l.acknowledged))
}

package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/waxwing-mq/waxwing/internal/launch"
)

// redisPipeline is how many XADDs a connection sends at once, and how many may wait meanwhile: together as many as NATS
// has in flight.
const redisPipeline = asyncPending / 2

// redisServer is one redis-server of this machine, with a stream for each topic.
type redisServer struct{ *servers }

// needRedis says whether there is a redis-server.
func needRedis() error {
	if _, err := exec.LookPath("redis-server"); err != nil {
		return fmt.Errorf("%w; install it (Debian: apt-get install redis-server)", err)
	}
	return nil
}

// startRedis needs redis-server in PATH, with TLS.
func startRedis(ctx context.Context, _ *settings, s *servers) (system, error) {
	node := s.nodes[0]
	if err := s.site.IssueNode(node); err != nil {
		return nil, err
	}
	f := s.site.FilesOf(node.ID)
	args := []string{"--bind", "127.0.0.1", "--port", "0", "--tls-port", fmt.Sprint(port(node.Client)),
		"--dir", s.site.Dir,
		"--tls-cert-file", f.Cert, "--tls-key-file", f.Key, "--tls-ca-cert-file", f.CA, "--tls-auth-clients", "yes",
		"--tls-protocols", "TLSv1.3",
		"--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0"}
	if err := s.spawn(launch.Options{Binary: "redis-server", Args: args}); err != nil {
		return nil, err
	}
	r := &redisServer{s}
	return r, retry(ctx, func() error {
		c, err := r.connect()
		if err != nil {
			return err
		}
		defer c.Close()
		return c.Ping(ctx).Err()
	})
}

func (r *redisServer) connect() (*redis.Client, error) {
	t, err := r.client.PlainTLS()
	if err != nil {
		return nil, err
	}
	return redis.NewClient(&redis.Options{Addr: r.nodes[0].Client, TLSConfig: t, PoolSize: 1, MaxRetries: -1,
		ReadTimeout: startWait}), nil
}

// topic does nothing: the first XADD creates the stream.
func (r *redisServer) topic(context.Context, string) error { return nil }

func (r *redisServer) dial(ctx context.Context, topic string) (conn, error) {
	c, err := r.connect()
	if err != nil {
		return nil, err
	}
	conn := &redisConn{c: c, topic: topic, queue: make(chan []byte, redisPipeline)}
	conn.loop.Go(conn.sendLoop)
	return conn, c.Ping(ctx).Err()
}

type redisConn struct {
	c     *redis.Client
	topic string

	queue chan []byte // for sendLoop; closed by close
	loop  sync.WaitGroup
	sent  sync.WaitGroup // records that have no answer yet
	err   error          // of sendLoop, valid while sent is zero
}

func (c *redisConn) publish(ctx context.Context, body []byte) error {
	return c.c.XAdd(ctx, c.add(body)).Err()
}

func (c *redisConn) add(body []byte) *redis.XAddArgs {
	return &redis.XAddArgs{Stream: c.topic, Values: []any{"b", body}}
}

func (c *redisConn) send(ctx context.Context, body []byte) error {
	c.sent.Add(1)
	select {
	case c.queue <- body:
		return nil
	case <-ctx.Done():
		c.sent.Done()
		return context.Cause(ctx)
	}
}

// sendLoop sends what is queued in one pipeline, and what has come meanwhile in the next: no record waits for others to
// come.
func (c *redisConn) sendLoop() {
	for body := range c.queue {
		p := c.c.Pipeline()
		p.XAdd(context.Background(), c.add(body))
		for range min(len(c.queue), redisPipeline-1) {
			p.XAdd(context.Background(), c.add(<-c.queue))
		}
		n := p.Len()
		if c.err == nil {
			_, c.err = p.Exec(context.Background())
		}
		c.sent.Add(-n)
	}
}

func (c *redisConn) flush(context.Context) error {
	c.sent.Wait()
	return c.err
}

func (c *redisConn) read(ctx context.Context, n int, ready chan<- struct{}, each func([]byte)) error {
	if ready != nil {
		close(ready)
	}
	for last := "0"; n > 0; {
		got, err := c.c.XRead(ctx, &redis.XReadArgs{Streams: []string{c.topic, last}, Count: 4096,
			Block: startWait / 2}).Result()
		if err != nil {
			return err
		}
		for _, m := range got[0].Messages {
			body, _ := m.Values["b"].(string)
			each([]byte(body))
			if last = m.ID; n > 0 {
				n--
			}
		}
	}
	return nil
}

func (c *redisConn) group(ctx context.Context) error {
	return c.c.XGroupCreateMkStream(ctx, c.topic, groupName, "0").Err()
}

func (c *redisConn) share(ctx context.Context, each func([]byte)) error {
	member := fmt.Sprintf("%p", c)
	for ctx.Err() == nil {
		got, err := c.c.XReadGroup(ctx, &redis.XReadGroupArgs{Group: groupName, Consumer: member,
			Streams: []string{c.topic, ">"}, Count: sharedWindow, Block: 10 * time.Millisecond}).Result()
		if errors.Is(err, redis.Nil) {
			continue
		}
		if err != nil {
			return unlessOver(ctx, err)
		}
		var ids []string
		for _, m := range got[0].Messages {
			body, _ := m.Values["b"].(string)
			each([]byte(body))
			ids = append(ids, m.ID)
		}
		if err := c.c.XAck(context.WithoutCancel(ctx), c.topic, groupName, ids...).Err(); err != nil {
			return err
		}
	}
	return nil
}

func (c *redisConn) unsettled(ctx context.Context) (int, error) {
	groups, err := c.c.XInfoGroups(ctx, c.topic).Result()
	if err != nil || len(groups) != 1 {
		return 0, fmt.Errorf("%d groups: %w", len(groups), err)
	}
	return int(groups[0].Pending + groups[0].Lag), nil
}

func (c *redisConn) close() {
	close(c.queue)
	c.loop.Wait()
	c.c.Close()
}

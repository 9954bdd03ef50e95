package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os/exec"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/bench/launch"
)

// redisServer is one redis-server of this machine.
type redisServer struct {
	*servers
	admin *redis.Client // the first connection of the run
}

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
		return system{}, err
	}

	// Redis fsyncs every write, as Waxwing does. Snapshots and rewrites of its log are turned off.
	f := s.site.FilesOf(node.ID)
	args := []string{"--bind", "127.0.0.1", "--port", "0", "--tls-port", fmt.Sprint(port(node.Client)),
		"--dir", s.site.Dir,
		"--tls-cert-file", f.Cert, "--tls-key-file", f.Key, "--tls-ca-cert-file", f.CA, "--tls-auth-clients", "yes",
		"--tls-protocols", "TLSv1.3",
		"--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0"}

	if err := s.spawn(launch.Options{Binary: "redis-server", Args: args}); err != nil {
		return system{}, err
	}

	r := &redisServer{servers: s}
	sys := system{other: r}
	err := retry(ctx, func() error {
		c, err := r.connect()
		if err != nil {
			return err
		}
		defer c.Close()
		info := c.InfoMap(ctx, "server")
		sys.version = "Redis " + info.Item("Server", "redis_version")
		return info.Err()
	})

	return sys, err
}

func (r *redisServer) connect() (*redis.Client, error) {
	t, err := r.client.PlainTLS()
	if err != nil {
		return nil, err
	}
	return redis.NewClient(&redis.Options{Addr: r.nodes[0].Client, TLSConfig: t, PoolSize: 1, MaxRetries: -1,
		ReadTimeout: startWait}), nil
}

func (r *redisServer) Dial(ctx context.Context) (_ bench.Conn, err error) {
	c := new(redisConn)
	if c.c, err = r.connect(); err != nil {
		return nil, err
	}
	c.send = c.add
	r.admin = cmp.Or(r.admin, c.c)
	return c, c.c.Ping(ctx).Err()
}

func (r *redisServer) CreateGroup(ctx context.Context, name string) error {
	return r.admin.XGroupCreateMkStream(ctx, streamName, name, "0").Err()
}

func (r *redisServer) Pause(ctx context.Context, name string, _ bool) (uint64, error) {
	groups, err := r.admin.XInfoGroups(ctx, streamName).Result()
	if err != nil {
		return 0, err
	}

	for _, g := range groups {
		if g.Name == name {
			return uint64(g.Pending + g.Lag), nil
		}
	}
	return 0, fmt.Errorf("group %s does not exist", name)
}

type redisConn struct {
	pipeline
	c *redis.Client
}

// add sends records as one pipeline. The first XADD creates the stream.
func (c *redisConn) add(ctx context.Context, bodies [][]byte) error {
	p := c.c.Pipeline()
	for _, body := range bodies {
		p.XAdd(ctx, &redis.XAddArgs{Stream: streamName, Values: []any{"b", body}})
	}
	_, err := p.Exec(ctx)
	return err
}

func (c *redisConn) Close(context.Context) error {
	defer c.sending.Wait()
	return c.c.Close()
}

// redisBlock is how long a read waits before its reader checks whether it was closed.
const redisBlock = 10 * time.Millisecond

// redisReader is what a subscription and a member share.
type redisReader struct {
	c      *redis.Client
	closed atomic.Bool
	got    []redis.XMessage
}

// fill repeats a read until it has records.
func (r *redisReader) fill(read func() *redis.XStreamSliceCmd) error {
	for !r.closed.Load() {
		streams, err := read().Result()
		if err == nil {
			r.got = streams[0].Messages
		}
		if !errors.Is(err, redis.Nil) {
			return err
		}
	}
	return io.EOF
}

func (r *redisReader) Close() error {
	r.closed.Store(true)
	return nil
}

func bodyOf(m redis.XMessage) []byte {
	body, _ := m.Values["b"].(string)
	return []byte(body)
}

func (c *redisConn) Subscribe(ctx context.Context, toEnd bool) (_ bench.Subscription, err error) {
	s := &redisSubscription{redisReader: redisReader{c: c.c}, last: "0", left: math.MaxInt64}
	if toEnd {
		s.left, err = c.c.XLen(ctx, streamName).Result()
	}
	return s, err
}

type redisSubscription struct {
	redisReader
	last string // the ID of the last record read
	left int64
}

func (s *redisSubscription) Next(ctx context.Context) ([]byte, error) {
	if s.left == 0 {
		return nil, io.EOF
	}

	if len(s.got) == 0 {
		args := &redis.XReadArgs{Streams: []string{streamName, s.last}, Count: readMax, Block: redisBlock}
		if err := s.fill(func() *redis.XStreamSliceCmd { return s.c.XRead(ctx, args) }); err != nil {
			return nil, err
		}
	}

	m := s.got[0]
	s.got = s.got[1:]
	s.last = m.ID
	s.left--
	return bodyOf(m), nil
}

func (c *redisConn) Join(_ context.Context, group string, hold int) (bench.Member, error) {
	return &redisMember{redisReader{c: c.c}, redis.XReadGroupArgs{Group: group, Consumer: fmt.Sprintf("%p", c),
		Streams: []string{streamName, ">"}, Count: int64(hold), Block: redisBlock}}, nil
}

type redisMember struct {
	redisReader
	args redis.XReadGroupArgs
}

func (m *redisMember) Fetch(ctx context.Context, list []bench.Delivery) ([]bench.Delivery, error) {
	if err := m.fill(func() *redis.XStreamSliceCmd { return m.c.XReadGroup(ctx, &m.args) }); err != nil {
		return nil, err
	}
	for _, got := range m.got {
		list = append(list, bench.Delivery{Body: bodyOf(got)})
	}
	return list, nil
}

func (m *redisMember) Ack(ctx context.Context) error {
	var ids []string
	for _, got := range m.got {
		ids = append(ids, got.ID)
	}
	return m.c.XAck(ctx, streamName, m.args.Group, ids...).Err()
}

// Flush has nothing to do, because Ack already waits for the server's answer.
func (m *redisMember) Flush(context.Context) error { return nil }

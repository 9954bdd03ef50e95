package main

import (
	"context"
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
)

// startWait bounds the start of servers.
const startWait = 2 * time.Minute

// startWaxwing starts one broker process, or three. Clients connect to the one that leads.
func startWaxwing(ctx context.Context, with *settings, s *servers) (system, error) {
	if err := s.site.Configure(s.nodes, nil); err != nil {
		return system{}, err
	}

	for _, n := range s.nodes {
		if err := s.spawn(launch.Options{Binary: with.binary, Args: s.site.ServeArgs(n.ID)}); err != nil {
			return system{}, err
		}
	}

	for _, p := range s.processes {
		if err := p.AwaitReady(ctx); err != nil {
			return system{}, err
		}
	}

	o := client.Options{CertFile: s.client.Cert, KeyFile: s.client.Key, CAFile: s.client.CA, RequestTimeout: startWait,
		Servers: []string{s.nodes[0].Client}}
	if len(s.nodes) == 1 {
		return system{client: o, leader: o.Servers[0]}, nil
	}

	err := retry(ctx, func() error {
		c, err := client.Dial(ctx, o)
		if err != nil {
			return err
		}
		defer c.Close(ctx)

		if c.Welcome().Leader == "" {
			return errors.New("the cluster has no leader yet")
		}

		o.Servers = []string{c.Welcome().Leader}
		return nil
	})

	return system{client: o, leader: o.Servers[0]}, err
}

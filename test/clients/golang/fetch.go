package main

import (
	"context"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/clients"
)

func (p *program) fetch(ctx context.Context, c clients.Command) (r clients.Result, err error) {
	if p.consumers[c.Name] == nil {
		p.consumers[c.Name], err = p.client.OpenConsumer(ctx, c.Name, client.ConsumeOptions{})
		if err != nil {
			return r, err
		}
	}

	deliveries, err := p.consumers[c.Name].Fetch(ctx, int(c.Number), milliseconds(c.Delay))
	for _, d := range deliveries {
		job := received(&d.Message)
		job.Attempt = d.Attempt
		job.Handler = p.handled.Add(1)
		p.fetched[job.Handler] = d
		r.Items = append(r.Items, job)
	}
	return r, err
}

func (p *program) settle(ctx context.Context, c clients.Command) error {
	d := p.fetched[c.Number]
	switch c.Action {
	case clients.Return:
		return d.AckSync(ctx)
	case clients.Reject:
		return d.Term(ctx, c.Reason)
	case clients.Retry:
		d.NackWith(client.NackOptions{Reason: c.Reason, Delay: new(milliseconds(c.Delay))})
	case clients.Release:
		d.Release()
	case clients.Postpone:
		if err := d.Postpone(milliseconds(c.Delay)); err != nil {
			return err
		}
	}
	return p.consumers[c.Name].Flush(ctx)
}

package main

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/clients"
)

func (p *program) manage(ctx context.Context, c clients.Command) (r clients.Result, err error) {
	topics := p.client.Topics()
	groups := p.client.Groups()

	switch c.Op {
	case clients.State:
		_, r.Connected = p.client.ConnectionState()
	case clients.Health:
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		err = p.client.Health(ctx)

	case clients.ListScheduled:
		r.Items, err = listed(p.client.Schedules(ctx, client.SchedulesOptions{}), scheduledItem)
	case clients.CancelScheduled:
		err = p.client.CancelScheduled(ctx, uint64(c.Number))

	case clients.ListDead:
		r.Items, err = listed(groups.PeekDeadRecords(ctx, c.Name), deadItem)
	case clients.ReplayDead, clients.PurgeDead:
		r.Count, err = changeDead(ctx, groups, c)

	case clients.ListTopics:
		r.Names, err = listed(topics.List(ctx, c.Name), func(t client.TopicInfo) string { return t.Name })
	case clients.AlterTopic:
		_, err = topics.Alter(ctx, c.Name, client.TopicSpec{MaxAge: milliseconds(c.Number)}, resetOf(c, "max_age")...)
	case clients.PurgeTopic:
		_, err = topics.Purge(ctx, c.Name)
	case clients.DeleteTopic:
		err = topics.Delete(ctx, c.Name)

	case clients.ListGroups:
		r.Names, err = listed(groups.List(ctx), func(g client.GroupInfo) string { return g.Name })
	case clients.AlterGroup:
		_, err = groups.Alter(ctx, c.Name, client.GroupSpec{MaxDeliver: uint64(c.Number)}, resetOf(c, "max_deliver")...)
	case clients.PauseGroup:
		_, err = groups.Pause(ctx, c.Name)
	case clients.ResumeGroup:
		_, err = groups.Resume(ctx, c.Name)
	case clients.DeleteGroup:
		err = groups.Delete(ctx, c.Name)

	default:
		panic("unknown command " + c.Op)
	}
	return r, err
}

func changeDead(ctx context.Context, groups *client.Groups, c clients.Command) (uint64, error) {
	all, err := listed(groups.DeadRecords(ctx, c.Name), func(d *client.DeadRecord) *client.DeadRecord { return d })
	if err != nil {
		return 0, err
	}

	chosen := slices.DeleteFunc(all, func(d *client.DeadRecord) bool { return d.Offset != c.Number })
	if c.Op == clients.ReplayDead {
		return groups.Replay(ctx, c.Name, chosen...)
	}
	return groups.Purge(ctx, c.Name, chosen...)
}

func resetOf(c clients.Command, setting string) []string {
	if c.Number != 0 {
		return nil
	}
	return []string{setting}
}

func scheduledItem(s client.Scheduled) clients.Result {
	return clients.Result{Topic: s.Topic, Offset: int64(s.ID)}
}

func deadItem(d *client.DeadRecord) clients.Result {
	return clients.Result{Record: clients.Record{Body: d.Body}, Offset: d.Offset, Attempt: d.Attempts, Reason: d.Reason}
}

func listed[From, To any](items iter.Seq2[From, error], convert func(From) To) (list []To, _ error) {
	for item, err := range items {
		if err != nil {
			return nil, err
		}
		list = append(list, convert(item))
	}
	return list, nil
}

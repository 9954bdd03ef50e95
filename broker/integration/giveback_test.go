package integration

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// hideLetters writes count dead letters that the stranger may not read, and then one record that it may.
func hideLetters(t *testing.T, n *brokertest.Node, to string, count int) {
	ctx, admin := t.Context(), dial(t, n, "admin")
	createGroup(t, n, to+".rejecters", client.GroupSpec{Topics: []string{"secret"}, DeadLetter: to})

	set := admin.NewPublishSet()
	for range count {
		set.Add(ctx, "secret", client.Record{})
	}
	wantError(t, set.Wait(ctx), nil)

	rejecter, err := dial(t, n, "worker").OpenConsumer(ctx, to+".rejecters", client.ConsumeOptions{})
	wantError(t, err, nil)
	defer rejecter.Close()

	for count > 0 {
		jobs, err := rejecter.Fetch(ctx, min(count, 500), time.Minute)
		wantError(t, err, nil)

		var rejections sync.WaitGroup
		for _, job := range jobs {
			rejections.Go(func() { wantError(t, job.Term(ctx, "wrong"), nil) })
		}
		rejections.Wait()
		count -= len(jobs)
	}

	_, err = admin.Publish(ctx, to, client.Record{Body: []byte("public")})
	wantError(t, err, nil)
}

// The leader remembers each dead letter that no member may read. Those of g.many would fill the stranger's memory.
func TestHiddenDeadLettersStopOnlyTheirOwnGroup(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		limits := node.DefaultLimits()
		limits.MemoryBytes = 256 << 20
		n := brokertest.Start(t, brokertest.Options{Memory: true, Policy: queuePolicy, Limits: limits})

		ctx, stranger := t.Context(), dial(t, n, "stranger")
		_, err := dial(t, n, "admin").Topics().Create(ctx, "secret", client.TopicSpec{})
		wantError(t, err, nil)
		hideLetters(t, n, "g.few", 100)
		hideLetters(t, n, "g.many", 34_000)

		// read leaves its member in the group, and returns how many records it got and the limit that the group shows.
		read := func(name string) (records int, limit string) {
			_, err := stranger.Groups().Create(ctx, name, client.GroupSpec{Topics: []string{name}}, client.Earliest())
			wantError(t, err, nil)

			reader, err := stranger.OpenConsumer(ctx, name, client.ConsumeOptions{})
			wantError(t, err, nil)
			t.Cleanup(func() { reader.Close() })

			got, err := reader.Fetch(ctx, 200, 4*time.Second)
			wantError(t, err, nil)

			info, err := stranger.Groups().Get(ctx, name)
			wantError(t, err, nil)
			return len(got), info.Members.Limit
		}

		if records, limit := read("g.many"); records != 0 || !strings.HasPrefix(limit, "given_back_records") {
			t.Errorf("g.many has delivered %d records and shows the limit %q; want it to stop and say why", records, limit)
		}
		if records, limit := read("g.few"); records != 1 || limit != "" {
			t.Errorf("g.few has delivered %d records and shows the limit %q; want its last record", records, limit)
		}
	})
}

package soak

import (
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// outage is how long no node runs. It is far more than clockError.
const outage = 20 * time.Second

// blackout cuts the power of all nodes under load. It restarts the elder, so the levels must have been checked.
func blackout(l *load) {
	l.logf("all nodes lose power")
	l.cutPower(nodes...)
	tick.Pause(l.ctx, outage)
	l.spawn(nodes...)
	l.checkLogTime()
	l.awaitCaughtUp(nodes)
}

// checkLogTime publishes a job as early as it can. Its TTL would count from its append time, which must not be past.
func (l *load) checkLogTime() {
	var sent time.Time
	var ack client.Ack
	l.await("the first publish", func(ctx context.Context) (err error) {
		sent = time.Now()
		ack, err = l.native["native"].Publish(ctx, jobs, client.Record{Body: []byte("10ms")})
		return err
	})

	if early := sent.Sub(ack.Time); early > clockError {
		l.must(fmt.Errorf("a record was appended %v before it was sent", early))
	}
}

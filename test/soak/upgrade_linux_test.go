package soak

import (
	"context"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// upgrade lets the old release work for a twentieth of the run, and then follows docs/operations/upgrade.md under load.
func upgrade(l *load) {
	tick.Pause(l.ctx, *soakTime/20)
	l.awaitProgress()

	leader := l.status().Leader
	followers := slices.DeleteFunc(slices.Clone(nodes), func(id string) bool { return id == leader })

	l.broker = l.binary
	for _, id := range append(followers, leader) {
		l.logf("upgrade %s", id)
		l.stop(id)
		l.spawn(id)
		l.await("--ok-to-stop", func(context.Context) error { return l.waxwing("cluster", "status", "--ok-to-stop") })
	}

	l.awaitProgress()
	l.must(l.waxwing("cluster", "finalize-upgrade", fmt.Sprint(format.Latest), "-y"))
	l.logf("the upgrade is finalized")
}

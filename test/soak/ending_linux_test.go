package soak

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// ending is a way back after the loss of the site.
type ending struct {
	name string
	// freeze waits until the way back has the entry at an index, and some time later stops it from getting more. That
	// happens under load. The old cluster goes on, so that the checker learns what the lost tail had.
	freeze func(l *load, index uint64, wait time.Duration)
	// recover makes a new cluster in the standby's data folder.
	recover func(s *site, index uint64)
}

var endings = []ending{
	{"failover", freezeStandby, failOver},
	{"restore", freezeArchive, restore},
}

func freezeStandby(l *load, index uint64, wait time.Duration) {
	l.awaitMembers(l.admin, []string{standby}, "the standby", func(m *admin.MemberInfo) bool {
		return m.Applied >= index && m.ToFetch == 0
	})
	tick.Pause(l.ctx, wait)
	l.kill(standby)
	l.linkTier("bucket", "frozen")
}

func failOver(s *site, _ uint64) {
	s.must(s.waxwing("cluster", "recover", "-c", standby+".yaml", "-y"))
}

func freezeArchive(l *load, index uint64, wait time.Duration) {
	l.await("the archive", func(context.Context) error {
		status := l.status()
		if a := status.Archive(); a == nil || a.Restorable < index {
			return fmt.Errorf("%+v", a)
		}
		return nil
	})
	tick.Pause(l.ctx, wait)
	l.kill(nodes...)
	l.must(os.CopyFS(l.File("frozen"), os.DirFS(l.File("bucket"))))
	l.spawn(voters...)
}

func restore(s *site, index uint64) {
	s.emptyDisk(standby)
	args := []string{"archive", "restore", "file://" + s.File("frozen"), "--decrypt-key", "archive.key",
		"--data-dir", "data-" + standby, "--node-id", standby, "--encryption-key-file", "data.keys"}
	err := s.waxwing(args...)
	// A slow machine may have made a gap after the index.
	if err != nil && strings.Contains(err.Error(), "everything later, use --before") {
		s.logf("%v", err)
		err = s.waxwing(append(args, "--before", fmt.Sprint(index+1))...)
	}
	s.must(err)
}

// kept returns what a cluster serves before anybody writes to it.
func (l *load) kept(durable *History) Recovery {
	r := Recovery{Durable: durable, Low: map[string]int64{}}
	l.abortTransactions()
	l.await("read the stored records", func(ctx context.Context) (err error) {
		for info, err := range l.admin.Topics().List(ctx, "log.>") {
			if err != nil {
				return err
			}
			for _, p := range info.Offsets {
				r.Low[partitionName(info.Name, p.Partition)] = p.Low
			}
		}

		r.Kept, err = l.readNode(ctx, l.members[0])
		return err
	})

	return r
}

// finish stops the writers, lets everybody else reach the end, reads from each of the nodes, and closes the clients.
func (l *load) finish(ids []string) *History {
	l.writers.end()
	l.finishJobs()
	l.finishOrders()
	offsets := map[string]int64{}
	l.await("the groups to reach the end", func(ctx context.Context) error {
		positions, err := l.positions(ctx)
		for _, p := range positions {
			if p.topic != events {
				continue
			} else if p.floor < p.Next || p.offset < p.Next {
				return fmt.Errorf("%+v", p)
			}
			offsets[p.name()] = p.offset
		}

		return err
	})

	l.abortTransactions()
	for _, id := range ids {
		l.await("the readers to reach the end of "+id, func(ctx context.Context) error {
			logs, err := l.readNode(ctx, id)
			for partition, log := range logs {
				if at := l.followed(partition); at < next(log) {
					return fmt.Errorf("one is at %d of %d in %s", at, next(log), partition)
				}
			}
			l.excerptsOf(id, logs)
			return err
		})
	}

	l.await("read the prices", l.readTable)
	l.readForever()
	l.close()
	h := l.history()
	h.Offsets = offsets
	return h
}

package clients_test

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/clients"
)

// command returns a command for the topic or group that has the test's name.
func (s *scene) command(op clients.Op, number int64) clients.Command {
	return clients.Command{Op: op, Name: s.name, Number: number}
}

func (s *scene) topic() client.TopicInfo {
	info, err := s.admin.Topics().Get(s.ctx, s.name)
	s.must(err)
	return info
}

func (s *scene) group() client.GroupInfo {
	info, err := s.admin.Groups().Get(s.ctx, s.name)
	s.must(err)
	return info
}

// cancelScheduled schedules two records, and cancels one. Each program must list only its own.
func cancelScheduled(s *scene) {
	s.sideBySide(func(s *scene, l, _ clients.Language) {
		p := s.startOne(l)
		s.createTopic(s.name, 1)
		list := s.command(clients.ListScheduled, 0)

		var want []clients.Result
		for range 2 {
			r := s.mustDo(p, clients.Command{Op: clients.Schedule, Name: s.name, Delay: time.Hour.Milliseconds()})
			want = append(want, clients.Result{Topic: s.name, Offset: r.Offset})
		}
		s.equal("scheduled records", s.mustDo(p, list).Items, want)

		cancel := s.command(clients.CancelScheduled, want[0].Offset)
		s.mustDo(p, cancel)
		s.mustFail(p, cancel, "not_found")
		s.equal("remaining records", s.mustDo(p, list).Items, want[1:])
	})
}

// replayDead lists three dead records, replays one and purges another.
func replayDead(s *scene) {
	s.sideBySide(func(s *scene, l, _ clients.Language) {
		p := s.startOne(l)
		s.fill(client.GroupSpec{AckWait: time.Hour}, "purged", "replayed", "stays")

		var want []clients.Result
		for _, job := range s.fetch(p, 3) {
			s.mustDo(p, s.settle(job, clients.Reject))
			want = append(want,
				clients.Result{Record: clients.Record{Body: job.Body}, Offset: job.Offset, Attempt: 1, Reason: "by hand"})
		}
		s.equal("listed records", s.mustDo(p, s.command(clients.ListDead, 0)).Items, want)

		// The second time the choice is empty, which must not mean all records.
		for _, count := range []uint64{1, 0} {
			s.equal("purged records", s.mustDo(p, s.command(clients.PurgeDead, 0)).Count, count)
			s.equal("replayed records", s.mustDo(p, s.command(clients.ReplayDead, 1)).Count, count)
		}

		s.equal("the replayed job", string(s.fetch(p, 1)[0].Body), "replayed")
		s.equal("dead records", s.dead(s.name), []string{"stays: by hand"})
	})
}

// manageTopics alters, purges, lists and deletes a topic.
func manageTopics(s *scene) {
	s.sideBySide(func(s *scene, l, _ clients.Language) {
		p := s.startOne(l)
		created, err := s.admin.Topics().Create(s.ctx, s.name, client.TopicSpec{Partitions: 2, MaxRecords: 7})
		s.must(err)

		want := created.TopicSpec
		for _, age := range []time.Duration{365 * 24 * time.Hour, 0} {
			s.mustDo(p, s.command(clients.AlterTopic, age.Milliseconds()))
			want.MaxAge = age
			s.equal("settings", s.topic().TopicSpec, want)
		}

		s.mustDo(p, publish(s.name, "purged"))
		s.mustDo(p, s.command(clients.PurgeTopic, 0))
		s.equal("records after the purge", len(s.stored(s.name)), 0)

		list := s.command(clients.ListTopics, 0)
		s.equal("listed topics", s.mustDo(p, list).Names, []string{s.name})
		s.mustDo(p, s.command(clients.DeleteTopic, 0))
		s.equal("topics after the deletion", len(s.mustDo(p, list).Names), 0)
		s.mustFail(p, s.command(clients.DeleteTopic, 0), "not_found")
	})
}

// manageGroups alters, pauses, resumes, lists and deletes a group.
func manageGroups(s *scene) {
	s.sideBySide(func(s *scene, l, _ clients.Language) {
		p := s.startOne(l)
		s.fill(client.GroupSpec{AckWait: time.Hour, MaxInFlight: 7, Order: client.OrderKey}, "job")

		want := s.group().GroupSpec
		for _, maxDeliver := range []int64{3, 0} {
			s.mustDo(p, s.command(clients.AlterGroup, maxDeliver))
			want.MaxDeliver = uint64(maxDeliver)
			s.equal("settings", s.group().GroupSpec, want)
		}

		s.mustDo(p, s.command(clients.PauseGroup, 0))
		s.fetchNothing(p)
		s.mustDo(p, s.command(clients.ResumeGroup, 0))
		s.fetch(p, 1)

		isListed := func() bool { return slices.Contains(s.mustDo(p, s.command(clients.ListGroups, 0)).Names, s.name) }
		s.equal("the group is listed", isListed(), true)
		s.mustDo(p, s.command(clients.DeleteGroup, 0))
		s.equal("the deleted group is listed", isListed(), false)
		s.mustFail(p, clients.Command{Op: clients.Fetch, Name: s.name, Number: 1, Delay: patience.Milliseconds()},
			"not_found")
	})
}

package deletedtopic

import (
	"regexp"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
)

// TestDeadJobOutlastsRestoresOfItsDeadLetter checks that a dead job is listed once, and can be replayed, whether or not
// its dead letter has returned with the group.
func TestDeadJobOutlastsRestoresOfItsDeadLetter(t *testing.T) {
	for name, test := range map[string]struct {
		meanwhile string // the group's dead-letter topic during the first restore
		twice     bool
	}{
		"twice with the group":    {"dead", true},
		"once without the group":  {"spare", false},
		"first without the group": {"spare", true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, 1)
			s.start(client.TopicSpec{Queue: true})
			for _, name := range []string{"dead", "spare"} {
				_, err := s.admin.Topics().Create(t.Context(), name, client.TopicSpec{})
				must(t, err)
			}

			s.createGroup("workers")
			s.setDeadLetter("dead")
			s.publishDeadJob(orders)
			s.awaitArchived()

			must(t, s.admin.Topics().Delete(t.Context(), orders))
			must(t, s.admin.Topics().Delete(t.Context(), "dead"))

			if test.meanwhile != "dead" {
				s.setDeadLetter(test.meanwhile)
			}
			s.restore("dead")
			s.setDeadLetter("dead")

			// The group lists this dead letter in any case, which says nothing about the first one.
			s.publishDeadJob("other")

			if test.twice {
				must(t, s.admin.Topics().Delete(t.Context(), "dead"))
				s.restore("dead")
			}
			s.restore(orders)

			listed := map[string]int{}
			for dead, err := range s.admin.Groups().DeadRecords(t.Context(), "workers") {
				must(t, err)
				listed[dead.Topic]++

				if dead.Topic == orders {
					_, err = s.admin.Groups().Replay(t.Context(), "workers", dead)
					must(t, err)
				}
			}

			checkEqual(t, "the dead jobs of each topic", listed, map[string]int{orders: 1, "other": 1})
			checkEqual(t, "the topic of the replayed job", s.next(s.join("workers")).Topic, orders)
		})
	}
}

// setDeadLetter makes the group workers consume orders and other, with this dead-letter topic.
func (s *site) setDeadLetter(name string) {
	spec := client.GroupSpec{Topics: []string{orders, "other"}, DeadLetter: name}
	_, err := s.admin.Groups().Alter(s.t.Context(), "workers", spec)
	must(s.t, err)
}

// publishDeadJob publishes a record to a topic, and makes the group workers give up on it.
func (s *site) publishDeadJob(name string) {
	_, err := s.shop.Publish(s.t.Context(), name, client.Record{Body: []byte("job")})
	must(s.t, err)

	worker := s.join("workers")
	must(s.t, s.next(worker).Term(s.t.Context(), "no such customer"))
	must(s.t, worker.Close())
}

// lastRemoval finds the last index in the table with which the command asks for a choice.
var lastRemoval = regexp.MustCompile(`(?s)--removal INDEX.*\n *(\d+) `)

// restore undoes the last removal of a topic.
func (s *site) restore(name string) {
	server := s.Address("n1").Client
	command := s.spawnRestoreOf(name, server)
	err := command.Wait()

	if match := lastRemoval.FindStringSubmatch(command.Log()); err != nil && match != nil {
		err = s.spawnRestoreOf(name, server, "--removal", match[1]).Wait()
	}

	must(s.t, err)
}

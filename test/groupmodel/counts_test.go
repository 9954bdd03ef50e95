package groupmodel

import (
	"context"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
)

// compareKafkaLag expects the lag of the Kafka group to cover what the queue keeps for it, also before its first
// commit.
func (s *scenario) compareKafkaLag() error {
	if s.kafka == nil || !s.spec.Queue {
		return nil
	}

	var info client.GroupInfo
	s.must("show the Kafka group", func(ctx context.Context) (err error) {
		info, err = s.admin.Groups().Get(ctx, s.kafka.name)
		return err
	})

	s.mu.Lock()
	defer s.mu.Unlock()

	var kept uint64
	for _, r := range s.records {
		if s.kafka.needs(r) && !r.mayHaveExpired() && !s.mayRemove(r) {
			kept++
		}
	}

	if info.Lag.Records < kept {
		return fmt.Errorf("zero means none: %s shows lag %d, but %d jobs wait", s.kafka.name, info.Lag.Records, kept)
	}
	return nil
}

// probeDeadLetters checks the rules about dead letters, in each group that has one. The scenario must be at rest.
func (s *scenario) probeDeadLetters() {
	for _, g := range s.groups {
		if g.deadLetter == "" || s.failed.Load() || !s.calm() {
			continue
		}

		for _, d := range s.showDead(g) {
			var stays bool
			s.locked(func() { stays = d.job != nil && !g.mayRemove(d.job.record) })
			if !stays || d.entry.DeadLetterTopic == "" {
				continue
			}

			s.probeAsAuditor(g)
			if s.spec.Queue {
				s.probeProtection(g, d.entry)
			}
			break
		}
	}
}

// probeAsAuditor looks at a group without a right on its dead-letter topic.
func (s *scenario) probeAsAuditor(g *group) {
	ctx := s.t.Context()
	auditor := s.cluster.Native("auditor")
	defer auditor.Close(ctx)

	_, err := client.Collect(auditor.Groups().DeadRecords(ctx, g.name))
	if !errors.Is(err, client.ErrHidden) {
		s.reportIn(g, fmt.Errorf("zero means none: a list without the dead letters ends with %v", err))
	}

	info, err := auditor.Groups().Get(ctx, g.name)
	if err != nil || !info.Lag.Incomplete {
		s.reportIn(g, fmt.Errorf("zero means none: a count without the dead letters gives %+v, %v", info.Lag, err))
	}
}

// widenGroupOfAdmin lets a stranger add the future queue to a group that the admin has created for it.
func (s *scenario) widenGroupOfAdmin() {
	name := "stranger.widened." + s.name
	stranger := s.cluster.Native("stranger")
	defer stranger.Close(s.t.Context())

	s.must("create a group for a tenant", func(ctx context.Context) error {
		spec := client.GroupSpec{Topics: []string{"stranger.>"}}
		return clienttest.ErrOf(s.admin.Groups().Create(ctx, name, spec, client.Earliest()))
	})
	s.must("widen a group", func(ctx context.Context) error {
		return clienttest.ErrOf(stranger.Groups().Alter(ctx, name, client.GroupSpec{Topics: []string{"*." + s.name + ".>"}}))
	})
}

// aimDeadLettersAtQueue lets a tenant that may only publish to the queue choose it for its dead letters. Workers
// without a right on the tenant's topics could never get those.
func (s *scenario) aimDeadLettersAtQueue() {
	if !s.spec.Queue {
		return
	}
	ctx := s.t.Context()
	producer := s.cluster.Native("producer")
	defer producer.Close(ctx)

	spec := client.GroupSpec{Topics: []string{"producer.>"}, DeadLetter: s.topic}
	_, err := producer.Groups().Create(ctx, "producer."+s.name, spec, client.Earliest())
	if !errors.Is(err, client.ErrDenied) {
		s.report(fmt.Errorf("no stranger hides a job: choosing the queue for dead letters gives %v", err))
	}
}
